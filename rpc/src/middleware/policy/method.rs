//! [`MethodPolicy`]: the settings for the calls of one method.

use std::time::Duration;

use crate::{
    call::retry::{Codes, Repeats, RetryRule},
    message::Code,
    platform::Backoff,
};

/// The deadline, and the retries or the hedging, of a method in a [`CallPolicy`](super::CallPolicy).
///
/// With `retry` or `hedge`, **a handler may run several times for one call**, also if the method is not
/// marked as idempotent. One-way calls are not repeated.
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct MethodPolicy {
    pub(super) timeout: Option<Duration>,
    pub(super) waits: bool,
    /// Whether `rule` replaces the retries of the channel.
    pub(super) has_rule: bool,
    pub(super) rule: RetryRule,
}

impl MethodPolicy {
    /// Creates settings that change nothing.
    pub const fn new() -> Self {
        Self {
            timeout: None,
            waits: false,
            has_rule: false,
            // The jitter is that of gRFC A6.
            rule: RetryRule {
                codes: Codes::NONE,
                repeats: Repeats::All,
                jitter: (0.8, 1.2),
                ..RetryRule::DEFAULT
            },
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
    /// A stream of requests is repeated while it has sent at most 256 KiB.
    pub fn retry(mut self, max_attempts: u32, codes: impl IntoIterator<Item = Code>) -> Self {
        self.has_rule = true;
        self.rule.max_attempts = max_attempts;
        self.rule.codes = codes.into_iter().fold(Codes::NONE, Codes::with);
        self.rule.hedging_delay = None;
        self
    }

    /// Sets the delays of [`retry`](Self::retry), which vary by a fifth. The default is 100 ms, doubling up to 2 seconds.
    pub const fn backoff(mut self, first: Duration, longest: Duration, multiplier: f64) -> Self {
        self.rule.backoff = Backoff { first, longest };
        self.rule.growth = multiplier;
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
        let mut policy = self.retry(max_attempts, non_fatal);
        policy.rule.hedging_delay = Some(delay);
        policy
    }
}

impl Default for MethodPolicy {
    fn default() -> Self {
        Self::new()
    }
}
