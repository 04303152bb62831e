//! [`Slot`]: the reusable place of a handler's future.

use std::{
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};

use pin_project_lite::pin_project;

use super::{answered::Answered, guard::Guarded, shape::Call};
use crate::{
    call::Response,
    dispatch::{Direct, Exchange},
    method::MethodDescriptor,
    status::{Result, Status},
};

pin_project! {
    pub(super) struct Slot<H, F> {
        method: &'static MethodDescriptor,
        handler: H,
        #[pin]
        call: Option<Guarded<F>>,
    }
}

impl<H: Fn(Call<Answered>) -> Guarded<F>, F> Slot<H, F> {
    pub(super) const fn new(method: &'static MethodDescriptor, handler: H) -> Self {
        Self {
            method,
            handler,
            call: None,
        }
    }
}

impl<H, F: Future<Output = Result<Answered>>> Slot<H, F> {
    #[inline]
    fn poll_call(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<Answered>> {
        let mut slot = self.project().call;
        let Some(call) = slot.as_mut().as_pin_mut() else {
            return Poll::Ready(Err(Status::internal("a call was polled after its end")));
        };
        let result = ready!(call.poll_answer(cx));
        // A failed future still holds the values of its handler. Its owner drops it, and catches the panics of their destructors.
        if result.is_ok() {
            slot.set(None);
        }
        Poll::Ready(result)
    }
}

impl<H: Fn(Call<Answered>) -> Guarded<F> + Send, F: Future<Output = Result<Answered>> + Send> Direct
    for Slot<H, F>
{
    fn start(mut self: Pin<&mut Self>, exchange: &mut Exchange) -> Poll<Result<()>> {
        let mut this = self.as_mut().project();
        let call = Call::direct(this.method, exchange);
        this.call.set(Some((this.handler)(call)));
        let answered = ready!(self.poll_call(&mut Context::from_waker(Waker::noop())))?;
        exchange.message = match answered {
            Answered::Message(message) => message,
            Answered::Response(mut response) => (response.body.take_one())
                .ok_or_else(|| Status::internal("a unary handler returned no message"))?,
        };
        Poll::Ready(Ok(()))
    }
}

impl<H, F: Future<Output = Result<Answered>>> Future for Slot<H, F> {
    type Output = Result<Response>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_call(cx).map_ok(Response::from)
    }
}
