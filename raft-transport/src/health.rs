//! [`Health`]: the health of a peer in one class, derived from its acknowledgements. Callers pass the time as an argument.

use std::time::Duration;

use tokio::time::Instant;

/// Health of a peer in one class of messages: up, suspect or down.
///
/// Only acknowledgements of the same class determine the standing: acknowledged heartbeats do not show that the log makes progress.
///
/// - Up: the last message was acknowledged, or nothing was sent.
/// - Suspect: an acknowledgement is due, and none has arrived for [`suspect_after`](crate::TransportConfig::suspect_after); or a stream or
///   call was interrupted.
/// - Down: none has arrived for twice this time; or two failures in a row; or the peer cannot be connected. A stream without
///   acknowledgements for this time is closed and reopened.
///
/// Both times are extended by the transfer time of the unacknowledged bytes at 2 Mbit/s, so that large entries can pass slow links. If no
/// acknowledgement is due, for example for votes after an election, a failure expires after 30 seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Standing {
    /// The peer answers, or nothing indicates a problem.
    #[default]
    Up,
    /// An acknowledgement is overdue, or a stream or call was interrupted.
    Suspect,
    /// The peer cannot be reached, or an acknowledgement is long overdue.
    Down,
}

impl Standing {
    /// Returns the name of the standing in metrics and logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Suspect => "suspect",
            Self::Down => "down",
        }
    }
}

/// Kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No connection exists, and none could be opened.
    Dial,
    /// A stream or call was interrupted.
    Cut,
    /// A response did not arrive in time.
    Silence,
}

/// Health of a peer in one class, derived from its acknowledgements. [`Standing`] describes the rules.
#[derive(Clone, Debug)]
pub(crate) struct Health {
    suspect_after: Duration,
    standing: Standing,
    /// Number of messages that await an acknowledgement.
    unacked: usize,
    /// Sum of the payload sizes of these messages, in bytes.
    unacked_bytes: usize,
    /// Start of the current silence: the time since which an acknowledgement is due and none has arrived.
    silent_since: Option<Instant>,
    failures: u32,
    /// Time of the last failure or overdue acknowledgement.
    last_failure_at: Option<Instant>,
    round_trip: Option<Duration>,
    acked_at: Option<Instant>,
}

impl Health {
    /// Creates the health of a peer without any failure.
    #[must_use]
    pub(crate) const fn new(suspect_after: Duration) -> Self {
        Self {
            suspect_after,
            standing: Standing::Up,
            unacked: 0,
            unacked_bytes: 0,
            silent_since: None,
            failures: 0,
            last_failure_at: None,
            round_trip: None,
            acked_at: None,
        }
    }

    /// Returns the standing as of the last [`check`](Self::check).
    #[must_use]
    pub(crate) const fn standing(&self) -> Standing {
        self.standing
    }

    /// Returns the smoothed round-trip time of acknowledgements.
    #[must_use]
    pub(crate) const fn round_trip(&self) -> Option<Duration> {
        self.round_trip
    }

    /// Returns the time of the last acknowledgement.
    #[must_use]
    pub(crate) const fn acked_at(&self) -> Option<Instant> {
        self.acked_at
    }

    /// Records `count` sent messages with `bytes` in total. Each message must be acknowledged.
    pub(crate) fn sent(&mut self, now: Instant, count: usize, bytes: usize) {
        self.unacked += count;
        self.unacked_bytes += bytes;
        if count > 0 {
            self.silent_since.get_or_insert(now);
        }
    }

    /// Records `count` acknowledged messages. `took` is the round-trip time of the last one.
    pub(crate) fn acked(&mut self, now: Instant, took: Duration, count: usize, bytes: usize) {
        self.unacked = self.unacked.saturating_sub(count);
        self.unacked_bytes = self.unacked_bytes.saturating_sub(bytes);
        self.silent_since = (self.unacked > 0).then_some(now);
        self.failures = 0;
        self.standing = Standing::Up;
        self.acked_at = Some(now);
        self.round_trip = Some(match self.round_trip {
            Some(before) => (before * 7 + took) / 8,
            None => took,
        });
    }

