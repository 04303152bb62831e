//! The state of connections, and of the destinations that they lead to. `docs/CONNECTIONS.md` has the
//! diagram and the rules.

mod destination;
mod events;
mod flush;
mod lifecycle;
mod phase;
mod queue;
mod state;

pub use destination::Destination;
pub(crate) use destination::{Route, SharedQueue};
pub use events::Events;
pub(crate) use flush::Deliveries;
pub(crate) use lifecycle::Lifecycle;
pub(crate) use phase::Phase;
pub(crate) use queue::Obstacle;
pub use state::{ChannelState, NetworkPath};
