//! [`LogLimiter`]: limits the rate of a log message.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

/// Permits a log message at most once per [`INTERVAL`](Self::INTERVAL), and counts the messages that were suppressed. It takes no lock,
/// because all connections of a server share it.
#[derive(Debug)]
pub(crate) struct LogLimiter {
    /// Time of the first message.
    origin: OnceLock<Instant>,
    /// Earliest time of the next message, in microseconds since `origin`.
    next: AtomicU64,
    suppressed: AtomicUsize,
}

impl LogLimiter {
    /// Minimum interval between two messages.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

    pub(crate) const fn new() -> Self {
        Self {
            origin: OnceLock::new(),
            next: AtomicU64::new(0),
            suppressed: AtomicUsize::new(0),
        }
    }

    /// Returns the number of messages that were suppressed since the last permitted one, or `None` if this message must be suppressed too.
    pub(crate) fn permit(&self) -> Option<usize> {
        let now = self.origin.get_or_init(Instant::now).elapsed();
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let if_due = |next| (micros(now) >= next).then(|| micros(now + Self::INTERVAL));
        if self.next.fetch_update(Relaxed, Relaxed, if_due).is_ok() {
            return Some(self.suppressed.swap(0, Relaxed));
        }
        self.suppressed.fetch_add(1, Relaxed);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_message_per_interval_is_permitted() {
        let limiter = LogLimiter::new();
        assert_eq!(limiter.permit(), Some(0));
        for _ in 0..5 {
            assert_eq!(limiter.permit(), None);
        }
        tokio::time::advance(LogLimiter::INTERVAL).await;
        assert_eq!(limiter.permit(), Some(5));
        assert_eq!(limiter.permit(), None);
    }

    #[test]
    fn concurrent_messages_are_all_counted() {
        let limiter = LogLimiter::new();
        let count = || {
            (0..10_000)
                .filter_map(|_| limiter.permit())
                .map(|left_out| 1 + left_out)
                .sum::<usize>()
        };
        let logged = std::thread::scope(|scope| {
            let other = scope.spawn(count);
            count() + other.join().unwrap()
        });
        assert_eq!(logged + limiter.suppressed.into_inner(), 20_000);
    }
}
