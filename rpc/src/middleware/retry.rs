//! [`Retry`]: sends failed calls again where that is safe.

use std::sync::Arc;

use crate::{
    call::{
        Dispatch, Layer, Request, Response, Retrier, Wait,
        retry::{RetryRule, Retrying},
    },
    message::{Code, Result},
    platform::Backoff,
};

/// Sends calls again that failed with `UNAVAILABLE`, where that is safe: the method is idempotent, or the server certainly did not begin to
/// process the call. Only calls with a single request message are sent again, only before they have a response, and only within their
/// deadline.
///
/// The delay between attempts is an exponential back-off with jitter, unless the server sets the delay with `grpc-retry-pushback-ms`.
///
/// Calls with a deadline also [wait for their server](crate::CallOptions::wait_for_server), in all
/// shapes, unless [`max_attempts`](Self::max_attempts) is set.
///
/// A [pooled channel](crate::PooledChannel) already retries idempotent methods. This layer replaces these retries, except
/// for calls with a stream of requests. Use it to change the number of attempts, the back-off or the codes, or for channels
/// without a pool. [`CallPolicy`](super::CallPolicy) can also repeat other methods. If a call passes several of these layers, only the first
/// one repeats it.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    rule: RetryRule,
    waits: bool,
}

impl Retry {
    /// Creates a layer with up to four attempts. The delay before the second attempt is 50 to 100 ms and doubles up to 2 s.
    ///
    /// A call with a deadline waits for an unreachable server until that deadline. With
    /// `Retry::new().max_attempts(4)`, it fails with `UNAVAILABLE` after the fourth attempt instead.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            rule: RetryRule::DEFAULT,
            waits: true,
        }
    }

    /// Sets the maximum number of attempts, including the first. Failed attempts to connect then count too, so calls do not wait for
    /// their server. The default is 4.
    #[must_use]
    pub const fn max_attempts(mut self, max: u32) -> Self {
        self.rule.max_attempts = max;
        self.waits = false;
        self
    }

    /// Sets the delays between attempts. The default is 100 ms, doubling up to 2 seconds.
    #[must_use]
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.rule.backoff = backoff;
        self
    }

    /// Also retries calls that failed with this code, under the same conditions.
    #[must_use]
    pub const fn on(mut self, code: Code) -> Self {
        self.rule.codes = self.rule.codes.with(code);
        self
    }
}

impl Default for Retry {
    fn default() -> Self {
        Self::new()
    }
}

impl Layer for Retry {
    type Dispatch<D: Dispatch> = Retried<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Retried<D> {
        Retried {
            inner,
            waits: self.waits,
            retrying: Retrying {
                rule: self.rule,
                throttle: None,
                kept_bytes: Arc::default(),
            },
        }
    }
}

/// A dispatch that sends failed calls again. See [`Retry`].
#[derive(Clone, Debug)]
pub struct Retried<D> {
    inner: D,
    waits: bool,
    retrying: Retrying,
}

impl<D: Dispatch> Dispatch for Retried<D> {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        let attempt = &mut request.attempt;
        // A layer above may have a better alternative than waiting.
        if self.waits && request.deadline.is_some() && matches!(attempt.retrier, Retrier::Pool) {
            attempt.wait = attempt.wait.max(Wait::Yes);
        }
        let applies = request.body.as_one().is_some();
        self.retrying.call(&self.inner, request, applies, None)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
