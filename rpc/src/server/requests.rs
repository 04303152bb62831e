//! [`Requests`]: keeps a handler that decodes or computes from delaying the connection that has woken it.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;

use crate::{
    call::{Batch, Body, BodyStream},
    platform::has_workers,
    status::Result,
};

/// Acts like [`wake_worker`](crate::platform::wake_worker) before it returns messages that it has waited for,
/// and before large ones, whose reading wakes the connection to open its window.
pub(super) struct Requests {
    body: Body,
    has_waited: bool,
    held: Batch,
}

const LARGE_BYTES: usize = 2048;

impl Requests {
    #[inline]
    pub(super) fn wrap(body: Body) -> Body {
        if body.is_stream() && has_workers() {
            Body::stream(Self {
                body,
                has_waited: false,
                held: Batch::EMPTY,
            })
        } else {
            body
        }
    }
}

impl BodyStream for Requests {
    fn poll_message(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        while self.held.is_empty()
            && let Some(batch) = ready!(self.as_mut().poll_batch(cx)?)
        {
            self.held = batch;
        }
        Poll::Ready(self.held.next().map(Ok))
    }

    fn poll_batch(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        if !self.held.is_empty() {
            return Poll::Ready(Some(Ok(mem::replace(&mut self.held, Batch::EMPTY))));
        }
        let polled = self.body.poll_batch(cx);
        match (
            mem::replace(&mut self.has_waited, polled.is_pending()),
            polled,
        ) {
            (has_waited, Poll::Ready(Some(Ok(batch))))
                if has_waited || batch.size_bytes() >= LARGE_BYTES =>
            {
                self.held = batch;
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            (_, polled) => polled,
        }
    }
}
