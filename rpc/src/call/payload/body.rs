//! [`Body`]: the encoded messages of one direction of a call.

use std::{
    fmt,
    future::poll_fn,
    mem,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;

use super::Batch;
use crate::{metadata::Metadata, status::Result};

/// Encoded messages of one direction of a call: none, one, or a stream that ends successfully or with a status.
///
/// A single message is stored without an allocation of its own. The trailing metadata of a response is complete when its body has ended.
///
/// # Cancel safety
/// Dropping a body that has not ended cancels the call.
pub struct Body {
    kind: Kind,
    trailers: Metadata,
}

enum Kind {
    /// At most one message.
    Single(Option<Bytes>),
    Stream(Pin<Box<dyn BodyStream>>),
}

/// Source of encoded messages.
pub trait BodyStream: Send {
    /// Polls for the next message. `None` ends the stream successfully, an error ends it with that status. The source is not polled again
    /// after either.
    fn poll_message(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>>;

    /// Polls for the messages that are ready together. The source decides how many messages a batch contains. The end is reported as by
    /// [`poll_message`](Self::poll_message).
    ///
    /// Callers may alternate between both methods: each message is returned exactly once, and in order.
    ///
    /// A wrapper that does not inspect the messages should forward this method to the wrapped body, so that batches are preserved.
    fn poll_batch(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        self.poll_message(cx)
            .map(|message| message.map(|message| message.map(Batch::one)))
    }

    /// Returns the trailing metadata. Called once, after the stream has ended successfully.
    fn trailers(self: Pin<&mut Self>) -> Metadata {
        Metadata::new()
    }
}

impl Body {
    /// Creates a body without messages.
    #[must_use]
    pub const fn empty() -> Self {
        Self {
            kind: Kind::Single(None),
            trailers: Metadata::new(),
        }
    }

    /// Creates a body with one message.
    #[must_use]
    pub const fn one(message: Bytes) -> Self {
        Self::one_with(message, Metadata::new())
    }

    /// Creates a body with one message and its trailing metadata.
    #[inline]
    pub(crate) const fn one_with(message: Bytes, trailers: Metadata) -> Self {
        Self {
            kind: Kind::Single(Some(message)),
            trailers,
        }
    }

    /// Creates a body from a stream of messages.
    #[must_use]
    pub fn stream(stream: impl BodyStream + 'static) -> Self {
        Self {
            kind: Kind::Stream(Box::pin(stream)),
            trailers: Metadata::new(),
        }
    }

    /// Sets the trailing metadata. Intended for bodies that are not streams; a stream adds its own trailing metadata at its end.
    #[inline]
    #[must_use]
    pub fn with_trailers(mut self, trailers: Metadata) -> Self {
        self.trailers = trailers;
        self
    }

    /// Returns the message if the body consists of exactly one message that has not been read yet.
    #[must_use]
    pub const fn as_one(&self) -> Option<&Bytes> {
        match &self.kind {
            Kind::Single(message) => message.as_ref(),
            Kind::Stream(_) => None,
        }
    }

    /// Takes the message if the body consists of exactly one message that has not been read yet.
    #[inline]
    pub(crate) fn take_one(&mut self) -> Option<Bytes> {
        match &mut self.kind {
            Kind::Single(message) => message.take(),
            Kind::Stream(_) => None,
        }
    }

    /// Returns whether the body is a stream, whose number of messages is not known in advance.
    #[must_use]
    pub const fn is_stream(&self) -> bool {
        matches!(self.kind, Kind::Stream(_))
    }

    /// Polls for the next message. Returns `None` after the end, however often it is called.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        self.poll(cx, |message| message, |stream, cx| stream.poll_message(cx))
    }

    /// Polls for the messages that are ready together. Returns `None` after the end, however often it is called.
    pub fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        self.poll(cx, Batch::one, |stream, cx| stream.poll_batch(cx))
    }

    #[inline]
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        one: impl FnOnce(Bytes) -> T,
        poll: impl FnOnce(Pin<&mut dyn BodyStream>, &mut Context<'_>) -> Poll<Option<Result<T>>>,
    ) -> Poll<Option<Result<T>>> {
        let end = match &mut self.kind {
            Kind::Single(message) => return Poll::Ready(message.take().map(one).map(Ok)),
            Kind::Stream(stream) => match poll(stream.as_mut(), cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Some(Ok(message))) => return Poll::Ready(Some(Ok(message))),
                Poll::Ready(Some(Err(status))) => Some(Err(status)),
                Poll::Ready(None) => {
                    let trailers = stream.as_mut().trailers();
                    self.trailers.extend(trailers);
                    None
                }
            },
        };
        self.kind = Kind::Single(None);
        Poll::Ready(end)
    }

    /// Returns the next message, or `None` if the body has ended successfully.
    ///
    /// # Errors
    /// Returns the status that ended the call.
    ///
    /// # Cancel safety
    /// Dropping the future loses no message.
    pub async fn next(&mut self) -> Option<Result<Bytes>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Takes the trailing metadata, which is complete once the body has ended.
    pub fn take_trailers(&mut self) -> Metadata {
        mem::take(&mut self.trailers)
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::Single(None) => f.write_str("Body(empty)"),
            Kind::Single(Some(message)) => write!(f, "Body({} bytes)", message.len()),
            Kind::Stream(_) => f.write_str("Body(stream)"),
        }
    }
}
