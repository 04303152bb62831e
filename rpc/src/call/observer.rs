//! [`Observer`]: receives the messages and the end of a call. [`observe`] covers the future of the call and then its response stream.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use pin_project_lite::pin_project;

use super::{
    payload::{Batch, Body, BodyStream},
    response::Response,
};
use crate::{code::Code, metadata::Metadata, platform::Instant, status::Result};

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
pub(crate) fn observe<F: Observer, C>(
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
                response.body = Body::stream(ObservedBody {
                    body: mem::replace(&mut response.body, Body::empty()),
                    guard: Guard {
                        observer: guard.observer.take(),
                        deadline: guard.deadline,
                    },
                });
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

/// Wraps a stream so that `counted` receives the size of each message.
pub(crate) fn counted(body: Body, counted: impl Fn(usize) + Send + Unpin + 'static) -> Body {
    Body::stream(Counted { body, counted })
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

struct ObservedBody<F: Observer> {
    // Declared before the guard, so that the stream is dropped before its end is reported.
    body: Body,
    guard: Guard<F>,
}

impl<F: Observer> BodyStream for ObservedBody<F> {
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        self.get_mut().poll(
            |body| body.poll_next(cx),
            |message, guard| guard.message(message.len()),
        )
    }

    fn poll_batch(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        self.get_mut().poll(
            |body| body.poll_batch(cx),
            |batch, guard| batch.lengths().for_each(|bytes| guard.message(bytes)),
        )
    }

    fn trailers(mut self: Pin<&mut Self>) -> Metadata {
        self.body.take_trailers()
    }
}

impl<F: Observer> ObservedBody<F> {
    fn poll<T>(
        &mut self,
        poll: impl FnOnce(&mut Body) -> Poll<Option<Result<T>>>,
        count: impl FnOnce(&T, &Guard<F>),
    ) -> Poll<Option<Result<T>>> {
        let Self { body, guard } = self;
        let polled = guard.step(|| poll(body));
        match &polled {
            Poll::Pending => {}
            Poll::Ready(Some(Ok(messages))) => count(messages, guard),
            Poll::Ready(Some(Err(status))) => guard.end(status.code()),
            Poll::Ready(None) => guard.end(Code::Ok),
        }
        polled
    }
}

struct Counted<F> {
    body: Body,
    counted: F,
}

impl<F: Fn(usize) + Send + Unpin> BodyStream for Counted<F> {
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        let Self { body, counted } = self.get_mut();
        let polled = body.poll_next(cx);
        if let Poll::Ready(Some(Ok(message))) = &polled {
            counted(message.len());
        }
        polled
    }

    fn poll_batch(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        let Self { body, counted } = self.get_mut();
        let polled = body.poll_batch(cx);
        if let Poll::Ready(Some(Ok(batch))) = &polled {
            batch.lengths().for_each(counted);
        }
        polled
    }

    fn trailers(mut self: Pin<&mut Self>) -> Metadata {
        self.body.take_trailers()
    }
}
