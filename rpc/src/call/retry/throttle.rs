//! Server-side control of retries: [`Pushback`] for a single call, and [`Throttle`] for all calls to a server.
//!
//! Both follow the [gRPC retry design](https://github.com/grpc/proposal/blob/master/A6-client-retries.md).

use std::{
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use crate::{
    call::Request,
    message::{PREVIOUS_ATTEMPTS, Status},
    platform::Instant,
};

/// Trailing metadata key of the delay before a retry, in milliseconds.
const PUSHBACK: &str = "grpc-retry-pushback-ms";

/// Returns whether an attempt that begins after `delay` begins before `deadline`.
pub(crate) fn is_in_time(deadline: Option<Instant>, delay: Duration) -> bool {
    deadline.is_none_or(|deadline| deadline.saturating_duration_since(Instant::now()) > delay)
}

/// Instruction of a server about the retry of a failed call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pushback {
    /// Retry after this delay.
    After(Duration),
    /// Do not retry.
    Never,
}

impl Pushback {
    /// Reads the instruction from the metadata of `status`. A negative value or a value that is not a number forbids the retry.
    pub(crate) fn of(status: &Status) -> Option<Self> {
        let text = status.metadata().get(PUSHBACK)?;
        Some(match text.trim().parse() {
            Ok(ms) => Self::After(Duration::from_millis(ms)),
            Err(_) => Self::Never,
        })
    }
}

/// Limits the retries to one server.
///
/// A failure takes a token, and a success returns a part of one. Calls are retried while more
/// than half of the tokens are left. A server that fails all calls therefore receives only a few retries.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// All values are in thousandths of a token.
    tokens: AtomicU32,
    max: u32,
    success: u32,
}

impl Throttle {
    const FAILURE: u32 = 1000;

    pub(crate) const fn new() -> Self {
        Self::with(10, 0.1)
    }

    pub(crate) const fn with(max_tokens: u32, token_ratio: f64) -> Self {
        let max = max_tokens.saturating_mul(Self::FAILURE);
        Self {
            tokens: AtomicU32::new(max),
            max,
            success: (token_ratio * 1000.0 + 1e-6) as u32,
        }
    }

    /// Records a successful call.
    #[inline]
    pub(crate) fn succeeded(&self) {
        // Nearly always all tokens are available. The load then avoids a write to a shared cache line.
        if self.tokens.load(Relaxed) < self.max {
            self.tokens.update(Relaxed, Relaxed, |tokens| {
                tokens.saturating_add(self.success).min(self.max)
            });
        }
    }

    /// Records a failed call.
    pub(crate) fn failed(&self) {
        self.tokens.update(Relaxed, Relaxed, |tokens| {
            tokens.saturating_sub(Self::FAILURE)
        });
    }

    /// Returns whether failed calls may be retried now.
    pub(crate) fn allows(&self) -> bool {
        self.tokens.load(Relaxed) > self.max / 2
    }
}

impl Request {
    /// Tells the server the number of earlier attempts, unless that entry would push the metadata over its limit.
    pub(crate) fn set_previous_attempts(&mut self, attempts: u32) {
        self.metadata.set_previous_attempts(attempts);
        if !self.sizes.allow(&self.metadata) {
            self.metadata.remove(PREVIOUS_ATTEMPTS);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Metadata;

    #[test]
    fn pushback_is_parsed() {
        for (text, expected) in [
            ("0", Pushback::After(Duration::ZERO)),
            ("250", Pushback::After(Duration::from_millis(250))),
            ("-1", Pushback::Never),
            ("soon", Pushback::Never),
            ("", Pushback::Never),
        ] {
            let mut metadata = Metadata::new();
            metadata
                .append_raw(PUSHBACK.to_owned(), text.into())
                .unwrap();
            let status = Status::unavailable("busy").with_metadata(metadata);
            assert_eq!(Pushback::of(&status), Some(expected), "{text:?}");
        }
        assert_eq!(Pushback::of(&Status::unavailable("busy")), None);
    }

    #[test]
    fn failures_stop_retries_and_successes_allow_them_again() {
        let throttle = Throttle::new();
        for _ in 0..4 {
            throttle.failed();
            assert!(throttle.allows());
        }
        throttle.failed();
        assert!(!throttle.allows());
        for _ in 0..10 {
            throttle.failed();
        }
        for _ in 0..50 {
            throttle.succeeded();
        }
        assert!(!throttle.allows(), "half of the tokens are not enough");
        throttle.succeeded();
        assert!(throttle.allows());
    }
}
