//! [`Expiry`]: ends a call early, at its deadline or when the call on whose behalf it was made has ended.

use std::{
    fmt,
    pin::Pin,
    task::{Context as TaskContext, Poll},
    time::Duration,
};

use crate::{
    call::{context::Context, payload::Body, request::Method},
    message::{Result, Status},
    platform::{Instant, Sleep, sleep_until},
};

/// Condition that ends a call early: its deadline, or the end of the call on whose behalf it was made.
///
/// The value is a single pointer, and null for the many calls that nothing ends early. A timer is registered only after the call was polled
/// once without completing, so that most calls in memory never need a timer.
pub(crate) struct Expiry(Option<Box<Ends>>);

/// Events that can end a call early.
struct Ends {
    method: Method,
    side: Side,
    deadline: Option<Instant>,
    /// Time between the start of the call and its deadline, for the error message.
    budget: Duration,
    parent: Option<Context>,
    sleep: Option<Pin<Box<Sleep>>>,
    parent_ended: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

/// The part of the framework that enforces the deadline, for the error message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// The client.
    Client,
    /// The server, while the handler runs.
    Server,
    /// The server, while the handler runs. The caller sent no deadline, so that the deadline of the method applies.
    Method,
    /// A queue in front of the handler.
    Queue,
    /// The client, while it waits for a connection.
    Connect,
}

impl Side {
    /// Returns the side for a handler whose deadline is that of its method, or that of the caller.
    #[inline]
    pub(crate) const fn of_handler(has_own_deadline: bool) -> Self {
        if has_own_deadline {
            Self::Method
        } else {
            Self::Server
        }
    }
}

impl Expiry {
    /// Creates the condition for a call that starts now.
    ///
    /// # Errors
    /// Returns `DEADLINE_EXCEEDED` or `CANCELLED` if the call has already expired. The status is marked as not accepted, because the call
    /// was not sent.
    #[inline]
    pub(crate) fn new(
        method: Method,
        side: Side,
        deadline: Option<Instant>,
        parent: Option<Context>,
    ) -> Result<Self> {
        if deadline.is_none() && parent.is_none() {
            return Ok(Self(None));
        }
        Ok(Self(Some(Ends::new(method, side, deadline, parent)?)))
    }

    /// Creates the condition that ends the handler of `request` early.
    ///
    /// # Errors
    /// Returns `DEADLINE_EXCEEDED` if the deadline has already passed.
    #[cfg(feature = "grpc-connect")]
    pub(crate) fn of_handler(request: &crate::call::request::Request) -> Result<Self> {
        let side = Side::of_handler(request.attempt.has_own_deadline);
        Self::new(request.method.clone(), side, request.deadline, None)
    }

    /// Returns whether nothing can end the call early.
    pub(crate) const fn is_never(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the status if the call has expired. Intended for loops that never wait, and for which no timer fires therefore.
    pub(crate) fn check(&self) -> Option<Status> {
        self.0.as_ref()?.check()
    }

    /// Completes when the call has to end, with its status.
    #[inline]
    pub(crate) fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<Status> {
        match &mut self.0 {
            None => Poll::Pending,
            Some(ends) => ends.poll(cx),
        }
    }

    /// Returns a body that ends when the call expires.
    pub(crate) fn limit(mut self, mut body: Body) -> Body {
        if !body.is_stream() || self.is_never() {
            return body;
        }
        Body::from_fn(move |cx, amount| match self.check() {
            Some(status) => Poll::Ready(Err(status)),
            None => match body.poll_part(cx, amount) {
                Poll::Pending => self.poll(cx).map(Err),
                ready @ Poll::Ready(_) => ready,
            },
        })
    }

    /// Runs `future` until it completes or the call expires.
    ///
    /// # Errors
    /// Returns the errors of `future`, or `DEADLINE_EXCEEDED` or `CANCELLED` if the call expires first.
    pub(crate) fn run<T>(
        &mut self,
        mut future: Pin<&mut impl Future<Output = Result<T>>>,
    ) -> impl Future<Output = Result<T>> {
        std::future::poll_fn(move |cx| match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(output),
            Poll::Pending => self.poll(cx).map(Err),
        })
    }
}

impl Ends {
    fn new(
        method: Method,
        side: Side,
        deadline: Option<Instant>,
        parent: Option<Context>,
    ) -> Result<Box<Self>> {
        let mut this = Box::new(Self {
            method,
            side,
            deadline,
            budget: Duration::ZERO,
            parent,
            sleep: None,
            parent_ended: None,
        });
        if let Some(deadline) = deadline {
            this.budget = deadline.saturating_duration_since(Instant::now());
            if this.budget.is_zero() {
                return Err(this.expired().with_not_accepted());
            }
        }
        match this.parent_status() {
            Some(status) => Err(status.with_not_accepted()),
            None => Ok(this),
        }
    }