    /// Stops awaiting acknowledgements for `count` messages, without an effect on the standing.
    pub(crate) fn forgotten(&mut self, count: usize, bytes: usize) {
        self.unacked = self.unacked.saturating_sub(count);
        self.unacked_bytes = self.unacked_bytes.saturating_sub(bytes);
        if self.unacked == 0 {
            self.silent_since = None;
        }
    }

    /// Stops awaiting all acknowledgements, because the stream that carried the messages has ended.
    pub(crate) const fn forget_all(&mut self) {
        self.unacked = 0;
        self.unacked_bytes = 0;
        self.silent_since = None;
    }

    /// Records a failure.
    pub(crate) const fn failed(&mut self, now: Instant, failure: Failure) {
        self.last_failure_at = Some(now);
        self.failures = self.failures.saturating_add(1);
        self.standing = match failure {
            Failure::Dial => Standing::Down,
            Failure::Cut | Failure::Silence if self.failures > 1 => Standing::Down,
            // A peer that is down stays down until it acknowledges a message.
            Failure::Cut | Failure::Silence => match self.standing {
                Standing::Down => Standing::Down,
                Standing::Up | Standing::Suspect => Standing::Suspect,
            },
        };
    }

    /// Updates the standing and returns it.
    pub(crate) fn check(&mut self, now: Instant) -> Standing {
        if let Some(since) = self.silent_since {
            let standing = if self.is_silent(now) {
                Standing::Down
            } else if now >= since + self.permitted_silence(1) {
                Standing::Suspect
            } else {
                Standing::Up
            };
            if standing > Standing::Up {
                self.last_failure_at = Some(now);
            }
            self.standing = self.standing.max(standing);
        } else if self
            .last_failure_at
            .is_some_and(|at| now.saturating_duration_since(at) >= FAILURE_EXPIRY)
        {
            self.last_failure_at = None;
            self.failures = 0;
            self.standing = Standing::Up;
        }
        self.standing
    }

    /// Returns whether acknowledgements are so long overdue that none is expected any more. A peer can be down for another reason and still
    /// answer.
    #[must_use]
    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        self.silent_since
            .is_some_and(|since| now >= since + self.permitted_silence(2))
    }

    /// Returns the permitted silence: a multiple of `suspect_after`, plus the transfer time of the unacknowledged bytes.
    fn permitted_silence(&self, times: u32) -> Duration {
        self.suspect_after * times + transit(self.unacked_bytes)
    }

    /// Returns the next time at which [`check`](Self::check) can change the standing without any other event.
    #[must_use]
    pub(crate) fn next_check(&self) -> Option<Instant> {
        let since = self.silent_since?;
        match self.standing {
            Standing::Up => Some(since + self.permitted_silence(1)),
            Standing::Suspect | Standing::Down => Some(since + self.permitted_silence(2)),
        }
    }
}

/// Returns the transfer time of `bytes` on the slowest supported link. A peer is not silent before this time has passed.
pub(crate) fn transit(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / SLOWEST_LINK
}

/// Speed of the slowest supported link in bytes per second: 2 Mbit/s. On a slower link, large entries may never arrive.
const SLOWEST_LINK: u32 = 256 * 1024;

