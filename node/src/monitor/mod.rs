//! The view of an operator: health, metrics, events and the status page.

pub mod carried;
pub(crate) mod distance;
mod events;
mod host;
pub(crate) mod inventory;
pub mod metrics;
mod overview;
pub mod page;
pub(crate) mod probes;
mod watch;

pub(crate) use events::Events;
pub(crate) use host::Host;
pub(crate) use overview::Others;
pub(crate) use watch::watch;
