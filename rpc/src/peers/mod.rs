//! Connected peers, and calls to them. The [guide](crate::guide::peers) has examples.

mod activity;
mod answers;
mod by_key;
mod identity;
mod journal;
mod presence;
mod registry;
mod session;

#[cfg(feature = "grpc")]
pub(crate) use activity::Listed;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use activity::Traffic;
pub(crate) use activity::{Activity, Running};
pub use answers::Answers;
pub(crate) use identity::ServerId;
pub use journal::MAX_INCIDENTS;
pub(crate) use journal::{Incidents, shortened};
pub use presence::ADMISSION_TIMEOUT;
pub(crate) use presence::{Presence, Roles};
pub use registry::{ConnectedPeers, MAX_UNREAD_EVENTS, PeerEvent};
pub(crate) use session::Offer;
pub use session::Session;

pub use crate::{
    connection::Events,
    connection::{ChannelState, Destination, NetworkPath},
};
