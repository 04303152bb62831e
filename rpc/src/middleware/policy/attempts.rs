//! [`Rules`]: makes the attempts that a [`MethodPolicy`] allows, for `CallPolicy` and for `Retry`.

use std::{
    future::ready,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use futures_util::{
    StreamExt as _, TryFutureExt as _, future::OptionFuture, stream::FuturesUnordered,
};

use tokio::sync::Notify;

use super::{
    first_item::{first_item, respond_early},
    method::MethodPolicy,
};
use crate::{
    call::{Kept, Observer, Policy, Pushback, Request, Response, Throttle, Wait, observe, send},
    code::Code,
    dispatch::{Channel, Dispatch},
    platform::{Instant, after, sleep},
    status::{Result, Status},
};

/// Applies rules to all calls of a channel.
#[derive(Clone)]
pub(super) struct Repeated {
    pub(super) inner: Arc<Channel>,
    pub(super) rules: Arc<Rules>,
}

impl Dispatch for Repeated {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        // Clients of tonic and relays know only the path of a method, so any of their calls may return a stream.
        if self.rules.policy.max_attempts.is_none()
            || request
                .method
                .descriptor()
                .is_some_and(|it| !it.shape.server_streams())
        {
            return self.rules.call(&self.inner, request, None).await;
        }
        let (Self { inner, rules }, opened) = (self.clone(), Arc::default());
        respond_early(
            Arc::clone(&opened),
            Box::pin(async move { rules.call(&inner, request, Some(&opened)).await }),
        )
        .await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

/// A policy, with the state that its calls share.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(super) policy: MethodPolicy,
    pub(super) throttle: Option<Arc<Throttle>>,
    pub(super) kept_bytes: Arc<AtomicUsize>,
}

impl Rules {
    pub(crate) fn new(policy: MethodPolicy) -> Self {
        Self {
            policy,
            throttle: None,
            kept_bytes: Arc::default(),
        }
    }

    /// Makes a call. With `opened`, an attempt lasts until the [first item](first_item) of its response.
    pub(crate) async fn call(
        &self,
        inner: &impl Dispatch,
        mut request: Request,
        opened: Option<&Notify>,
    ) -> Result<Response> {
        let (may_wait, may_repeat) = if self.policy.is_cautious {
            // A dual channel above has a better alternative than waiting.
            (
                request.deadline.is_some() && !request.attempt.is_retried,
                request.body.as_one().is_some(),
            )
        } else {
            (true, !request.is_oneway())
        };
        let attempt = &mut request.attempt;
        if self.policy.waits && may_wait {
            attempt.wait = attempt.wait.max(Wait::Yes);
        }
        let response = match self.policy.max_attempts.filter(|_| may_repeat) {
            None => {
                let check = attempt.executions.watch();
                inner.dispatch(request).await.map_err(check)?
            }
            Some(max) => {
                attempt.is_retried = true;
                if !self.policy.is_cautious {
                    attempt.tried = Some(Arc::default());
                }
                let attempts = Attempts {
                    inner,
                    rules: self,
                    opened,
                    made: 0,
                    max,
                    delays: 0,
                    not_before: None,
                };
                send(attempts, &self.kept_bytes, request).await?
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

struct Attempts<'a, D> {
    inner: &'a D,
    rules: &'a Rules,
    opened: Option<&'a Notify>,
    made: u32,
    max: u32,
    /// Number of delays since the server last chose one.
    delays: i32,
    not_before: Option<Instant>,
}

impl<D: Dispatch> Policy for Attempts<'_, D> {
    fn is_repeatable(&self) -> bool {
        !self.rules.policy.is_cautious
    }

    async fn attempt(&mut self, kept: &mut Kept<'_>) -> Result<Response> {
        let check = kept.request.attempt.executions.watch();
        match self.rules.policy.hedging_delay {
            Some(_) => Box::pin(self.hedge(kept)).await,
            None => self.start(kept.copy()).await,
        }
        .map_err(check)
    }

    async fn failed(&mut self, status: &Status) -> Option<Duration> {
        let Rules {
            policy, throttle, ..
        } = self.rules;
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
                self.not_before = Some(after(Instant::now(), delay));
                (delay, 0)
            }
            None => (policy.delay(self.delays), self.delays.saturating_add(1)),
        };
        // The channel below leaves its own repetition of refused calls to this layer.
        let is_refused = status.code() == Code::Unavailable && !status.was_accepted();
        ((is_listed || is_refused) && self.may_repeat()).then(|| {
            self.not_before.map_or(delay, |it| {
                delay.max(it.saturating_duration_since(Instant::now()))
            })
        })
    }
}

impl<'a, D: Dispatch> Attempts<'a, D> {
    /// Makes an attempt, and the hedged attempts that overlap with it.
    async fn hedge(&mut self, kept: &mut Kept<'_>) -> Result<Response> {
        let policy = &self.rules.policy;
        let interval = policy.hedging_delay;
        let mut running = FuturesUnordered::from_iter([self.start(kept.copy())]);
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
                        running.push(self.start(request));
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
                Some(result) => return result,
            };
        }
    }

    fn may_repeat(&self) -> bool {
        self.made < self.max && self.rules.throttle.as_deref().is_none_or(Throttle::allows)
    }

    fn start(
        &mut self,
        mut request: Request,
    ) -> impl Future<Output = Result<Response>> + use<'a, D> {
        if self.made > 0 {
            request.set_previous_attempts(self.made);
        }
        self.made += 1;
        let opened = self.opened;
        self.inner
            .dispatch(request)
            .and_then(async move |response| match opened {
                Some(opened) => first_item(opened, response).await,
                None => Ok(response),
            })
    }
}

/// Minimum time between checks whether a stream of requests has ended.
const STREAM_INTERVAL: Duration = Duration::from_millis(10);
