//! [`Standing`]: the rank of a peer when a server has to share its limits.

/// Rank of a peer on a server that distinguishes its callers, from lowest to highest.
///
/// A layer such as `blixard_services::auth::Access` reports the standing of each peer, see [`Layer::standing`](crate::Layer::standing). The
/// servers use it to share connections, calls and memory, so that callers of a lower standing cannot exclude those of a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Standing {
    /// The peer is unknown and may not call any method. The server closes its connections shortly after the handshake.
    Unknown,
    /// The peer is unknown, but may call the methods that are open to everyone. All guests together may use half of each limit.
    Guest,
    /// The peer may call methods. It may use the limits, but not the reserves beyond them.
    Member,
    /// The peer operates the server. It may also use the first reserve beyond each limit.
    Operator,
    /// The peer is a node of the same cluster. It may also use both reserves beyond each limit.
    Node,
}

impl Standing {
    /// Returns the size of each reserve beyond a limit: an eighth of the limit, and at least `min`.
    pub(crate) fn reserve(limit: usize, min: usize) -> usize {
        (limit / 8).max(min)
    }

    /// Returns up to which total use a limit is available to peers of this standing.
    pub(crate) const fn ceiling(standing: Option<Self>, limit: usize, reserve: usize) -> usize {
        match standing {
            Some(Self::Unknown | Self::Guest) => limit.div_ceil(2),
            None | Some(Self::Member) => limit,
            Some(Self::Operator) => limit.saturating_add(reserve),
            Some(Self::Node) => limit.saturating_add(reserve.saturating_mul(2)),
        }
    }
}
