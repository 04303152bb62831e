//! Connected peers, and calls to them. The [guide](crate::guide::peers) has examples.

mod answers;
mod by_key;
mod identity;
mod registry;
mod session;

pub use answers::Answers;
pub(crate) use identity::ServerId;
pub(crate) use registry::Presence;
pub use registry::{ConnectedPeers, MAX_UNREAD_EVENTS, PeerEvent};
pub(crate) use session::Offer;
pub use session::Session;

pub use crate::{
    connection::Events,
    connection::{ChannelState, Destination, NetworkPath},
};