/// Time after which a failure expires if no acknowledgement is due.
const FAILURE_EXPIRY: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn health() -> (Health, Instant) {
        (Health::new(SECOND), Instant::now())
    }

    #[test]
    fn silence_counts_only_while_an_acknowledgement_is_due() {
        let (mut health, start) = health();
        assert_eq!(health.check(start + 100 * SECOND), Standing::Up);
        health.sent(start, 1, 0);
        for (after_ms, standing) in [
            (0, Standing::Up),
            (999, Standing::Up),
            (1000, Standing::Suspect),
            (1999, Standing::Suspect),
            (2000, Standing::Down),
        ] {
            let now = start + Duration::from_millis(after_ms);
            assert_eq!(health.check(now), standing, "{after_ms}");
        }
        health.acked(start + 3 * SECOND, SECOND, 1, 0);
        assert_eq!(health.check(start + 100 * SECOND), Standing::Up);
        assert_eq!(health.next_check(), None);
    }

    #[test]
    fn large_messages_extend_the_timeout() {
        let (mut health, start) = health();
        let minute = 60 * SLOWEST_LINK as usize;
        health.sent(start, 1, minute);
        for (after, standing) in [
            (60, Standing::Up),
            (61, Standing::Suspect),
            (62, Standing::Down),
        ] {
            assert_eq!(health.clone().check(start + after * SECOND), standing);
        }
        assert_eq!(health.next_check(), Some(start + 61 * SECOND));
        health.sent(start, 1, 0);
        // Only the small message remains.
        health.acked(start + 50 * SECOND, SECOND, 1, minute);
        assert_eq!(health.next_check(), Some(start + 51 * SECOND));
        assert!(health.is_silent(start + 52 * SECOND));
    }

    #[test]
    fn any_acknowledgement_resets_the_timeout() {
        let (mut health, start) = health();
        for second in 0..10 {
            health.sent(start + second * SECOND, 1, 0);
        }
        health.acked(start + 10 * SECOND, SECOND, 1, 0);
        assert_eq!(health.check(start + 10 * SECOND + SECOND / 2), Standing::Up);
        assert_eq!(health.next_check(), Some(start + 11 * SECOND));
        assert_eq!(health.check(start + 11 * SECOND), Standing::Suspect);
        assert_eq!(health.next_check(), Some(start + 12 * SECOND));
        health.forget_all();
        assert_eq!(health.check(start + 12 * SECOND), Standing::Suspect);
    }

    #[test]
    fn an_old_failure_expires_if_no_acknowledgement_is_due() {
        let (mut health, start) = health();
        health.failed(start, Failure::Dial);
        assert_eq!(health.check(start + 29 * SECOND), Standing::Down);
        // The new request must be answered first.
        health.sent(start + 29 * SECOND, 1, 0);
        assert_eq!(health.check(start + 30 * SECOND), Standing::Down);
        health.forgotten(1, 0);
        health.failed(start + 30 * SECOND, Failure::Silence);
        assert_eq!(health.check(start + 59 * SECOND), Standing::Down);
        assert_eq!(health.check(start + 60 * SECOND), Standing::Up);
        health.failed(start + 61 * SECOND, Failure::Cut);
        assert_eq!(health.check(start + 61 * SECOND), Standing::Suspect);
    }

    #[test]
    fn one_interruption_makes_a_peer_suspect_and_two_make_it_down() {
        let (mut health, start) = health();
        health.failed(start, Failure::Cut);
        assert_eq!(health.check(start), Standing::Suspect);
        health.failed(start, Failure::Silence);
        assert_eq!(health.check(start), Standing::Down);
        health.failed(start, Failure::Cut);
        assert_eq!(health.check(start), Standing::Down);
        health.acked(start, SECOND, 1, 0);
        health.failed(start, Failure::Cut);
        assert_eq!(health.check(start), Standing::Suspect);
        health.failed(start, Failure::Dial);
        assert_eq!(health.check(start), Standing::Down);
    }

    #[test]
    fn a_peer_that_is_down_has_time_to_answer() {
        let (mut health, start) = health();
        health.failed(start, Failure::Dial);
        health.sent(start, 1, 0);
        assert_eq!(health.check(start), Standing::Down);
        assert!(!health.is_silent(start + SECOND));
        assert!(health.is_silent(start + 2 * SECOND));
        assert_eq!(health.next_check(), Some(start + 2 * SECOND));
    }

    #[test]
    fn the_round_trip_time_is_smoothed() {
        let (mut health, start) = health();
        assert_eq!(health.round_trip(), None);
        health.acked(start, 8 * SECOND, 1, 0);
        assert_eq!(health.round_trip(), Some(8 * SECOND));
        health.acked(start, Duration::ZERO, 1, 0);
        assert_eq!(health.round_trip(), Some(7 * SECOND));
    }
}
