//! Runs a test case with its own runtime, connection and time limit.

use std::time::Duration;

use super::{
    bed::TestBed,
    cases,
    harness::{Connected, Queued},
    probe::TIMEOUT,
};
use crate::{platform::timeout, server::Router};

/// Runs the case with this name on a transport. The tests that [`conformance!`](crate::conformance) generates call this function.
///
/// # Panics
/// Panics if the transport fails the case, or if the case does not exist.
#[cfg(feature = "testing")]
pub fn run(name: &str, connect: impl AsyncFnOnce(Router) -> Connected) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime can be built");
    runtime.block_on(run_async(name, connect));
    // Tasks that hang because of a fault must not block the test.
    runtime.shutdown_background();
}

/// Runs a case on the current runtime or in a browser.
///
/// # Panics
/// Panics if the transport fails the case, or if the case does not exist.
pub async fn run_async(name: &str, connect: impl AsyncFnOnce(Router) -> Connected) {
    let (_, case) = cases::ALL
        .iter()
        .find(|(known, _)| *known == name)
        .unwrap_or_else(|| panic!("the suite has no case {name:?}"));
    let done = timeout(LIMIT, async {
        let bed = TestBed::new(connect).await;
        case(&bed).await;
        if let Queued::Bytes(queues) = &bed.connected.queued {
            let limits = 0..=queues.limit_bytes;
            queues.check(limits.clone(), limits);
        }
    });
    assert!(
        done.await.is_ok(),
        "{name}: the case did not end within {LIMIT:?}"
    );
}

/// Returns the names of all cases.
pub fn names() -> impl Iterator<Item = &'static str> {
    cases::ALL.iter().map(|(name, _)| *name)
}

/// Time limit of a case. It is much longer than necessary on a busy machine.
const LIMIT: Duration = TIMEOUT.saturating_mul(4);
