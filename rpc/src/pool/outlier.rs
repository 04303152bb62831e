//! [`Outlier`]: decides whether balancing avoids an address, after gRFC A17 and A50.

use std::time::Duration;

use crate::{backoff::Backoff, code::Code, platform::Instant, status::Status};

/// Recent results on one connection. A member that fails at once is never busy, and would otherwise
/// attract most calls.
#[derive(Debug, Default)]
pub(super) struct Outlier {
    /// Each failure adds [`FAILURE`], and each success takes one away.
    score: u32,
    /// Number of ejections since the score was zero.
    ejections: u32,
    /// Time of the next trial call, while the address is ejected.
    until: Option<Instant>,
    /// Whether a call has begun since the ejection. The success of an earlier call proves nothing.
    is_on_trial: bool,
    /// Time for which callers have waited in vain since the last result.
    unanswered: Duration,
    is_not_serving: bool,
    /// Time of the connection, until its first health check has ended. The server may not even have admitted it.
    pub(super) unchecked_since: Option<Instant>,
    /// Whether a call was given up since the last health check. The server may be frozen.
    pub(super) is_in_doubt: bool,
}

impl Outlier {
    pub(super) fn new(unchecked_since: Option<Instant>) -> Self {
        Self {
            unchecked_since,
            ..Self::default()
        }
    }

    /// Returns whether a status blames the server, and not the application. `None` proves neither.
    pub(super) fn is_failure(status: &Status) -> Option<bool> {
        Some(match status.code() {
            Code::Cancelled | Code::DeadlineExceeded => return None,
            Code::Unavailable => !status.is_wrong_codec(),
            Code::ResourceExhausted => !status.was_accepted(),
            code => matches!(code, Code::Internal | Code::Unknown | Code::DataLoss),
        })
    }

    pub(super) fn is_avoided(&self, now: Instant) -> bool {
        self.is_not_serving || self.unchecked_since.is_some() || self.until > Some(now)
    }

    /// Records the beginning of a call. An ejected address gets one call for each period.
    #[inline]
    pub(super) fn begin(&mut self, now: impl FnOnce() -> Instant) {
        if let Some(until) = self.until {
            self.is_on_trial = true;
            let now = now();
            if now >= until {
                self.eject(now);
            }
        }
    }

    #[inline]
    pub(super) fn end(&mut self, has_failed: bool, now: impl FnOnce() -> Instant) {
        self.unanswered = Duration::ZERO;
        if has_failed {
            (self.score, self.is_on_trial) = ((self.score + FAILURE).min(EJECTED), false);
            if self.score == EJECTED && self.until.is_none() {
                self.eject(now());
            }
        } else if self.score > 0 && (self.until.is_none() || self.is_on_trial) {
            (self.score, self.until) = (self.score - 1, None);
            self.ejections *= u32::from(self.score > 0);
        }
    }

    /// Records a call that its caller has dropped. Callers with a timeout of their own look like that.
    pub(super) fn given_up(&mut self, since: Instant, now: Instant) {
        self.unanswered += now - since;
        if self.unanswered >= PATIENCE {
            self.end(true, || now);
        }
    }

    /// Records the answer to a health check, and returns whether it is the first. A server that has recovered begins anew.
    pub(super) fn reported(&mut self, is_serving: bool) -> bool {
        if self.is_not_serving && is_serving {
            *self = Self::default();
        }
        (self.is_not_serving, self.is_in_doubt) = (!is_serving, !is_serving);
        self.unchecked_since.take().is_some()
    }

    fn eject(&mut self, now: Instant) {
        self.ejections = self.ejections.saturating_add(1);
        self.until = Some(now + EJECTION.delay(self.ejections, u64::MAX));
    }
}

/// Three failures in a row eject an address, and so does a lasting rate of more than one in five.
const FAILURE: u32 = 4;
const EJECTED: u32 = 3 * FAILURE;

const EJECTION: Backoff = Backoff {
    first: Duration::from_secs(3),
    longest: Duration::from_secs(30),
};

/// Time in which a healthy member answers a new connection, a health check or a call.
pub(super) const PATIENCE: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_one_failure_in_five_ejects() {
        for (period, is_ejected) in [(4, true), (5, false)] {
            let (mut outlier, now) = (Outlier::default(), Instant::now());
            (0..100).for_each(|call| outlier.end(call % period == 0, || now));
            assert_eq!(outlier.is_avoided(now), is_ejected);
        }
    }
}
