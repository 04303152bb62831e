//! [`Answered`]: the successful result of a handler.

use bytes::Bytes;

use crate::call::{Body, Response};

/// Encoded result of a handler. The shortcut to a handler passes a message to the transport without creating a [`Response`].
#[doc(hidden)]
#[derive(Debug)]
pub enum Answered {
    /// One message of a handler without a context.
    Message(Bytes),
    /// A stream, a message that may have metadata, or any result of a hand-written service.
    Response(Response),
}

impl From<Answered> for Response {
    #[inline]
    fn from(answered: Answered) -> Self {
        match answered {
            Answered::Message(message) => Self::new(Body::one(message)),
            Answered::Response(response) => response,
        }
    }
}