    fn check(&self) -> Option<Status> {
        match self.deadline {
            Some(deadline) if deadline <= Instant::now() => Some(self.expired()),
            _ => self.parent_status(),
        }
    }

    fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<Status> {
        if let Some(deadline) = self.deadline {
            let sleep = self
                .sleep
                .get_or_insert_with(|| Box::pin(sleep_until(deadline)));
            if sleep.as_mut().poll(cx).is_ready() {
                return Poll::Ready(self.expired());
            }
        }
        if let Some(parent) = &self.parent {
            let ended = self.parent_ended.get_or_insert_with(|| {
                let parent = parent.clone();
                Box::pin(async move { parent.cancelled().await })
            });
            if ended.as_mut().poll(cx).is_ready() {
                return Poll::Ready(self.orphaned());
            }
        }
        Poll::Pending
    }

    fn parent_status(&self) -> Option<Status> {
        match &self.parent {
            Some(parent) if parent.is_cancelled() => Some(self.orphaned()),
            _ => None,
        }
    }

    fn expired(&self) -> Status {
        let Self { method, budget, .. } = self;
        let (path, within) = (method.path(), rounded(*budget));
        let own = method.descriptor().and_then(|method| method.deadline);
        Status::deadline_exceeded(match self.side {
            // Takes precedence over the next case, because the caller never saw this deadline.
            Side::Method => format!(
                "{path}: the handler was stopped at the deadline of the method, {:?} (#[rpc(deadline)]), since the caller sent none",
                own.unwrap_or(within)
            ),
            _ if budget.is_zero() => {
                format!("{path}: the deadline had passed before the call began")
            }
            Side::Client => format!("{path}: not finished within its deadline of {within:?}"),
            Side::Server => {
                format!("{path}: the handler was stopped at the deadline, after {within:?}")
            }
            Side::Connect => {
                format!("{path}: not connected within its deadline of {within:?}")
            }
            Side::Queue => {
                format!("{path}: still queued at its deadline, after {within:?}")
            }
        })
    }

    fn orphaned(&self) -> Status {
        Status::cancelled(format!(
            "{}: the call on whose behalf it was made has ended",
            self.method.path()
        ))
    }
}

impl fmt::Debug for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(ends) = &self.0 else {
            return f.write_str("Expiry(never)");
        };
        f.debug_struct("Expiry")
            .field("method", &ends.method)
            .field("side", &ends.side)
            .field("deadline", &ends.deadline)
            .finish_non_exhaustive()
    }
}

/// Rounds a duration for a message. The time left until a deadline is always slightly shorter than the time that the caller set.
fn rounded(budget: Duration) -> Duration {
    let unit_ns = if budget < Duration::from_millis(10) {
        1_000
    } else {
        1_000_000
    };
    let ns = budget.as_nanos() + unit_ns / 2;
    u64::try_from(ns - ns % unit_ns).map_or(budget, Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::message::Code;

    fn until(deadline: Option<Instant>, parent: Option<Context>) -> Result<Expiry> {
        let method = Method::Path("/test.Service/Method".into());
        Expiry::new(method, Side::Client, deadline, parent)
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_ends_a_waiting_call() {
        let second = Duration::from_secs(1);
        let mut expiry = until(Some(Instant::now() + second), None).unwrap();
        let status = expiry
            .run(pin!(std::future::pending::<Result<()>>()))
            .await
            .unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert!(status.message().contains("1s"), "{status}");
        assert!(expiry.check().is_some());
    }

    #[test]
    fn durations_are_rounded_for_messages() {
        for (ns, said) in [
            (249_998_812, "250ms"),
            (1_999_999_437, "2s"),
            (1_500_000_000, "1.5s"),
            (4_999_712, "5ms"),
            (1_499, "1µs"),
        ] {
            assert_eq!(format!("{:?}", rounded(Duration::from_nanos(ns))), said);
        }
        assert_eq!(rounded(Duration::MAX), Duration::MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn a_future_that_is_ready_registers_no_timer() {
        let mut expiry = until(Some(Instant::now() + Duration::from_secs(1)), None).unwrap();
        assert_eq!(expiry.run(pin!(async { Ok(1) })).await.unwrap(), 1);
        assert!(expiry.0.unwrap().sleep.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn an_expired_call_fails_before_it_is_sent() {
        let status = until(Some(Instant::now()), None).unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded);
        assert!(!status.was_accepted());
        let parent = Context::background();
        parent.end();
        let status = until(None, Some(parent)).unwrap_err();
        assert_eq!(status.code(), Code::Cancelled);
        assert!(!status.was_accepted());
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_the_parent_ends_the_call() {
        let parent = Context::background();
        let mut expiry = until(None, Some(parent.clone())).unwrap();
        let ender = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            parent.end();
        };
        let forever = pin!(std::future::pending::<Result<()>>());
        let (status, ()) = tokio::join!(expiry.run(forever), ender);
        assert_eq!(status.unwrap_err().code(), Code::Cancelled);
    }
}
