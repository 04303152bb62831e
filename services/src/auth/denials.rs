//! [`Denials`]: limits the number of log lines for denied calls. The current time is passed as an argument.
//!
//! At most 20 lines per second are logged for unknown peers, and as many for known peers, so that a flood of calls
//! neither fills the disk nor hides other denials. The next line reports the number of suppressed lines.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

/// Number of log lines in the current time window. The limit prevents a peer from filling the disk with denied calls. It takes no
/// lock, because all connections share it.
#[derive(Debug)]
pub(super) struct Denials {
    origin: Instant,
    /// End of the window in milliseconds since `origin`, and in the lowest byte the number of its lines.
    window: AtomicU64,
    left_out: AtomicU64,
}

impl Denials {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            origin: now,
            window: AtomicU64::new(0),
            left_out: AtomicU64::new(0),
        }
    }

    /// Returns `None` if the denial is not logged. Otherwise returns the number of denials that were not logged since
    /// the last log line.
    pub(super) fn line(&self, now: Instant) -> Option<u64> {
        let millis = |at: Instant| {
            let elapsed = at.saturating_duration_since(self.origin);
            u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
        };
        let one_more = |window: u64| {
            if millis(now) >= window >> 8 {
                return Some((millis(now + WINDOW) << 8) + 1);
            }
            (window & 0xff < u64::from(LINES)).then_some(window + 1)
        };
        if self.window.fetch_update(Relaxed, Relaxed, one_more).is_ok() {
            return Some(self.left_out.swap(0, Relaxed));
        }
        self.left_out.fetch_add(1, Relaxed);
        None
    }
}

const WINDOW: Duration = Duration::from_secs(1);
const LINES: u8 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_limited_and_the_rest_is_counted() {
        let begin = Instant::now();
        let denials = Denials::new(begin);
        for _ in 0..LINES {
            assert_eq!(denials.line(begin), Some(0));
        }
        for _ in 0..1000 {
            assert_eq!(denials.line(begin + WINDOW / 2), None);
        }
        assert_eq!(denials.line(begin + WINDOW), Some(1000));
        assert_eq!(denials.line(begin + WINDOW), Some(0));
    }

    #[test]
    fn concurrent_denials_share_the_limit_and_are_all_counted() {
        let begin = Instant::now();
        let denials = Denials::new(begin);
        let flood = || {
            (0..10_000)
                .filter_map(|_| denials.line(begin))
                .collect::<Vec<_>>()
        };
        let lines = std::thread::scope(|scope| {
            let other = scope.spawn(flood);
            [flood(), other.join().unwrap()].concat()
        });
        assert_eq!(lines.len(), usize::from(LINES));
        let left_out = lines.iter().sum::<u64>() + denials.line(begin + WINDOW).unwrap();
        assert_eq!(left_out + u64::from(LINES), 20_000);
    }
}
