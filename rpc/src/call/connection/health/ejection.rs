//! [`Ejection`]: avoids a destination whose calls keep failing, after gRFC A50.

use std::time::Duration;

use super::timings::Timings;
use crate::{
    message::{Code, Status},
    platform::{Backoff, Instant},
};

/// Recent results on one connection. A member that fails at once is never busy, and would otherwise
/// attract most calls.
#[derive(Debug, Default)]
pub(crate) struct Ejection {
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
}

impl Ejection {
    /// Returns whether a status blames the server, and not the application. `None` proves neither.
    pub(crate) fn is_failure(status: &Status) -> Option<bool> {
        Some(match status.code() {
            Code::Cancelled | Code::DeadlineExceeded => return None,
            Code::Unavailable => !status.is_wrong_codec(),
            Code::ResourceExhausted => !status.was_accepted(),
            code => matches!(code, Code::Internal | Code::Unknown | Code::DataLoss),
        })
    }

    pub(crate) fn is_ejected(&self, now: Instant) -> bool {
        self.until > Some(now)
    }

    /// Records the beginning of a call. An ejected address gets one call for each period.
    #[inline]
    pub(crate) fn begin(&mut self, now: impl FnOnce() -> Instant) {
        if let Some(until) = self.until {
            self.is_on_trial = true;
            let now = now();
            if now >= until {
                self.eject(now);
            }
        }
    }

    #[inline]
    pub(crate) fn end(&mut self, has_failed: bool, now: impl FnOnce() -> Instant) {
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
    pub(crate) fn given_up(&mut self, since: Instant, now: Instant) {
        self.unanswered += now - since;
        if self.unanswered >= Timings::MEMBER_TIMEOUT {
            self.end(true, || now);
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_one_failure_in_five_ejects() {
        for (period, is_ejected) in [(4, true), (5, false)] {
            let (mut ejection, now) = (Ejection::default(), Instant::now());
            (0..100).for_each(|call| ejection.end(call % period == 0, || now));
            assert_eq!(ejection.is_ejected(now), is_ejected);
        }
    }
}
