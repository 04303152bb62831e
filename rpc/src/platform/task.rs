//! [`spawn`]: starts a task of the application.

use tokio::task::JoinHandle;

#[cfg(all(target_family = "wasm", target_os = "unknown"))]
use super::browser::spawn as start;
#[cfg(not(any(
    feature = "testing",
    all(target_family = "wasm", target_os = "unknown")
)))]
use super::native::spawn as start;
#[cfg(feature = "testing")]
use super::simulated::spawn as start;

/// Starts a task, like `tokio::spawn`, and also works in a browser.
///
/// In a [simulation](crate::guide::testing), the task belongs to the host of its caller. It freezes and crashes with that host, the seed
/// decides when it runs, and its panic fails the test. Use this function in code that you want to simulate; it needs no feature.
///
/// # Panics
/// Panics if it is called outside of a tokio runtime.
#[track_caller]
pub fn spawn<F: Future<Output: Send> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
    #[cfg(feature = "testing")]
    let future = super::simulated::watched(future);
    start(future)
}
