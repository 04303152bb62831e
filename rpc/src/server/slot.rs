//! [`Slot`]: the reusable place of a handler's future.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use pin_project_lite::pin_project;
use tokio::time::Instant;

use super::shape::Call;
use crate::{
    call::{Codec, Response},
    dispatch::Direct,
    method::MethodDescriptor,
    status::{Result, Status},
};

pin_project! {
    pub(super) struct Slot<H, F> {
        method: &'static MethodDescriptor,
        handler: H,
        #[pin]
        call: Option<F>,
    }
}

impl<H: Fn(Call) -> F, F> Slot<H, F> {
    pub(super) const fn new(method: &'static MethodDescriptor, handler: H) -> Self {
        Self {
            method,
            handler,
            call: None,
        }
    }
}

impl<H: Fn(Call) -> F + Send, F: Future<Output = Result<Response>> + Send> Direct for Slot<H, F> {
    fn begin(
        self: Pin<&mut Self>,
        codec: Codec,
        message: Bytes,
        deadline: Option<Instant>,
    ) -> Option<Instant> {
        let mut this = self.project();
        let call = Call::direct(this.method, codec, message, deadline);
        let deadline = call.deadline;
        this.call.set(Some((this.handler)(call)));
        deadline
    }
}

impl<H, F: Future<Output = Result<Response>>> Future for Slot<H, F> {
    type Output = Result<Response>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = self.project().call;
        let Some(call) = slot.as_mut().as_pin_mut() else {
            return Poll::Ready(Err(Status::internal("a call was polled after its end")));
        };
        let result = ready!(call.poll(cx));
        // A failed future still holds the values of its handler. Its owner drops it, and catches the panics of their destructors.
        if result.is_ok() {
            slot.set(None);
        }
        Poll::Ready(result)
    }
}
