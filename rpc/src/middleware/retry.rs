//! [`Retry`]: sends failed calls again where that is safe.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::layer::as_inner;
use crate::{
    backoff::Backoff,
    call::{Body, Recall, Request, Response, unless_recalled},
    code::Code,
    dispatch::{Dispatch, Layer},
    retry::{Pushback, is_in_time},
    status::{Result, Status},
};

/// Sends calls again that failed with `UNAVAILABLE`, where that is safe: the method is idempotent, or the server certainly did not begin to
/// process the call. Only calls with a single request message are sent again, only before they have a response, and only within their
/// deadline.
///
/// The delay between attempts is an exponential back-off with jitter, unless the server sets the delay with `grpc-retry-pushback-ms`.
///
/// A [pooled channel](crate::PooledChannel) already retries idempotent methods. This layer replaces these retries. Use it to change the
/// number of attempts, the back-off or the codes, or for channels without a pool.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    max_attempts: u32,
    backoff: Backoff,
    codes: u32,
}

impl Retry {
    /// Creates a layer with up to four attempts. The delay before the second attempt is 50 to 100 ms and doubles up to 2 s.
    #[must_use]
    pub const fn new() -> Self {
        Self {
            max_attempts: 4,
            backoff: Backoff {
                first: Duration::from_millis(100),
                longest: Duration::from_secs(2),
            },
            codes: bit(Code::Unavailable),
        }
    }

    /// Sets the maximum number of attempts, including the first.
    #[must_use]
    pub const fn max_attempts(mut self, max: u32) -> Self {
        self.max_attempts = max;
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

    /// Returns the delay before the next attempt, or `None` if the call must not be sent again.
    fn next_delay(
        &self,
        attempt: u32,
        idempotent: bool,
        deadline: Option<Instant>,
        status: &Status,
    ) -> Option<Duration> {
        let is_safe = idempotent || !status.was_accepted();
        let again = is_safe
            && attempt < self.max_attempts
            && self.codes & bit(status.code()) != 0
            // A wrong codec can be corrected only by the client that encoded the call.
            && !status.is_wrong_codec();
        let delay = match Pushback::of(status) {
            None => self.backoff.jittered(attempt),
            Some(Pushback::After(delay)) => delay,
            Some(Pushback::Never) => return None,
        };
        (again && is_in_time(deadline, delay)).then_some(delay)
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
            recall: Arc::default(),
        }
    }
}

/// A dispatch that sends failed calls again. See [`Retry`].
#[derive(Clone, Debug)]
pub struct Retried<D> {
    inner: D,
    retry: Retry,
    /// Tells a pool below this layer that calls are retried here. It is never used to withdraw a call.
    recall: Arc<Recall>,
}

impl<D: Dispatch> Dispatch for Retried<D> {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        if request.body.as_one().is_some() {
            request
                .recall
                .get_or_insert_with(|| Arc::clone(&self.recall));
        }
        let Some(template) = RequestTemplate::of(&request) else {
            let check = request.executions.watch();
            return self.inner.dispatch(request).await.map_err(check);
        };
        let idempotent = request
            .method
            .descriptor()
            .is_some_and(|method| method.idempotent);
        let deadline = request.deadline;
        let mut was_accepted = false;
        for attempt in 1.. {
            let check = request.executions.watch();
            let status = match self.inner.dispatch(request).await {
                Ok(response) => return Ok(response),
                // A refusal says nothing about the earlier attempts.
                Err(status) if was_accepted => status.with_accepted(),
                Err(status) => check(status),
            };
            was_accepted = status.was_accepted();
            let Some(delay) = self
                .retry
                .next_delay(attempt, idempotent, deadline, &status)
            else {
                return Err(status);
            };
            request = template.request(attempt);
            let path = request.method.path();
            tracing::debug!(path, %status, attempt, ?delay, "the call is sent again");
            let wait = async {
                sleep(delay).await;
                Ok(())
            };
            match unless_recalled(request.recall.as_ref(), wait).await {
                // The withdrawal status says that no handler saw the call. This is wrong if an earlier attempt was accepted, so the status
                // of that attempt is returned.
                Err(_) if status.was_accepted() => return Err(status),
                waited => waited?,
            }
        }
        unreachable!("the attempts are counted up to a maximum")
    }

    as_inner!();
}

/// Template for further attempts: the request without its body, and its single message.
struct RequestTemplate {
    request: Request,
    message: bytes::Bytes,
}

impl RequestTemplate {
    fn of(request: &Request) -> Option<Self> {
        let message = request.body.as_one()?.clone();
        Some(Self {
            request: request.with_body(Body::empty()),
            message,
        })
    }

    fn request(&self, attempts_before: u32) -> Request {
        let mut request = self.request.with_body(Body::one(self.message.clone()));
        request.metadata.set_previous_attempts(attempts_before);
        request
    }
}

const fn bit(code: Code) -> u32 {
    1 << code as u32
}
