//! [`Repeated`]: makes the attempts that a [`MethodPolicy`] allows.

use std::{
    future::ready,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use futures_util::{StreamExt as _, future::OptionFuture, stream::FuturesUnordered};

use super::method::MethodPolicy;
use crate::{
    call::{
        Kept, Observer, Policy, Pushback, Request, Response, Throttle, Tried, Wait, observe, send,
    },
    code::Code,
    dispatch::{Channel, Dispatch, as_inner},
    platform::{Instant, after, sleep},
    status::{Result, Status},
};

pub(super) struct Repeated {
    pub(super) inner: Arc<Channel>,
    pub(super) policy: MethodPolicy,
    pub(super) throttle: Option<Arc<Throttle>>,
    pub(super) kept_bytes: Arc<AtomicUsize>,
}

impl Dispatch for Repeated {
    async fn dispatch(&self, mut request: Request) -> Result<Response> {
        if self.policy.waits {
            request.wait = request.wait.max(Wait::Yes);
        }
        let response = match self.policy.max_attempts.filter(|_| !request.is_oneway()) {
            None => self.inner.dispatch(request).await?,
            Some(max) => {
                request.is_retried = true;
                request.set_extension(Tried::default());
                send(
                    Attempts {
                        layer: self,
                        made: 0,
                        max,
                        delays: 0,
                        not_before: Instant::now(),
                    },
                    &self.kept_bytes,
                    request,
                )
                .await?
            }
        };
        let Some(throttle) = &self.throttle else {
            return Ok(response);
        };
        observe(
            Outcome(Arc::clone(throttle), self.policy.codes.clone()),
            None,
            || ready(Ok(response)),
        )
        .await
    }

    as_inner!();
}

/// Counts a call whose response has begun, at its end.
struct Outcome(Arc<Throttle>, Vec<Code>);

impl Observer for Outcome {
    fn end(&mut self, code: Code) {
        if code == Code::Ok {
            self.0.succeeded();
        } else if self.1.contains(&code) {
            self.0.failed();
        }
    }
}

struct Attempts<'a> {
    layer: &'a Repeated,
    made: u32,
    max: u32,
    /// Number of delays since the server last chose one.
    delays: i32,
    not_before: Instant,
}

impl Policy for Attempts<'_> {
    const IS_REPEATABLE: bool = true;

    /// Makes an attempt, and the hedged attempts that overlap with it.
    async fn attempt(&mut self, kept: &mut Kept<'_>) -> Result<Response> {
        let Repeated { inner, policy, .. } = self.layer;
        let check = kept.request.executions.watch();
        let interval = policy.hedging_delay;
        let mut running = FuturesUnordered::from_iter([inner.dispatch(self.numbered(kept.copy()))]);
        let mut delay = interval;
        loop {
            let due = OptionFuture::from(delay.filter(|_| self.made < self.max).map(sleep));
            let ended = tokio::select! {
                biased;
                ended = running.next() => ended,
                Some(()) = due => None,
            };
            delay = match ended {
                None if self.may_repeat() => match kept.another() {
                    Some(request) => {
                        running.push(inner.dispatch(self.numbered(request)));
                        interval
                    }
                    None => interval.max(Some(STREAM_INTERVAL)),
                },
                None => None,
                // A member that refuses the call says nothing about the attempts that still run.
                Some(Err(status))
                    if !running.is_empty()
                        && (policy.codes.contains(&status.code()) || !status.was_accepted()) =>
                {
                    self.failed(&status).await.or(interval)
                }
                Some(result) => return result.map_err(check),
            };
        }
    }

    async fn failed(&mut self, status: &Status) -> Option<Duration> {
        let Repeated {
            policy, throttle, ..
        } = self.layer;
        let (is_listed, pushback) = (policy.codes.contains(&status.code()), Pushback::of(status));
        if (is_listed || pushback == Some(Pushback::Never)) && !status.is_wrong_codec() {
            throttle.iter().for_each(|it| it.failed());
        }
        let delay;
        (delay, self.delays) = match pushback {
            Some(Pushback::Never) => {
                self.max = self.made;
                return None;
            }
            Some(Pushback::After(delay)) => {
                self.not_before = after(Instant::now(), delay);
                (delay, 0)
            }
            None => (policy.delay(self.delays), self.delays.saturating_add(1)),
        };
        // The channel below leaves its own repetition of refused calls to this layer.
        let is_refused = status.code() == Code::Unavailable && !status.was_accepted();
        ((is_listed || is_refused) && self.may_repeat())
            .then(|| delay.max(self.not_before.saturating_duration_since(Instant::now())))
    }
}

impl Attempts<'_> {
    fn may_repeat(&self) -> bool {
        self.made < self.max && self.layer.throttle.as_deref().is_none_or(Throttle::allows)
    }

    fn numbered(&mut self, mut request: Request) -> Request {
        if self.made > 0 {
            request.metadata.set_previous_attempts(self.made);
        }
        self.made += 1;
        request
    }
}

/// Minimum time between checks whether a stream of requests has ended.
const STREAM_INTERVAL: Duration = Duration::from_millis(10);
