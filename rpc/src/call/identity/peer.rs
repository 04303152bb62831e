//! [`Peer`]: the identity of the other side of a call.

use std::{fmt, net::SocketAddr};

use super::certificate::Certificate;

/// The other side of a call, as far as the transport has verified its identity.
///
/// # Examples
/// ```
/// use blixard_rpc::Peer;
///
/// # const ADMIN_KEY: [u8; 32] = [7; 32];
/// // A handler passes `cx.peer()`.
/// let is_admin = |peer: &Peer| peer.key() == Some(&ADMIN_KEY);
///
/// assert!(is_admin(&Peer::Key(ADMIN_KEY)));
/// assert!(!is_admin(&Peer::Unknown));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Peer {
    /// The caller is in the same process.
    Memory,
    /// The peer has proved during the handshake that it holds this Ed25519 key. On iroh, the key is the `EndpointId`.
    Key([u8; 32]),
    /// The peer has proved during the handshake that it holds this certificate, by mutual TLS over gRPC.
    Certificate(Certificate),
    /// The peer has this network address. Its identity is not verified.
    Address(SocketAddr),
    /// The transport knows nothing about the peer, for example on standard input and output.
    Unknown,
    /// The peer uses a [local socket](crate::guide::local). The operating system has reported these values when the peer connected.
    #[non_exhaustive]
    Local {
        /// Effective user id of the peer, on Unix.
        user: Option<u32>,
        /// Id of the process that has connected. The system reuses an id after its process has ended.
        process: Option<u32>,
    },
}

impl Peer {
    /// Stands for all local processes of the user with this id, in [`Allow`](crate::middleware::Allow) and in
    /// [`ConnectedPeers`](crate::peers::ConnectedPeers).
    #[must_use]
    pub const fn user(id: u32) -> Self {
        Self::Local {
            user: Some(id),
            process: None,
        }
    }

    /// Stands for the local process with this id, whatever its user. See [`user`](Self::user).
    #[must_use]
    pub const fn process(id: u32) -> Self {
        Self::Local {
            user: None,
            process: Some(id),
        }
    }

    /// Returns the key of the peer, if the peer has proved that it holds one: on iroh, or with a certificate for an Ed25519 key.
    #[must_use]
    pub fn key(&self) -> Option<&[u8; 32]> {
        match self {
            Self::Key(key) => Some(key),
            Self::Certificate(certificate) => certificate.key(),
            Self::Memory | Self::Address(_) | Self::Unknown | Self::Local { .. } => None,
        }
    }

    /// Returns whether `other` is this peer, has a certificate for this key, or is a process of this user.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Key(key), _) => other.key() == Some(key),
            (
                Self::Local {
                    user: Some(id),
                    process: None,
                },
                Self::Local { user, .. },
            ) => *user == Some(*id),
            (
                Self::Local {
                    user: None,
                    process: Some(id),
                },
                Self::Local { process, .. },
            ) => *process == Some(*id),
            _ => self == other,
        }
    }

    /// Returns the certificate of the peer, if the peer has proved that it holds one.
    #[must_use]
    pub const fn certificate(&self) -> Option<&Certificate> {
        match self {
            Self::Certificate(certificate) => Some(certificate),
            Self::Memory | Self::Key(_) | Self::Address(_) | Self::Unknown | Self::Local { .. } => {
                None
            }
        }
    }
}

/// The text of `Display`.
impl serde::Serialize for Peer {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory => f.write_str("memory"),
            Self::Key(key) => data_encoding::HEXLOWER.encode_write(key, f),
            Self::Certificate(certificate) => certificate.fmt(f),
            Self::Address(address) => address.fmt(f),
            Self::Local { user, process } => match (user, process) {
                (Some(user), Some(process)) => write!(f, "process {process} of user {user}"),
                (Some(user), None) => write!(f, "user {user}"),
                (None, Some(process)) => write!(f, "process {process}"),
                (None, None) => f.write_str("a local process"),
            },
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

impl From<&Self> for Peer {
    fn from(peer: &Self) -> Self {
        peer.clone()
    }
}

#[cfg(feature = "iroh")]
impl From<iroh::EndpointId> for Peer {
    fn from(key: iroh::EndpointId) -> Self {
        Self::Key(*key.as_bytes())
    }
}
