//! Timers on `setTimeout` that, like those of tokio, never complete early.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::FutureExt as _;
pub(crate) use n0_future::time::Instant;
use n0_future::time::{self, Elapsed};
use pin_project_lite::pin_project;

/// Completes when the clock has reached a deadline.
#[derive(Debug)]
pub(crate) struct Sleep {
    deadline: Instant,
    timer: Option<time::Sleep>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(timer) = &mut self.timer {
                ready!(timer.poll_unpin(cx));
            }
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Poll::Ready(());
            }
            // The timer rounds down to whole milliseconds.
            self.timer = Some(time::sleep(left.min(MAX_TIMER) + Duration::from_millis(1)));
        }
    }
}

pin_project! {
    /// Completes with the output of a future, or with an error at a deadline.
    pub(crate) struct Timeout<F> {
        #[pin]
        future: F,
        sleep: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        match this.future.poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => this.sleep.poll_unpin(cx).map(|()| Err(Elapsed)),
        }
    }
}

pub(crate) fn sleep(duration: Duration) -> Sleep {
    sleep_until(after(duration))
}

pub(crate) const fn sleep_until(deadline: Instant) -> Sleep {
    Sleep {
        deadline,
        timer: None,
    }
}

pub(crate) fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    timeout_at(after(duration), future)
}

pub(crate) const fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    Timeout {
        future,
        sleep: sleep_until(deadline),
    }
}

fn after(duration: Duration) -> Instant {
    Instant::now() + duration.min(FOREVER)
}

/// Longest delay of one timer. `setTimeout` fires at once if its delay exceeds 24.8 days.
const MAX_TIMER: Duration = Duration::from_hours(24);

/// Replaces longer durations, which could overflow the clock.
const FOREVER: Duration = Duration::from_hours(24 * 365 * 30);
