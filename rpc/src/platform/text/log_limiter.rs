//! [`LogLimiter`]: limits the rate of a log line.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::platform::Instant;

/// Permits at most `LINES` log lines in `SECONDS` seconds, and counts the suppressed lines.
///
/// The limiter takes no lock, because all connections of a server may share it.
#[derive(Debug, Default)]
pub struct LogLimiter<const SECONDS: u64 = 1, const LINES: u8 = 1> {
    /// Time of the first line.
    origin: OnceLock<Instant>,
    /// End of the window in milliseconds since `origin`, and in the lowest byte the number of its
    /// lines. One word holds both, so that only one thread can start the next window.
    window: AtomicU64,
    suppressed: AtomicU64,
}

impl<const SECONDS: u64, const LINES: u8> LogLimiter<SECONDS, LINES> {
    /// Creates a limiter whose first window starts with the first line.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            origin: OnceLock::new(),
            window: AtomicU64::new(0),
            suppressed: AtomicU64::new(0),
        }
    }

    /// Returns the number of lines that were suppressed since the last permitted line, or `None`
    /// if this line must be suppressed too.
    pub fn permit(&self) -> Option<u64> {
        self.permit_at(self.origin.get_or_init(Instant::now).elapsed())
    }

    fn permit_at(&self, elapsed: Duration) -> Option<u64> {
        let now = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let one_more = |window: u64| {
            if now >= window >> 8 {
                return Some((now.saturating_add(SECONDS * 1000) << 8) + 1);
            }
            (window & 0xff < u64::from(LINES)).then_some(window + 1)
        };
        if self.window.try_update(Relaxed, Relaxed, one_more).is_ok() {
            return Some(self.suppressed.swap(0, Relaxed));
        }
        self.suppressed.fetch_add(1, Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn one_line_per_window_is_permitted() {
        let limiter = LogLimiter::<60>::new();
        assert_eq!(limiter.permit(), Some(0));
        advance(59 * SECOND).await;
        for _ in 0..5 {
            assert_eq!(limiter.permit(), None);
        }
        advance(SECOND).await;
        assert_eq!(limiter.permit(), Some(5));
        assert_eq!(limiter.permit(), None);
    }

    #[test]
    fn a_flood_is_limited_and_the_rest_is_counted() {
        let limiter = LogLimiter::<1, 20>::new();
        for _ in 0..20 {
            assert_eq!(limiter.permit_at(Duration::ZERO), Some(0));
        }
        for _ in 0..1000 {
            assert_eq!(limiter.permit_at(SECOND / 2), None);
        }
        assert_eq!(limiter.permit_at(SECOND), Some(1000));
        assert_eq!(limiter.permit_at(SECOND), Some(0));
    }

    #[test]
    fn concurrent_lines_share_the_limit_and_are_all_counted() {
        let limiter = LogLimiter::<1, 20>::new();
        let flood = || {
            (0..10_000)
                .filter_map(|_| limiter.permit_at(Duration::ZERO))
                .collect::<Vec<_>>()
        };
        let lines = std::thread::scope(|scope| {
            let other = scope.spawn(flood);
            [flood(), other.join().unwrap()].concat()
        });
        assert_eq!(lines.len(), 20);
        let suppressed = lines.iter().sum::<u64>() + limiter.permit_at(SECOND).unwrap();
        assert_eq!(suppressed + 20, 20_000);
    }
}
