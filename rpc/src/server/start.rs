//! Runs one call in the `Dispatch` of a server. A panic ends the call and nothing else.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    ptr,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use tokio::time::Instant;

use crate::{
    call::{Request, Response},
    dispatch::{BoxFuture, Direct, Dispatch},
    method::MethodDescriptor,
    status::{Result, Status},
    wire,
};

/// Future of one call in the `Dispatch`. `None` after the call has ended or panicked.
pub(crate) struct HandlerFuture(Option<BoxFuture<'static, Result<Response>>>);

impl HandlerFuture {
    /// Passes the request to the `Dispatch`, which may panic before it returns a future.
    pub(crate) fn new<D: Dispatch>(dispatch: &Arc<D>, request: Request) -> Self {
        Self(catch_unwind(AssertUnwindSafe(|| dispatch.dispatch_owned(request))).ok())
    }

    /// Polls the call for the first time. Many handlers never wait. A handler that waits becomes a task, which polls it again immediately and
    /// registers its own waker. A wake-up before that poll can therefore be ignored.
    pub(crate) fn start(mut self) -> Started {
        match Pin::new(&mut self).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Started::Done(result),
            Poll::Pending => Started::Waits(self),
        }
    }

    /// Drops the future of the call. Its destructors may panic as well.
    fn end(&mut self) {
        let call = self.0.take();
        let _ = catch_unwind(AssertUnwindSafe(|| drop(call)));
    }
}

impl Future for HandlerFuture {
    type Output = Result<Response>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = self
            .0
            .as_mut()
            .and_then(|call| catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(cx))).ok());
        let response = match polled {
            Some(polled) => {
                let result = ready!(polled);
                self.end();
                result?
            }
            None => {
                self.end();
                return Poll::Ready(Err(panicked()));
            }
        };
        check_response(&response)?;
        Poll::Ready(Ok(response))
    }
}

/// A call after its first poll.
pub(crate) enum Started {
    Done(Result<Response>),
    Waits(HandlerFuture),
}

/// Shortcuts to the handlers of the methods that a lane or a gRPC connection has called last.
#[derive(Default)]
pub(crate) struct Shortcuts([Option<Shortcut>; SHORTCUTS]);

type Shortcut = (&'static MethodDescriptor, Pin<Box<dyn Direct>>);

impl Shortcuts {
    /// Starts a call like [`HandlerFuture::start`], and returns it with its deadline. Returns `None` if the call needs a [`Request`].
    #[inline]
    pub(crate) fn start(
        &mut self,
        dispatch: &impl Dispatch,
        method: &'static MethodDescriptor,
        begin: impl FnOnce(Pin<&mut dyn Direct>) -> Option<Instant>,
    ) -> Option<(Started, Option<Instant>)> {
        let slot = &mut self.0[method.index % SHORTCUTS];
        let mut direct = match slot.take_if(|(last, _)| ptr::eq(*last, method)) {
            Some((_, direct)) => direct,
            None => dispatch.direct(method)?,
        };
        let mut deadline = None;
        let poll = || {
            deadline = begin(direct.as_mut());
            direct
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
        };
        let started = match catch_unwind(AssertUnwindSafe(poll))
            .unwrap_or_else(|_| Poll::Ready(Err(panicked())))
        {
            Poll::Ready(Ok(response)) => {
                *slot = Some((method, direct));
                Started::Done(check_response(&response).map(|()| response))
            }
            Poll::Ready(Err(status)) => {
                HandlerFuture(Some(direct)).end();
                Started::Done(Err(status))
            }
            Poll::Pending => Started::Waits(HandlerFuture(Some(direct))),
        };
        Some((started, deadline))
    }
}

/// Returns the status of a call whose trailing metadata exceeds the limits.
pub(crate) fn too_many_trailers() -> Status {
    Status::internal("the handler set more trailing metadata than a response can carry")
}

/// Returns the status of a call that a panic outside of its handler has ended.
pub(crate) fn panicked() -> Status {
    Status::unknown("the server panicked while it handled the call")
}

/// Checks the initial metadata of a response before any part of it is sent. The transport checks the messages.
#[inline]
pub(crate) fn check_response(response: &Response) -> Result<()> {
    if !wire::metadata_fits(&response.metadata) {
        return Err(Status::internal(
            "the handler set more initial metadata than a response can carry",
        ));
    }
    Ok(())
}

/// Number of shortcuts of a lane or a connection. Methods whose indexes differ by a multiple of it replace each other.
const SHORTCUTS: usize = 8;
