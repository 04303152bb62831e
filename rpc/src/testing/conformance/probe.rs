//! Counters of handler events that a test case can wait for, with a timeout.

use std::{fmt, time::Duration};

use tokio::sync::watch;

use crate::platform::{IS_BROWSER, timeout};

/// Timeout of all waits. It is much longer than necessary on a busy machine.
///
/// In a browser, one thread encrypts and decrypts up to 72 MiB during one wait.
pub(super) const TIMEOUT: Duration = Duration::from_secs(if IS_BROWSER { 300 } else { 15 });

/// Waits for a future that must complete soon.
///
/// # Panics
/// Panics if the future does not complete within [`TIMEOUT`].
pub(super) async fn soon<T>(what: impl fmt::Display, future: impl Future<Output = T>) -> T {
    match timeout(TIMEOUT, future).await {
        Ok(output) => output,
        Err(_) => panic!("{what}: nothing within {TIMEOUT:?}"),
    }
}

/// A counter that tasks can wait for. Its value only increases.
#[derive(Clone, Debug)]
pub(super) struct Counter {
    name: &'static str,
    count: watch::Sender<usize>,
}

impl Counter {
    pub(super) fn new(name: &'static str) -> Self {
        Self {
            name,
            count: watch::Sender::new(0),
        }
    }

    pub(super) fn add_one(&self) {
        self.count.send_modify(|count| *count += 1);
    }

    pub(super) fn get(&self) -> usize {
        *self.count.borrow()
    }

    /// Waits until the counter has reached `goal`.
    ///
    /// # Panics
    /// Panics if this takes longer than [`TIMEOUT`].
    pub(super) async fn reaches(&self, goal: usize) {
        let mut count = self.count.subscribe();
        let reached = timeout(TIMEOUT, count.wait_for(|count| *count >= goal)).await;
        assert!(
            reached.is_ok(),
            "{}: {} and not {goal} within {TIMEOUT:?}",
            self.name,
            self.get()
        );
    }

    /// Waits until the counter has not changed for [`QUIET_PERIOD`] and returns its value.
    ///
    /// A slow system may look like one that has stopped. A test case must therefore be written so that it passes in that situation.
    pub(super) async fn settles(&self) -> usize {
        let mut count = self.count.subscribe();
        while timeout(QUIET_PERIOD, count.changed()).await.is_ok() {
            count.borrow_and_update();
        }
        self.get()
    }
}

const QUIET_PERIOD: Duration = Duration::from_millis(300);
