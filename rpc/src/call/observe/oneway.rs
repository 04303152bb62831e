//! Counts and logs one-way calls that were dropped, since their callers receive no error.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::{message::Status, platform::text::LogLimiter};

/// Returns the number of one-way calls of this process that were dropped before they were queued, or refused.
#[must_use]
pub(crate) fn oneway_dropped_total() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Counts a dropped one-way call and logs it, within the limit of [`LogLimiter`].
pub(crate) fn oneway_dropped(path: &str, status: &Status) {
    let total = DROPPED.fetch_add(1, Ordering::Relaxed) + 1;
    if LOG.permit().is_some() {
        tracing::warn!(path, %status, total, "a one-way call was dropped");
    }
}

static DROPPED: AtomicU64 = AtomicU64::new(0);
static LOG: LogLimiter = LogLimiter::new();
