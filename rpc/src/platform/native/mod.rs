//! The platform on an operating system, where tokio provides the clock and the tasks.

#[cfg(feature = "iroh")]
mod network;
mod process;
#[cfg(any(feature = "iroh", feature = "grpc"))]
mod signal;

pub(crate) use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout, timeout_at};
#[cfg(not(feature = "testing"))]
pub(crate) use tokio::{runtime::Handle, spawn, task::JoinSet};

#[cfg(feature = "iroh")]
pub(crate) use network::{
    LookupStream, QuicInstant, bound_sockets, is_dns_error, limit_to_one_hop, page_hidden,
    relay_client, sendable, system_roots, with_sockets, without_public_dns, without_sockets,
};
pub(crate) use process::{at_exit, fail_exit, print_warning, random_seed};
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use signal::Signals;
