//! [`MethodPolicy`]: the settings for the calls of one method.

use std::time::Duration;

use crate::{code::Code, platform::random_u64};

/// The deadline, and the retries or the hedging, of a method in a [`CallPolicy`](super::CallPolicy).
///
/// With `retry` or `hedge`, **a handler may run several times for one call**, also if the method is not
/// marked as idempotent. One-way calls are not repeated.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct MethodPolicy {
    pub(super) timeout: Option<Duration>,
    pub(super) waits: bool,
    /// `None` keeps the retries of the channel.
    pub(super) max_attempts: Option<u32>,
    pub(super) codes: Vec<Code>,
    pub(super) hedging_delay: Option<Duration>,
    backoff: (Duration, Duration, f64),
    /// Whether the settings are those of `Retry`, which repeats only calls that are safe to repeat.
    pub(super) is_cautious: bool,
}

impl MethodPolicy {
    /// Creates settings that change nothing.
    pub const fn new() -> Self {
        Self {
            timeout: None,
            waits: false,
            is_cautious: false,
            max_attempts: None,
            codes: Vec::new(),
            hedging_delay: None,
            backoff: (Duration::from_millis(100), Duration::from_secs(2), 2.0),
        }
    }

    pub(crate) fn cautious(waits: bool) -> Self {
        Self {
            waits,
            is_cautious: true,
            ..Self::new()
        }
    }

    /// Limits a call with all its attempts. An earlier deadline of the call takes precedence.
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Lets calls [wait for an unreachable server](crate::CallOptions::wait_for_server).
    pub const fn wait_for_server(mut self) -> Self {
        self.waits = true;
        self
    }

    /// Repeats a call that fails with one of `codes` before its response begins. The first attempt counts.
    /// Replaces [`hedge`](Self::hedge).
    ///
    /// Unlike gRPC, the single response of a trait's method begins only when it is complete, and a call whose
    /// next delay would pass the deadline returns its last error at once.
    ///
    /// A stream of responses begins with its first item, or with initial metadata that its handler has set. The caller gets the stream
    /// before that, so the initial metadata of a later attempt arrives with the trailers.
    ///
    /// A stream of requests is repeated while it has sent at most [`MAX_KEPT_BYTES`](crate::call::MAX_KEPT_BYTES).
    pub fn retry(self, max_attempts: u32, codes: impl IntoIterator<Item = Code>) -> Self {
        Self {
            max_attempts: Some(max_attempts),
            codes: Vec::from_iter(codes),
            hedging_delay: None,
            ..self
        }
    }

    /// Sets the delays of [`retry`](Self::retry), which vary by a fifth. The default is 100 ms, doubling up to 2 seconds.
    pub const fn backoff(mut self, first: Duration, longest: Duration, multiplier: f64) -> Self {
        self.backoff = (first, longest, multiplier);
        self
    }

    /// Starts another attempt after each `delay` without a response, on another member of a group if
    /// possible. The first response cancels the other attempts. Replaces [`retry`](Self::retry).
    ///
    /// A failure with one of `non_fatal` starts the next attempt at once, and any other ends the call. A stream
    /// of requests gets further attempts once it has ended.
    pub fn hedge(
        self,
        max_attempts: u32,
        delay: Duration,
        non_fatal: impl IntoIterator<Item = Code>,
    ) -> Self {
        Self {
            hedging_delay: Some(delay),
            ..self.retry(max_attempts, non_fatal)
        }
    }

    /// Returns the time between a failure and the next attempt, after this number of delays.
    pub(super) fn delay(&self, delays: i32) -> Duration {
        if self.hedging_delay.is_some() {
            return Duration::ZERO;
        }
        let (first, longest, multiplier) = self.backoff;
        let seconds = (first.as_secs_f64() * multiplier.powi(delays)).min(longest.as_secs_f64());
        let (least, spread) = if self.is_cautious {
            (0.5, 0.5)
        } else {
            (0.8, 0.4)
        };
        let jitter = least + spread * f64::from(random_u64() as u32) / f64::from(u32::MAX);
        Duration::try_from_secs_f64(seconds * jitter).unwrap_or(longest)
    }
}

impl Default for MethodPolicy {
    fn default() -> Self {
        Self::new()
    }
}
