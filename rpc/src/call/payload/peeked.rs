//! Reads the first item of a stream ahead, to find a stream that fails at once.

use std::{
    mem,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;

use super::{
    batch::Batch,
    body::{Body, BodyStream},
};
use crate::{metadata::Metadata, platform::has_workers, status::Result};

impl Body {
    /// Returns the error of a stream that fails at once. Otherwise returns a body with the same items.
    pub(crate) fn unless_failed(mut self) -> Result<Self> {
        if !self.is_stream() {
            return Ok(self);
        }
        // The reader of the body polls it again with its own waker. The stream of a handler yields once before its first item.
        let mut polls = (0..2).map(|_| self.poll_next(&mut Context::from_waker(Waker::noop())));
        let first = match polls.find(Poll::is_ready).unwrap_or(Poll::Pending) {
            Poll::Pending => None,
            Poll::Ready(Some(Err(status))) => {
                return Err(status.with_accepted());
            }
            Poll::Ready(first) => first,
        };
        Ok(Self::stream(Peeked {
            first,
            rest: self,
            wakes_worker: has_workers(),
        }))
    }
}

/// A stream whose first item was read ahead.
struct Peeked {
    first: Option<Result<Bytes>>,
    rest: Body,
    /// Repeats the yield that reading ahead has used up. Sending the head wakes the connection, which must not wait for the handler.
    wakes_worker: bool,
}

impl Peeked {
    fn poll_first(&mut self, cx: &Context<'_>) -> Poll<Option<Result<Bytes>>> {
        if mem::take(&mut self.wakes_worker) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(self.first.take())
    }
}

impl BodyStream for Peeked {
    fn poll_message(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        match self.poll_first(cx) {
            Poll::Ready(None) => self.rest.poll_next(cx),
            first => first,
        }
    }

    fn poll_batch(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        match self.poll_first(cx) {
            Poll::Ready(None) => self.rest.poll_batch(cx),
            first => first.map_ok(Batch::one),
        }
    }

    fn trailers(mut self: Pin<&mut Self>) -> Metadata {
        self.rest.take_trailers()
    }
}
