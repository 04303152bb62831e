//! [`Shutdown`]: tells handlers that their server shuts down.

use std::future::pending;

use tokio::sync::watch;

use crate::platform::Instant;

/// Default time in which calls in flight can complete when their server shuts down.
pub(crate) const GRACE: std::time::Duration = std::time::Duration::from_secs(5);

/// Extension of the requests of a server. Contains `None` while the server runs, and then the end of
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
