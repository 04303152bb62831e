//! The clock, tasks, randomness, sockets and files of an operating system, a browser or a simulation, and helpers that know nothing of calls.
//!
//! `native/` and `browser/` export the same names. Code that runs in a browser must use these names, because
//! the timers and `spawn` of tokio compile for WebAssembly, and then panic. `.ci/parts/browser` checks this.

mod backoff;
mod block_on;
#[cfg(all(target_family = "wasm", target_os = "unknown"))]
mod browser;
#[cfg(feature = "config")]
mod duration;
#[cfg(any(feature = "iroh", all(feature = "config", feature = "grpc-tls")))]
pub(crate) mod key_file;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
mod native;
#[cfg(any(feature = "iroh", feature = "grpc"))]
mod proxy;
mod random;
mod registry;
#[cfg(feature = "testing")]
#[cfg_attr(
    not(all(feature = "iroh", feature = "grpc")),
    allow(unused, reason = "each transport uses a part")
)]
pub(crate) mod simulated;
pub mod small_file;
mod state_file;
mod sync;
pub(crate) mod task;
pub(crate) mod text;
#[cfg(not(feature = "testing"))]
#[cfg_attr(
    not(feature = "grpc"),
    allow(dead_code, reason = "only gRPC has names and TCP")
)]
mod unsimulated;
mod workers;

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use browser as current;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
use native as current;

pub use backoff::Backoff;
pub use block_on::block_on;
pub(crate) use block_on::{has_worker_threads, shared_runtime};
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use current::Signals;
#[cfg(not(feature = "testing"))]
pub(crate) use current::{Handle, JoinSet, spawn};
pub(crate) use current::{
    Instant, Sleep, at_exit, fail_exit, print_warning, sleep, sleep_until, timeout, timeout_at,
};
#[cfg(feature = "iroh")]
pub(crate) use current::{
    LookupStream, QuicInstant, bound_sockets, is_dns_error, limit_to_one_hop, page_hidden,
    relay_client, sendable, system_roots, with_sockets, without_public_dns, without_sockets,
};
#[cfg(feature = "config")]
pub use duration::parse as parse_duration;
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use proxy::Proxy;
pub(crate) use random::random_u64;
#[cfg(feature = "testing-browser")]
pub(crate) use random::seed_thread;
pub(crate) use registry::Registry;
#[cfg(feature = "testing")]
#[cfg_attr(
    not(feature = "grpc"),
    allow(unused_imports, reason = "only gRPC has TCP")
)]
pub(crate) use simulated::{Handle, JoinSet, Process, Socket, spawn};
pub(crate) use state_file::StateFile;
pub(crate) use sync::{lock, until};
#[cfg(not(feature = "testing"))]
#[cfg_attr(
    not(feature = "grpc"),
    allow(unused_imports, reason = "only gRPC has TCP")
)]
pub(crate) use unsimulated::{Process, Socket};
pub(crate) use workers::{
    has_workers, requeue, wake_last, wake_worker, waking_workers, waking_workers_until,
    yield_to_sockets,
};

/// Whether all packets go through the WebSockets of a browser.
#[cfg(any(feature = "iroh", feature = "testing-browser"))]
pub(crate) const IS_BROWSER: bool = cfg!(all(target_family = "wasm", target_os = "unknown"));

/// Same as `tokio::select!`, which polls its branches in an order that no seed determines. In a simulation, the seed decides whether
/// they are polled from the top or from the bottom, so that each branch can win against each other.
#[cfg(feature = "testing")]
macro_rules! select {
    (@reversed [$($done:tt)*]) => { tokio::select! { biased; $($done)* } };
    (@reversed [$($done:tt)*] , $($rest:tt)*) => { select!(@reversed [$($done)*] $($rest)*) };
    (@reversed [$($done:tt)*] $output:pat = $future:expr $(, if $guard:expr)? => $body:block $($rest:tt)*) => {
        select!(@reversed [$output = $future $(, if $guard)? => $body, $($done)*] $($rest)*)
    };
    (@reversed [$($done:tt)*] $output:pat = $future:expr $(, if $guard:expr)? => $body:expr $(, $($rest:tt)*)?) => {
        select!(@reversed [$output = $future $(, if $guard)? => { $body }, $($done)*] $($($rest)*)?)
    };
    ($($branches:tt)*) => {
        if $crate::platform::simulated::Process::current().is_none() {
            tokio::select! { $($branches)* }
        } else if $crate::platform::random_u64() & 1 == 0 {
            tokio::select! { biased; $($branches)* }
        } else {
            select!(@reversed [] $($branches)*)
        }
    };
}

#[cfg(not(feature = "testing"))]
macro_rules! select {
    ($($branches:tt)*) => { tokio::select! { $($branches)* } };
}

/// Evaluates an expression that uses the simulated network, for a [`Process`] that is at hand. Without the feature `testing`, no such value
/// exists, and the expression is not compiled.
///
/// ```text
/// if let Some(process) = Process::current() {
///     return simulated!(process, SimulatedPort::open(process, port, key));
/// }
/// ```
#[cfg(any(feature = "iroh", feature = "grpc"))]
macro_rules! simulated {
    ($process:ident, $expression:expr) => {
        cfg_select! {
            feature = "testing" => $expression,
            _ => $process.absent(),
        }
    };
}

/// Returns whether the current code runs on a host of a simulation.
pub(crate) fn is_simulated() -> bool {
    Process::current().is_some()
}

/// Returns the time `duration` after `start`, or thirty years later if the sum is out of range.
pub(crate) fn after(start: Instant, duration: std::time::Duration) -> Instant {
    start
        .checked_add(duration)
        .unwrap_or(start + std::time::Duration::from_secs(30 * 365 * 24 * 3600))
}
