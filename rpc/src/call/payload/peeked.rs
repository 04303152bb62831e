//! Reads the first item of a stream ahead, to find a stream that fails at once.

use std::{
    mem,
    task::{Context, Poll, Waker},
};

use super::{batch::Batch, body::Body};
use crate::{message::Result, platform::has_workers};

impl Body {
    /// Returns the error of a stream that fails at once. Otherwise returns a body with the same items.
    pub(crate) fn unless_failed(mut self) -> Result<Self> {
        if !self.is_stream() {
            return Ok(self);
        }
        // The reader of the body polls it again with its own waker. The stream of a handler yields once before its first item.
        let mut polls = (0..2).map(|_| self.poll_next(&mut Context::from_waker(Waker::noop())));
        match polls.find(Poll::is_ready) {
            Some(Poll::Ready(Some(Err(status)))) => return Err(status.with_accepted()),
            Some(Poll::Ready(Some(Ok(first)))) => self.put_back(Batch::one(first)),
            _ => {}
        }
        // Repeats the yield that reading ahead has used up. Sending the head wakes the connection, which must not wait for the handler.
        let mut wakes_worker = has_workers();
        Ok(Self::from_fn(move |cx, amount| {
            if mem::take(&mut wakes_worker) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.poll_part(cx, amount)
        }))
    }
}
