//! [`Observer`]: receives the messages and the end of a call. [`with_observer`] covers the future of the call and then its response stream.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use pin_project_lite::pin_project;

use crate::{
    call::{
        payload::{Body, Part},
        response::Response,
    },
    message::{Code, Result},
    platform::Instant,
};

/// Observes a call until its end.
pub(crate) trait Observer: Send + Unpin + 'static {
    /// Runs one poll of the call.
    fn step<T>(&self, step: impl FnOnce() -> T) -> T {
        step()
    }

    /// Receives the size of a response message, in bytes.
    fn message(&self, bytes: usize) {
        let _ = bytes;
    }

    /// Receives the status code of the call. This method is called exactly once, also if the call is dropped.
    fn end(&mut self, code: Code);
}

/// Runs `call` with an observer, which stays with the response stream until the stream ends.
#[inline]
pub(crate) fn with_observer<F: Observer, C>(
    observer: F,
    deadline: Option<Instant>,
    call: impl FnOnce() -> C,
) -> Observed<F, C> {
    let guard = Guard {
        observer: Some(observer),
        deadline,
    };
    // The guard also reports a panic of `call`.
    Observed {
        call: call(),
        guard,
    }
}

pin_project! {
    // An `async fn` would store the observer and the call twice.
    pub(crate) struct Observed<F: Observer, C> {
        guard: Guard<F>,
        #[pin]
        call: C,
    }
}

impl<F: Observer, C: Future<Output = Result<Response>>> Future for Observed<F, C> {
    type Output = Result<Response>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let (guard, call) = (this.guard, this.call);
        let mut result = ready!(guard.step(|| call.poll(cx)));
        match &mut result {
            Err(status) => guard.end(status.code()),
            Ok(response) if response.body.is_stream() => {
                response.body = observed(
                    mem::replace(&mut response.body, Body::empty()),
                    Guard {
                        observer: guard.observer.take(),
                        deadline: guard.deadline,
                    },
                );
            }
            Ok(response) => {
                if let Some(message) = response.body.as_one() {
                    guard.message(message.len());
                }
                guard.end(Code::Ok);
            }
        }
        Poll::Ready(result)
    }
}

/// Reports the end of the call to the observer when dropped, unless the end was already reported.
struct Guard<F: Observer> {
    /// `None` after the end was reported.
    observer: Option<F>,
    deadline: Option<Instant>,
}

impl<F: Observer> Guard<F> {
    fn step<T>(&self, step: impl FnOnce() -> T) -> T {
        match &self.observer {
            Some(observer) => observer.step(step),
            None => step(),
        }
    }

    fn message(&self, bytes: usize) {
        if let Some(observer) = &self.observer {
            observer.message(bytes);
        }
    }

    fn end(&mut self, code: Code) {
        if let Some(mut observer) = self.observer.take() {
            observer.end(code);
        }
    }
}

impl<F: Observer> Drop for Guard<F> {
    fn drop(&mut self) {
        if self.observer.is_some() {
            // A caller drops the call both when its deadline has passed and when it cancels the call. The clock distinguishes the two
            // cases.
            let late = self
                .deadline
                .is_some_and(|deadline| deadline <= Instant::now());
            self.end(if late {
                Code::DeadlineExceeded
            } else {
                Code::Cancelled
            });
        }
    }
}

/// Polls a stream within the steps of its observer. [`Body::observe`] would see only the results.
fn observed<F: Observer>(body: Body, guard: Guard<F>) -> Body {
    // In this order, the stream is dropped before its end is reported.
    let mut both = (body, guard);
    Body::from_fn(move |cx, amount| {
        let (body, guard) = &mut both;
        let part = ready!(guard.step(|| body.poll_part(cx, amount)));
        match &part {
            Ok(Part::Messages(batch)) => batch.lengths().for_each(|bytes| guard.message(bytes)),
            Ok(Part::End(_)) => guard.end(Code::Ok),
            Err(status) => guard.end(status.code()),
        }
        Poll::Ready(part)
    })
}
