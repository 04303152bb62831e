//! Connected peers, and calls to them. The [guide](crate::guide::peers) has examples.

mod answers;
mod by_key;
mod registry;
mod session;

pub use answers::Answers;
pub(crate) use registry::Presence;
pub use registry::{ConnectedPeers, MAX_UNREAD_EVENTS, PeerEvent};
pub(crate) use session::Offer;
pub use session::Session;

pub use crate::{
    connectivity::{ChannelState, NetworkPath},
    events::Events,
};
