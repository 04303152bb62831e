//! [`ResponseTime`]: derives the timeout of a probe from earlier response times. Does not read the clock.

use std::time::Duration;

/// Estimated response time of a destination, smoothed like the round-trip time of TCP (RFC 6298).
#[derive(Debug, Default)]
pub(super) struct ResponseTime(Option<Estimate>);

#[derive(Debug)]
struct Estimate {
    smoothed: Duration,
    deviation: Duration,
    /// Whether the estimate comes from measurements. Otherwise it is an upper bound, because the answer may have included the time to
    /// connect.
    is_measured: bool,
}

/// Factor between the estimated worst response time and the timeout. It leaves time for two retransmissions of a lost packet.
const SAFETY_FACTOR: u32 = 3;

impl ResponseTime {
    /// Records a measured response time.
    pub(super) fn record(&mut self, took: Duration) {
        match &mut self.0 {
            Some(it) if it.is_measured => {
                it.deviation = (it.deviation * 3 + it.smoothed.abs_diff(took)) / 4;
                it.smoothed = (it.smoothed * 7 + took) / 8;
            }
            estimate => *estimate = Some(Estimate::first(took, true)),
        }
    }

    /// Records an upper bound, for an answer that may have been delayed for other reasons.
    pub(super) fn record_upper_bound(&mut self, took: Duration) {
        self.0 = Some(Estimate::first(took, false));
    }

    pub(super) fn is_measured(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.is_measured)
    }

    pub(super) fn usual(&self) -> Option<Duration> {
        self.0.as_ref().map(|it| it.smoothed)
    }

    /// Returns the timeout for an answer, between these bounds. `max` takes precedence.
    pub(super) fn timeout(&self, min: Duration, max: Duration) -> Duration {
        let Some(it) = &self.0 else { return max };
        let worst_case = it.smoothed.saturating_add(it.deviation.saturating_mul(4));
        worst_case.saturating_mul(SAFETY_FACTOR).max(min).min(max)
    }
}

impl Estimate {
    fn first(took: Duration, is_measured: bool) -> Self {
        Self {
            smoothed: took,
            deviation: took / 2,
            is_measured,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN_TIMEOUT: Duration = Duration::from_millis(200);
    const MAX_TIMEOUT: Duration = Duration::from_millis(500);

    const fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn after(answers: &[u64]) -> Duration {
        let mut response_time = ResponseTime::default();
        for took in answers {
            response_time.record(millis(*took));
        }
        response_time.timeout(MIN_TIMEOUT, MAX_TIMEOUT)
    }

    #[test]
    fn the_timeout_follows_from_earlier_response_times() {
        assert_eq!(after(&[]), MAX_TIMEOUT, "nothing is known");
        assert_eq!(after(&[1]), MIN_TIMEOUT);
        assert_eq!(after(&[30]), millis(3 * (30 + 60)));
        assert_eq!(after(&[300]), MAX_TIMEOUT);
        // Steady response times lead to a short timeout, and varying ones to a long timeout.
        let even = after(&[60; 40]);
        assert_eq!(even, MIN_TIMEOUT);
        assert_eq!(after(&[5, 90].repeat(20)), MAX_TIMEOUT);
        // A single slow answer is forgotten after some time.
        assert_eq!(after(&[&[300][..], &[2; 40]].concat()), MIN_TIMEOUT);
    }

    #[test]
    fn an_upper_bound_applies_until_a_time_is_measured() {
        let mut response_time = ResponseTime::default();
        response_time.record_upper_bound(millis(400));
        assert!(!response_time.is_measured());
        assert_eq!(response_time.timeout(MIN_TIMEOUT, MAX_TIMEOUT), MAX_TIMEOUT);
        response_time.record(millis(2));
        assert_eq!(response_time.timeout(MIN_TIMEOUT, MAX_TIMEOUT), MIN_TIMEOUT);
        // A probe timed out and was answered after all, so that the estimate was too low.
        response_time.record_upper_bound(millis(250));
        assert_eq!(response_time.timeout(MIN_TIMEOUT, MAX_TIMEOUT), MAX_TIMEOUT);
    }

    #[test]
    fn extreme_times_are_limited() {
        assert_eq!(after(&[u64::MAX]), MAX_TIMEOUT);
        let response_time = ResponseTime::default();
        assert_eq!(
            response_time.timeout(MIN_TIMEOUT, Duration::MAX),
            Duration::MAX
        );
        let mut quick = ResponseTime::default();
        quick.record(millis(1));
        assert_eq!(quick.timeout(MIN_TIMEOUT, millis(20)), millis(20));
    }
}
