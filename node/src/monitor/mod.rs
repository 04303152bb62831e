//! The view of an operator: events, the status page, and metrics of the host.

mod events;
mod host;
mod overview;
mod rebinding;
mod watch;

pub(crate) use events::Events;
pub(crate) use host::Host;
pub(crate) use overview::{ASSETS, overview};
pub(crate) use rebinding::PageSettings;
pub(crate) use watch::watch;
