//! [`Backoff`]: delays between attempts.

use std::time::Duration;

use crate::platform::random_u64;

/// Exponential back-off with jitter. The jitter spreads the attempts of clients that failed at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// Delay after the first failure, before jitter.
    pub first: Duration,
    /// Maximum delay, before jitter.
    pub longest: Duration,
}

impl Default for Backoff {
    /// Returns the delays of retries: 100 ms at first, and at most 2 seconds.
    fn default() -> Self {
        Self::OF_RETRIES
    }
}

impl Backoff {
    pub(crate) const OF_RETRIES: Self = Self {
        first: Duration::from_millis(100),
        longest: Duration::from_secs(2),
    };
    pub(crate) const JITTER: (f64, f64) = (0.5, 1.0);

    /// Returns the delay after `failures` consecutive failures. The full delay is `first`, doubled with each failure after the first, and
    /// at most `longest`. The result lies between half of the full delay and the full delay. `random` must be uniformly distributed over
    /// all 64 bits.
    #[must_use]
    pub fn delay(&self, failures: u32, random: u64) -> Duration {
        self.scaled(failures, 2.0, Self::JITTER, random)
    }

    /// Returns the delay with another factor of growth, and another range of the random factor.
    pub(crate) fn scaled(
        &self,
        failures: u32,
        growth: f64,
        (least, most): (f64, f64),
        random: u64,
    ) -> Duration {
        let grown = growth
            .powf(f64::from(failures.saturating_sub(1)))
            .min(f64::MAX);
        let full = (self.first.as_secs_f64() * grown).min(self.longest.as_secs_f64());
        let share = f64::from((random >> 32) as u32) / f64::from(u32::MAX);
        let factor = least + (most - least) * share;
        Duration::try_from_secs_f64(full * factor).unwrap_or(self.longest)
    }

    /// Returns [`delay`](Self::delay) with a random number.
    #[must_use]
    pub fn jittered(&self, failures: u32) -> Duration {
        self.delay(failures, random_u64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_longest_and_are_jittered_by_half() {
        let backoff = Backoff {
            first: Duration::from_millis(100),
            longest: Duration::from_secs(5),
        };
        for (failures, least, most) in [
            (0, 50, 100),
            (1, 50, 100),
            (2, 100, 200),
            (6, 1600, 3200),
            (7, 2500, 5000),
            (32, 2500, 5000),
            (u32::MAX, 2500, 5000),
        ] {
            let ends = [
                backoff.delay(failures, 0),
                backoff.delay(failures, u64::MAX),
            ];
            assert_eq!(ends, [least, most].map(Duration::from_millis), "{failures}");
            let jittered = backoff.jittered(failures);
            assert!((ends[0]..=ends[1]).contains(&jittered));
        }
    }
}
