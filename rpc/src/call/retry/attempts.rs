//! [`Retrying`]: makes the attempts that a [`RetryRule`] allows, for `CallPolicy` and for `Retry`.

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
    first_item::first_item,
    replayable::Replayable,
    resend::{Policy, send},
    rule::{Codes, Repeats, RetryRule},
    throttle::{Pushback, Throttle},
};
use crate::{
    call::{
        Request, Response,
        dispatch::Dispatch,
        in_flight::{Observer, with_observer},
        state::Retrier,
    },
    message::{Code, Result, Status},
    platform::{Instant, after, sleep},
};

/// A rule, with the state that its calls share.
#[derive(Clone, Debug)]
pub(crate) struct Retrying {
    pub(crate) rule: RetryRule,
    pub(crate) throttle: Option<Arc<Throttle>>,
    pub(crate) kept_bytes: Arc<AtomicUsize>,
}

impl Retrying {
    /// Makes a call. Unless `applies`, the layers below decide about its retries. With `opened`, an attempt lasts until the
    /// [first item](first_item) of its response.
    pub(crate) async fn call(
        &self,
        inner: &impl Dispatch,
        mut request: Request,
        applies: bool,
        opened: Option<&Notify>,
    ) -> Result<Response> {
        let attempt = &mut request.attempt;
        let response = if applies && attempt.retrier.tried().is_none() {
            attempt.retrier = Retrier::Rule(Arc::default());
            let attempts = Attempts {
                inner,
                retrying: self,
                opened,
                made: 0,
                is_forbidden: false,
                delays: 0,
                not_before: None,
            };
            send(attempts, &self.kept_bytes, request).await?
        } else {
            let check = attempt.executions.watch();
            inner.dispatch(request).await.map_err(check)?
        };
        let Some(throttle) = &self.throttle else {
            return Ok(response);
        };
        with_observer(Outcome(Arc::clone(throttle), self.rule.codes), None, || {
            ready(Ok(response))
        })
        .await
    }
}

/// Counts a call whose response has begun, at its end.
struct Outcome(Arc<Throttle>, Codes);

impl Observer for Outcome {
    fn end(&mut self, code: Code) {
        if code == Code::Ok {
            self.0.succeeded();
        } else if self.1.contains(code) {
            self.0.failed();
        }
    }
}

struct Attempts<'a, D> {
    inner: &'a D,
    retrying: &'a Retrying,
    opened: Option<&'a Notify>,
    made: u32,
    /// Whether the server has forbidden further attempts.
    is_forbidden: bool,
    /// Number of delays since the server last chose one.
    delays: u32,
    not_before: Option<Instant>,
}

impl<D: Dispatch> Policy for Attempts<'_, D> {
    fn repeats(&self) -> Option<Repeats> {
        Some(self.retrying.rule.repeats)
    }

    async fn attempt(&mut self, kept: &mut Replayable<'_>) -> Result<Response> {
        let check = kept.request.attempt.executions.watch();
        match self.retrying.rule.hedging_delay {
            Some(_) => Box::pin(self.hedge(kept)).await,
            None => self.start(kept.copy()).await,
        }
        .map_err(check)
    }

    async fn failed(&mut self, status: &Status) -> Option<Duration> {
        let Retrying { rule, throttle, .. } = self.retrying;
        let (is_listed, pushback) = (rule.codes.contains(status.code()), Pushback::of(status));
        if (is_listed || pushback == Some(Pushback::Never))
            && !status.is_wrong_codec()
            && let Some(throttle) = throttle
        {
            throttle.failed();
        }
        let delay;
        (delay, self.delays) = match pushback {
            Some(Pushback::Never) => {
                self.is_forbidden = true;
                return None;
            }
            Some(Pushback::After(delay)) => {
                self.not_before = Some(after(Instant::now(), delay));
                (delay, 0)
            }
            None => {
                let failures = self.delays.saturating_add(1);
                (rule.delay(failures), failures)
            }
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
    async fn hedge(&mut self, kept: &mut Replayable<'_>) -> Result<Response> {
        let rule = &self.retrying.rule;
        let interval = rule.hedging_delay;
        let mut running = FuturesUnordered::from_iter([self.start(kept.copy())]);
        let mut delay = interval;
        loop {
            let due = OptionFuture::from(
                delay
                    .filter(|_| !self.is_forbidden && rule.allows(self.made, None))
                    .map(sleep),
            );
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
                        && (rule.codes.contains(status.code()) || !status.was_accepted()) =>
                {
                    self.failed(&status).await.or(interval)
                }
                Some(result) => return result,
            };
        }
    }

    fn may_repeat(&self) -> bool {
        let Retrying { rule, throttle, .. } = self.retrying;
        !self.is_forbidden && rule.allows(self.made, throttle.as_deref())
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
