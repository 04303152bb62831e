//! The differences between an operating system and a browser: clock, tasks, randomness and sockets.
//!
//! Both folders export the same names. Code that runs in a browser must use these names, because
//! the timers and `spawn` of tokio compile for WebAssembly, and then panic. `.ci/browser` checks this.

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
mod browser;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
mod native;

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use browser as current;
#[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
use native as current;

#[cfg(any(feature = "iroh", feature = "grpc"))]
pub use current::Signals;
pub(crate) use current::{
    Handle, Instant, JoinSet, Sleep, print_warning, random_seed, sleep, sleep_until, spawn,
    timeout, timeout_at,
};
#[cfg(feature = "iroh")]
pub(crate) use current::{
    LookupStream, QuicInstant, bound_sockets, is_dns_error, relay_client, sendable, system_roots,
    with_sockets,
};

/// Whether all packets go through the WebSockets of a browser.
#[cfg(any(feature = "iroh", feature = "testing-browser"))]
pub(crate) const IS_BROWSER: bool = cfg!(all(target_family = "wasm", target_os = "unknown"));
