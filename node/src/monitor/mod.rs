//! The view of an operator: health, metrics, events and the status page.

pub(crate) mod carried;
pub(crate) mod distance;
mod events;
mod host;
pub(crate) mod inventory;
pub(crate) mod metrics;
mod overview;
pub(crate) mod page;
mod page_keys;
pub(crate) mod probes;
mod watch;

pub(crate) use events::Events;
pub(crate) use host::Host;
pub(crate) use overview::Others;
pub(crate) use page_keys::PageKeys;
pub(crate) use watch::watch;
