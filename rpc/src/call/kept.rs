//! [`Kept`]: the parts of a request that are needed to send it again.

use std::{
    mem,
    sync::{Arc, atomic::AtomicUsize},
};

use bytes::Bytes;

use super::{Body, Request, replay::ReplayBuffer};

/// Parts of a request that are needed to send it again: everything but the messages, and as many messages as [`MAX_KEPT_BYTES`] allows.
///
/// [`MAX_KEPT_BYTES`]: super::MAX_KEPT_BYTES
pub(super) struct Kept {
    /// The request without its messages.
    head: Request,
    messages: Messages,
}

enum Messages {
    None,
    One(Bytes),
    Stream(ReplayBuffer),
}

impl Kept {
    /// Prepares `request` for being sent again. The caller then sends `request`. `total_bytes` counts the bytes kept by all calls of a
    /// channel.
    pub(super) fn of(request: &mut Request, total_bytes: &Arc<AtomicUsize>) -> Self {
        let head = request.with_body(Body::empty());
        let messages = if let Some(message) = request.body.as_one() {
            Messages::One(message.clone())
        } else if request.body.is_stream() {
            let body = mem::replace(&mut request.body, Body::empty());
            let (body, buffer) = ReplayBuffer::record(body, total_bytes);
            request.body = body;
            Messages::Stream(buffer)
        } else {
            Messages::None
        };
        Self { head, messages }
    }

    /// Returns the request without its messages.
    pub(super) const fn head(&self) -> &Request {
        &self.head
    }

    /// Stops keeping messages, because the call was answered.
    pub(super) fn stop(self) {
        if let Messages::Stream(buffer) = self.messages {
            buffer.release();
        }
    }

    /// Returns the request again if all its messages are still available. The first attempt can no longer read messages from then on.
    pub(super) fn again(self) -> Option<Request> {
        let mut request = self.head;
        request.body = match self.messages {
            Messages::None => Body::empty(),
            Messages::One(message) => Body::one(message),
            Messages::Stream(buffer) => buffer.rewind()?,
        };
        Some(request)
    }
}
