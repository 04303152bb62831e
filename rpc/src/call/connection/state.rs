//! [`ChannelState`] and [`NetworkPath`]: whether and how a channel reaches its server.

use std::{fmt, net::SocketAddr};

use crate::{
    message::Status,
    platform::{Instant, text::OneLine},
};

/// State of a channel. See [`Channel::state`](crate::Channel::state).
///
/// The states are ordered from best to worst. A channel with several connections has the best of
/// their states.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ChannelState {
    /// A connection is open.
    #[non_exhaustive]
    Connected {
        /// Time at which the connection was opened. It changes with each reconnect.
        since: Instant,
        /// Current route of the packets.
        path: NetworkPath,
    },
    /// The peer has been silent for some seconds. Unless the channel offers services, its next call
    /// opens another connection.
    Silent,
    /// An attempt to connect is under way.
    Connecting,
    /// The next call opens a connection.
    Idle,
    /// The last attempt to connect has failed, or the connection has ended, for this reason.
    Failed(String),
    /// The program has closed the channel.
    Closed,
    /// The transport or a layer does not implement
    /// [`channel_state`](crate::Terminal::channel_state).
    Unknown,
}

impl ChannelState {
    /// Returns whether the state is [`Connected`](Self::Connected).
    #[must_use]
    pub const fn is_connected(&self) -> bool {
        matches!(self, Self::Connected { .. })
    }
}

impl Status {
    /// Returns the state of a channel that has failed for this reason.
    pub(crate) fn to_state(&self) -> ChannelState {
        ChannelState::Failed(OneLine(self.message()).to_string())
    }
}

/// The text of `Display`.
impl serde::Serialize for ChannelState {
    fn serialize<S: serde::Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(self)
    }
}

impl fmt::Display for ChannelState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connected { path, .. } => match path {
                NetworkPath::Direct(address) => write!(f, "connected directly to {address}"),
                NetworkPath::Relay(relay) => write!(f, "connected through the relay {relay}"),
                NetworkPath::Other => f.write_str("connected"),
            },
            Self::Silent => f.write_str("silent"),
            Self::Connecting => f.write_str("connecting"),
            Self::Idle => f.write_str("idle"),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
            Self::Closed => f.write_str("closed"),
            Self::Unknown => f.write_str("unknown"),
        }
    }
}

/// Route of the packets of a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NetworkPath {
    /// iroh sends the packets to this UDP address.
    Direct(SocketAddr),
    /// iroh sends the packets through the relay with this URL.
    Relay(String),
    /// The transport chooses no path, as with gRPC and in memory.
    Other,
}
