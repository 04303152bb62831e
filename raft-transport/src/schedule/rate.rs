//! [`Rate`]: a limit in bytes per second. Callers pass the time as an argument, and do the waiting.

use std::time::Duration;

use tokio::time::Instant;

/// Limit in bytes per second that all users of the value share.
#[derive(Debug)]
pub(crate) struct Rate {
    bytes_per_second: Option<u64>,
    /// Time at which all bytes taken so far are sent.
    free_at: Instant,
}

impl Rate {
    /// Creates a limit. `None` means no limit.
    #[must_use]
    pub(crate) const fn new(bytes_per_second: Option<u64>, now: Instant) -> Self {
        Self {
            bytes_per_second,
            free_at: now,
        }
    }

    /// Takes `bytes` and returns how long to wait before sending them. Unused capacity expires, so that no burst can follow an idle time.
    pub(crate) fn take(&mut self, now: Instant, bytes: usize) -> Duration {
        let Some(rate) = self.bytes_per_second else {
            return Duration::ZERO;
        };
        let start = self.free_at.max(now);
        self.free_at = start + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        start.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_beyond_the_rate_must_wait() {
        let start = Instant::now();
        let mut rate = Rate::new(Some(1000), start);
        let second = Duration::from_secs(1);
        assert_eq!(rate.take(start, 500), Duration::ZERO);
        assert_eq!(rate.take(start, 500), second / 2);
        assert_eq!(rate.take(start + second / 4, 1000), second * 3 / 4);
        // Idle time gives no credit.
        assert_eq!(rate.take(start + 10 * second, 1000), Duration::ZERO);
        assert_eq!(rate.take(start + 10 * second, 1), second);
    }

    #[test]
    fn no_limit_never_waits() {
        let start = Instant::now();
        let mut rate = Rate::new(None, start);
        assert_eq!(rate.take(start, usize::MAX), Duration::ZERO);
        assert_eq!(rate.take(start, usize::MAX), Duration::ZERO);
    }
}
