//! The state of connections, and of the destinations that they lead to. `docs/CONNECTIONS.md` has the
//! diagram and the rules.

mod destination;
mod events;

mod health;
mod hook;
mod lifecycle;
mod phase;

mod state;

pub use destination::Destination;

pub use events::Events;

pub(crate) use health::Answer;
pub(crate) use health::{
    Counts, Ejection, Health, Monitored, Surroundings, Tick, Timings, monitor,
};
pub(crate) use hook::Hook;
pub(crate) use lifecycle::Lifecycle;
pub(crate) use phase::Phase;

pub use state::{ChannelState, NetworkPath};
