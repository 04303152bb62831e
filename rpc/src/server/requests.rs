//! [`Requests`]: keeps a handler that decodes or computes from delaying the connection that has woken it.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll},
};

use crate::call::{Amount, Part};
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
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        if let Some(messages) = self.held.split_off(amount) {
            return Poll::Ready(Ok(Part::Messages(messages)));
        }
        let polled = self.body.poll_part(cx, Amount::Ready);
        match (
            mem::replace(&mut self.has_waited, polled.is_pending()),
            polled,
        ) {
            (has_waited, Poll::Ready(Ok(Part::Messages(batch)))) => {
                let yields = has_waited || batch.size_bytes() >= LARGE_BYTES;
                self.held = batch;
                if yields {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                self.poll_part(cx, amount)
            }
            (_, polled) => polled,
        }
    }
}
