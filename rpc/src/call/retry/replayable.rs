//! [`Replayable`]: the parts of a request that are needed to send it again.

use std::{
    mem,
    sync::{Arc, atomic::AtomicUsize},
};

use super::replay::ReplayBuffer;
use crate::{
    call::{Body, Request},
    message::{
        Status,
        agreement::{Claimed, Declared},
    },
};

/// A request, and as many messages of its stream as `MAX_KEPT_BYTES` allows. Each attempt sends a
/// copy, which it takes as late as possible: a future that holds a request is large.
///
/// [`MAX_KEPT_BYTES`]: crate::call::MAX_KEPT_BYTES
pub(crate) struct Replayable<'a> {
    pub(crate) request: Request,
    /// The stream of the request, while an attempt reads it.
    buffer: Option<ReplayBuffer>,
    /// Bytes that all calls of a channel keep.
    total_bytes: &'a Arc<AtomicUsize>,
}

impl<'a> Replayable<'a> {
    pub(super) const fn new(request: Request, total_bytes: &'a Arc<AtomicUsize>) -> Self {
        Self {
            request,
            buffer: None,
            total_bytes,
        }
    }

    /// Returns the request of an attempt. Each attempt calls this at most once, and once more after
    /// [`add_outline_for`](Self::add_outline_for).
    #[inline]
    pub(crate) fn copy(&mut self) -> Request {
        let body = match self.request.body.as_one() {
            Some(message) => Body::one(message.clone()),
            None if self.request.body.is_stream() => {
                let body = mem::replace(&mut self.request.body, Body::empty());
                let (body, buffer) = ReplayBuffer::record(body, self.total_bytes);
                self.buffer = Some(buffer);
                body
            }
            None => Body::empty(),
        };
        self.request.with_body(body)
    }

    /// Returns the request of an attempt beside a running one. A stream must have ended for that.
    pub(crate) fn another(&mut self) -> Option<Request> {
        match &self.buffer {
            Some(buffer) => Some(self.request.with_body(buffer.whole()?)),
            None => Some(self.copy()),
        }
    }

    /// Adds the outline to the request if `status` asks for it. Returns whether the call must be sent again.
    #[cold]
    pub(crate) fn add_outline_for(&mut self, status: &Status) -> bool {
        let is_asked = |method| Declared::is_asked(method, status);
        if self.request.claimed != Claimed::Method
            || !self.request.method.descriptor().is_some_and(is_asked)
        {
            return false;
        }
        self.request.claimed = Claimed::MethodAgain;
        self.rewind()
    }

    /// Stops keeping messages, because the call was answered.
    #[inline]
    pub(super) fn stop(&mut self) {
        self.buffer = None;
    }

    /// Prepares the next attempt, and returns whether all messages are still available. The previous
    /// attempt can no longer read messages then.
    pub(super) fn rewind(&mut self) -> bool {
        self.buffer.as_ref().is_none_or(|buffer| {
            buffer
                .rewind()
                .map(|body| self.request.body = body)
                .is_some()
        })
    }
}
