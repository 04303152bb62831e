//! The signal by which a server tells all its connections to shut down.

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::sync::watch;

use crate::platform::Instant;

/// Signal to shut down: `None` while the server runs, then the time until which calls in flight may continue.
pub(crate) type Drain = watch::Receiver<Option<Instant>>;

/// Resolves when the shutdown begins, with the time until which calls in flight may continue.
pub(crate) async fn drain_begins(drain: &mut Drain) -> Instant {
    let begun = async { *drain.wait_for(Option::is_some).await.ok()? };
    // Each poll of the channel takes a lock that all connections share. `FuturesUnordered` polls it only after it has changed.
    match FuturesUnordered::from_iter([begun]).next().await.flatten() {
        Some(until) => until,
        // The sender was dropped, so no drain can start.
        None => std::future::pending().await,
    }
}
