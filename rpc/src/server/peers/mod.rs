//! The sessions of a server with their admission and activity, its list of connected peers, calls to them, and revocations.

mod activity;
mod answers;
mod by_key;
mod identity;
mod journal;
mod presence;
mod registry;
mod revocable;
mod revocations;
mod rule;
mod serialized;
mod session;

#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use activity::Traffic;
pub(crate) use activity::{Activity, Running};
pub use answers::Answers;
pub(crate) use identity::ServerId;
pub(crate) use journal::{Incidents, shortened};
pub(crate) use presence::{Presence, Rights};
pub use registry::{ConnectedPeers, PeerEvent};
pub(crate) use revocable::Revocable;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use rule::JOIN_PATH;
pub(crate) use rule::Rule;
#[cfg(feature = "iroh")]
pub(crate) use rule::unknown_key;
pub(crate) use session::Offer;
pub use session::Session;
