//! [`yielding`]: keeps a handler that decodes or computes from delaying the connection that has woken it.

use std::{mem, task::Poll};

use crate::call::{Amount, Part};
use crate::{
    call::{Batch, Body},
    platform::has_workers,
};

/// Acts like [`wake_worker`](crate::platform::wake_worker) before it returns messages that it has waited for,
/// and before large ones, whose reading wakes the connection to open its window.
#[inline]
pub(super) fn yielding(mut body: Body) -> Body {
    if !body.is_stream() || !has_workers() {
        return body;
    }
    let (mut was_pending, mut held) = (false, Batch::EMPTY);
    Body::from_fn(move |cx, amount| {
        loop {
            if let Some(messages) = held.split_off(amount) {
                return Poll::Ready(Ok(Part::Messages(messages)));
            }
            let polled = body.poll_part(cx, Amount::Ready);
            let has_waited = mem::replace(&mut was_pending, polled.is_pending());
            let Poll::Ready(Ok(Part::Messages(batch))) = polled else {
                return polled;
            };
            held = batch;
            if has_waited || held.size_bytes() >= LARGE_BYTES {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
    })
}

const LARGE_BYTES: usize = 2048;
