//! The differences between an operating system and a browser: clock, tasks, randomness and sockets.
//!
//! Both folders export the same names. Code that runs in a browser must use these names, because
//! the timers and `spawn` of tokio compile for WebAssembly, and then panic. `.ci/browser` checks this.

mod block_on;
#[cfg(all(target_family = "wasm", target_os = "unknown"))]
mod browser;
#[cfg(any(feature = "iroh", all(feature = "config", feature = "grpc-tls")))]
pub(crate) mod key_file;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
mod native;
#[cfg(any(feature = "iroh", feature = "grpc"))]
mod proxy;
mod random;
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
mod workers;

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use browser as current;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
use native as current;

pub use block_on::block_on;
pub(crate) use block_on::{has_shared_runtime, has_worker_threads, shared_runtime};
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
#[cfg(any(feature = "iroh", feature = "grpc"))]
pub(crate) use proxy::Proxy;
pub(crate) use random::random_u64;
#[cfg(feature = "testing-browser")]
pub(crate) use random::seed_thread;
#[cfg(feature = "testing")]
pub(crate) use simulated::{Handle, JoinSet, spawn};
pub(crate) use state_file::StateFile;
pub(crate) use sync::{lock, until};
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

/// Returns whether the current code runs on a host of a simulation.
pub(crate) fn is_simulated() -> bool {
    cfg_select! {
        feature = "testing" => simulated::Process::current().is_some(),
        _ => false,
    }
}

/// Returns the time `duration` after `start`, or thirty years later if the sum is out of range.
pub(crate) fn after(start: Instant, duration: std::time::Duration) -> Instant {
    start
        .checked_add(duration)
        .unwrap_or(start + std::time::Duration::from_secs(30 * 365 * 24 * 3600))
}
