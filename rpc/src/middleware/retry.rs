//! [`Retry`]: sends failed calls again where that is safe.

use std::{
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use crate::{
    backoff::Backoff,
    call::{Kept, Policy, Request, Response, Wait, send},
    code::Code,
    dispatch::{Dispatch, Layer, as_inner},
    status::{Result, Status},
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
/// A [pooled channel](crate::PooledChannel) already retries idempotent methods. This layer replaces these retries. Use it to change the
/// number of attempts, the back-off or the codes, or for channels without a pool.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    max_attempts: u32,
    backoff: Backoff,
    codes: u32,
    wait: Wait,
}

impl Retry {
    /// Creates a layer with up to four attempts. The delay before the second attempt is 50 to 100 ms and doubles up to 2 s.
    ///
    /// A call with a deadline waits for an unreachable server until that deadline. With
    /// `Retry::new().max_attempts(4)`, it fails with `UNAVAILABLE` after the fourth attempt instead.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            max_attempts: 4,
            backoff: Backoff {
                first: Duration::from_millis(100),
                longest: Duration::from_secs(2),
            },
            codes: bit(Code::Unavailable),
            wait: Wait::Yes,
        }
    }

    /// Sets the maximum number of attempts, including the first. Failed attempts to connect then
    /// count too, so calls do not wait for their server.
    #[must_use]
    pub const fn max_attempts(mut self, max: u32) -> Self {
        self.max_attempts = max;
        self.wait = Wait::No;
        self
    }

    /// Sets the delays between attempts.
    #[must_use]
    pub const fn backoff(mut self, backoff: Backoff) -> Self {
        self.backoff = backoff;
        self
    }

    /// Also retries calls that failed with this code, under the same conditions.
    #[must_use]
    pub const fn on(mut self, code: Code) -> Self {
        self.codes |= bit(code);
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
            retry: *self,
            kept_bytes: Arc::default(),
        }
    }
}

/// A dispatch that sends failed calls again. See [`Retry`].
#[derive(Clone, Debug)]
pub struct Retried<D> {
    inner: D,
    retry: Retry,
    kept_bytes: Arc<AtomicUsize>,
}

impl<D: Dispatch> Dispatch for Retried<D> {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        // A dual channel above has a better alternative than waiting.
        if request.deadline.is_some() && !request.is_retried {
            request.wait = request.wait.max(self.retry.wait);
        }
        let attempts = Attempts {
            layer: self,
            made: 0,
        };
        if request.body.as_one().is_none() {
            let check = request.executions.watch();
            return self.inner.dispatch(request).await.map_err(check);
        }
        request.is_retried = true;
        send(attempts, &self.kept_bytes, request).await
    }

    as_inner!();
}

struct Attempts<'a, D> {
    layer: &'a Retried<D>,
    made: u32,
}

impl<D: Dispatch> Policy for Attempts<'_, D> {
    async fn attempt(&mut self, kept: &mut Kept<'_>) -> Result<Response> {
        let mut request = kept.copy();
        if self.made > 0 {
            request.metadata.set_previous_attempts(self.made);
        }
        self.made += 1;
        let check = request.executions.watch();
        self.layer.inner.dispatch(request).await.map_err(check)
    }

    async fn failed(&mut self, status: &Status) -> Option<Duration> {
        let retry = &self.layer.retry;
        (self.made < retry.max_attempts && retry.codes & bit(status.code()) != 0)
            .then(|| retry.backoff.jittered(self.made))
    }
}

const fn bit(code: Code) -> u32 {
    1 << code as u32
}
