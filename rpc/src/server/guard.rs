//! Isolation of handlers: [`Guarded`] enforces the deadline of a call and catches the panics of its handler.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use pin_project_lite::pin_project;

use crate::{
    call::{Expiry, Response, catch, contain},
    message::{MethodDescriptor, Result, Status},
};

/// Runs a handler until its deadline, and catches panics at each poll. A handler whose deadline has already passed is not started.
///
/// # Errors
/// Returns the error of the handler, `DEADLINE_EXCEEDED`, or `UNKNOWN` after a panic. If `handler` is an error, returns that error.
pub(super) fn guarded<F>(handler: Result<(&'static MethodDescriptor, Expiry, F)>) -> Guarded<F> {
    match handler {
        Ok((method, expiry, handler)) => Guarded::Runs {
            method,
            expiry,
            handler: Some(handler),
        },
        Err(status) => Guarded::Refused {
            status: Some(status),
        },
    }
}

pin_project! {
    // Written by hand because an `async` block would store the handler's future twice: as a captured argument and where the future is
    // pinned.
    #[project = Projected]
    pub(super) enum Guarded<F> {
        Runs {
            method: &'static MethodDescriptor,
            expiry: Expiry,
            // `None` only in the destructor.
            #[pin]
            handler: Option<F>,
        },
        Refused { status: Option<Status> },
    }

    impl<F> PinnedDrop for Guarded<F> {
        fn drop(this: Pin<&mut Self>) {
            if let Projected::Runs { mut handler, .. } = this.project() {
                contain(|| handler.set(None));
            }
        }
    }
}

impl<F: Future<Output = Result<Response>>> Future for Guarded<F> {
    type Output = Result<Response>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.project() {
            Projected::Runs {
                method,
                expiry,
                handler,
            } => match catch(method.path, "handler", || {
                handler
                    .as_pin_mut()
                    .map_or(Poll::Pending, |handler| handler.poll(cx))
            }) {
                Ok(Poll::Ready(output)) => Poll::Ready(output.map_err(Status::of_handler)),
                Ok(Poll::Pending) => expiry.poll(cx).map(|status| {
                    if method.oneway {
                        // The caller of a one-way call receives no status, so the reason is logged.
                        tracing::warn!(%status, "a one-way call was stopped");
                    }
                    Err(status)
                }),
                Err(panicked) => Poll::Ready(Err(panicked)),
            },
            Projected::Refused { status } => Poll::Ready(Err(status
                .take()
                .unwrap_or_else(|| Status::internal("a call was polled after its end")))),
        }
    }
}
