//! The platform in a browser, where the event loop of the page drives the timers and the tasks.

#[cfg(feature = "iroh")]
mod network;
mod page;
mod task;
mod time;

#[cfg(feature = "iroh")]
pub(crate) use network::{
    LookupStream, QuicInstant, bound_sockets, is_dns_error, limit_to_one_hop, page_hidden,
    relay_client, sendable, system_roots, with_sockets, without_public_dns, without_sockets,
};
#[cfg(feature = "iroh")]
pub use page::Signals;
pub(crate) use page::{at_exit, fail_exit, print_warning, random_seed};
pub(crate) use task::{Handle, JoinSet, spawn};
pub(crate) use time::{Instant, Sleep, sleep, sleep_until, timeout, timeout_at};
