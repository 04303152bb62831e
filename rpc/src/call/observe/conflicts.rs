//! Counts and logs the calls whose client and server could misread each other's values.

use std::{
    fmt::Display,
    sync::atomic::{AtomicU64, Ordering},
};

use crate::platform::text::LogLimiter;

pub(super) fn schema_conflicts_total() -> u64 {
    CONFLICTS.load(Ordering::Relaxed)
}

/// Counts a call with a conflict and logs it, within the limit of [`LogLimiter`].
pub(crate) fn schema_conflict(path: &str, peer: &dyn Display, reason: &str) {
    let total = CONFLICTS.fetch_add(1, Ordering::Relaxed) + 1;
    if LOG.permit().is_some() {
        tracing::warn!(path, %peer, reason, total, "the schemas of a client and of this server conflict");
    }
}

static CONFLICTS: AtomicU64 = AtomicU64::new(0);
static LOG: LogLimiter<1, 8> = LogLimiter::new();
