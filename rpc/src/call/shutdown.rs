//! [`Shutdown`]: tells handlers that their server shuts down.

use std::future::pending;

use tokio::sync::watch;

use crate::platform::{Instant, sleep};

/// Default time in which calls in flight can complete when their server shuts down.
pub(crate) const GRACE: std::time::Duration = std::time::Duration::from_secs(5);

/// The shutdown signal of a server. Contains `None` while the server runs, and then the end of
/// the grace period.
#[derive(Clone)]
pub(crate) struct Shutdown(pub(crate) watch::Receiver<Option<Instant>>);

impl Shutdown {
    pub(crate) fn has_begun(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Completes when the shutdown begins.
    pub(crate) async fn begun(mut self) {
        if self.0.wait_for(Option::is_some).await.is_err() {
            // The sender was dropped, so no shutdown can begin.
            pending().await
        }
    }
}

/// Tells a transport that a response stream ends at the shutdown.
#[derive(Clone, Default)]
pub(crate) struct Subscribed(pub(crate) std::sync::Arc<std::sync::OnceLock<Shutdown>>);

impl Subscribed {
    pub(crate) const GRACE: std::time::Duration = std::time::Duration::from_secs(1);

    /// Resolves when a subscriber has had time to take the end of its stream. It can resume elsewhere,
    /// while all other clients wait for the restart.
    pub(crate) async fn overdue(&self) {
        let Some(shutdown) = self.0.get() else {
            return pending().await;
        };
        // Boxed, so that other streams do not keep this memory.
        Box::pin(async {
            shutdown.clone().begun().await;
            sleep(Self::GRACE).await;
        })
        .await;
    }
}
