//! [`RetryRule`]: which failed calls are repeated, how often, and when.

use std::time::Duration;

use super::throttle::Throttle;
use crate::{
    message::Code,
    platform::{Backoff, random_u64},
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct RetryRule {
    /// Includes the first attempt.
    pub(crate) max_attempts: u32,
    pub(crate) codes: Codes,
    pub(crate) repeats: Repeats,
    pub(crate) backoff: Backoff,
    /// Factor between two delays.
    pub(crate) growth: f64,
    /// Range of the random factor of each delay.
    pub(crate) jitter: (f64, f64),
    /// Time after which a further attempt begins beside the running ones. It replaces the back-off.
    pub(crate) hedging_delay: Option<Duration>,
}

/// The methods whose handlers may run several times for one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeats {
    Idempotent,
    All,
}

/// A set of codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Codes(u32);

impl RetryRule {
    /// The rule of a pool, and the default of `Retry`.
    pub(crate) const DEFAULT: Self = Self {
        max_attempts: 4,
        codes: Codes::NONE.with(Code::Unavailable),
        repeats: Repeats::Idempotent,
        backoff: Backoff::OF_RETRIES,
        growth: 2.0,
        jitter: Backoff::JITTER,
        hedging_delay: None,
    };

    /// Returns whether another attempt may follow this number of attempts.
    pub(crate) fn allows(&self, attempts: u32, throttle: Option<&Throttle>) -> bool {
        attempts < self.max_attempts && throttle.is_none_or(Throttle::allows)
    }

    /// Returns the time until the next attempt, after this number of failures.
    pub(crate) fn delay(&self, failures: u32) -> Duration {
        match self.hedging_delay {
            Some(_) => Duration::ZERO,
            None => self
                .backoff
                .scaled(failures, self.growth, self.jitter, random_u64()),
        }
    }
}

impl Codes {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) const fn with(self, code: Code) -> Self {
        Self(self.0 | 1 << code as u32)
    }

    pub(crate) const fn contains(self, code: Code) -> bool {
        self.0 >> code as u32 & 1 == 1
    }
}
