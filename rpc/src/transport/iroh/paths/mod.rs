//! The choice between a direct path and a relay, where the defaults of iroh let calls hang.

mod bypass;
mod reminders;
#[cfg(feature = "relay-fallback")]
mod selector;

pub(super) use reminders::Reminders;
#[cfg(feature = "relay-fallback")]
pub(super) use selector::Selector;
