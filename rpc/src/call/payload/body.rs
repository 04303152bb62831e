//! [`Body`]: the encoded messages of one direction of a call.

use std::{
    any::Any,
    fmt,
    future::poll_fn,
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;

use super::batch::{Amount, Batch};
use crate::message::{Metadata, Result};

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
    Stream(Pin<Box<dyn Source>>),
}

/// Source of encoded messages.
pub trait BodyStream: Send {
    /// Polls for the next messages, or for the end. An error ends the stream with that status. The source is not polled after its end.
    ///
    /// A wrapper that does not inspect the messages passes `amount` on to [`Body::poll_part`], so that batches are preserved.
    fn poll_part(self: Pin<&mut Self>, cx: &mut Context<'_>, amount: Amount) -> Poll<Result<Part>>;
}

/// The next part of a body.
#[derive(Debug)]
pub enum Part {
    /// The next messages.
    Messages(Batch),
    /// The successful end, with the trailing metadata.
    End(Metadata),
}

impl Part {
    /// Converts the item of a stream that has no trailing metadata.
    ///
    /// # Errors
    /// Returns the error in `item`.
    #[inline]
    pub fn of(item: Option<Result<impl Into<Batch>>>) -> Result<Self> {
        Self::or_end(item, Metadata::new)
    }

    /// Converts the item of a stream. `trailers` runs at its end.
    ///
    /// # Errors
    /// Returns the error in `item`.
    #[inline]
    pub fn or_end(
        item: Option<Result<impl Into<Batch>>>,
        trailers: impl FnOnce() -> Metadata,
    ) -> Result<Self> {
        match item {
            Some(messages) => Ok(Self::Messages(messages?.into())),
            None => Ok(Self::End(trailers())),
        }
    }
}

/// A [`BodyStream`] whose type can be found out.
trait Source: BodyStream + Any {}

impl<S: BodyStream + Any> Source for S {}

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

    /// Creates a body from the function that polls it.
    pub(crate) fn from_fn<F>(poll: F) -> Self
    where
        F: FnMut(&mut Context<'_>, Amount) -> Poll<Result<Part>> + Send + 'static,
    {
        Self::stream(FromFn(poll))
    }

    /// Creates a stream that consists of an error.
    pub(crate) fn failed(status: crate::message::Status) -> Self {
        Self::from_fn(move |_, _| Poll::Ready(Err(status.clone())))
    }

    /// Returns the stream of the body, if it has this type.
    pub(crate) fn source<S: Any>(&self) -> Option<&S> {
        match &self.kind {
            Kind::Stream(stream) => (&**stream as &dyn Any).downcast_ref(),
            Kind::Single(_) => None,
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

    /// Returns whether the body is one empty message without trailing metadata.
    pub(crate) fn is_blank(&self) -> bool {
        self.as_one().is_some_and(Bytes::is_empty) && self.trailers.is_empty()
    }

    pub(crate) const fn as_one_mut(&mut self) -> Option<&mut Bytes> {
        match &mut self.kind {
            Kind::Single(message) => message.as_mut(),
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
        if let Kind::Single(message) = &mut self.kind {
            return Poll::Ready(message.take().map(Ok));
        }
        loop {
            let Some(mut batch) = ready!(self.poll_messages(cx, Amount::One)?) else {
                return Poll::Ready(None);
            };
            let first = batch.next();
            if !batch.is_empty() {
                self.put_back(batch);
            }
            if let Some(first) = first {
                return Poll::Ready(Some(Ok(first)));
            }
        }
    }

    /// Polls for the messages that are ready together. Returns `None` after the end, however often it is called.
    #[inline]
    pub fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        self.poll_messages(cx, Amount::Ready)
    }

    /// Polls for the next part, for a [`BodyStream`] that wraps this body. The end contains the trailing metadata.
    #[inline]
    pub fn poll_part(&mut self, cx: &mut Context<'_>, amount: Amount) -> Poll<Result<Part>> {
        let next = ready!(self.poll_messages(cx, amount));
        Poll::Ready(Part::or_end(next, || self.take_trailers()))
    }

    #[inline]
    fn poll_messages(
        &mut self,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Option<Result<Batch>>> {
        let end = match &mut self.kind {
            Kind::Single(message) => return Poll::Ready(message.take().map(Batch::one).map(Ok)),
            Kind::Stream(stream) => match ready!(stream.as_mut().poll_part(cx, amount)) {
                Ok(Part::Messages(batch)) => return Poll::Ready(Some(Ok(batch))),
                Ok(Part::End(trailers)) => {
                    self.trailers.extend(trailers);
                    None
                }
                Err(status) => Some(Err(status)),
            },
        };
        self.kind = Kind::Single(None);
        Poll::Ready(end)
    }

    /// Puts messages that were read in front of the others.
    #[cold]
    pub(crate) fn put_back(&mut self, mut batch: Batch) {
        let mut rest = mem::replace(self, Self::empty());
        *self = Self::from_fn(move |cx, amount| match batch.split_off(amount) {
            Some(messages) => Poll::Ready(Ok(Part::Messages(messages))),
            None => rest.poll_part(cx, amount),
        });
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

    /// Keeps `guard` until the stream has ended or is dropped. A body without a stream has ended already.
    pub(crate) fn hold(&mut self, guard: impl Send + 'static) {
        self.observe(move |_| {
            let _held = &guard;
        });
    }

    /// Passes each part of a stream to `observer`, which may change it. The stream is dropped before the observer.
    pub(crate) fn observe(&mut self, observer: impl FnMut(&mut Result<Part>) + Send + 'static) {
        if self.is_stream()
            && let Kind::Stream(stream) = mem::replace(&mut self.kind, Kind::Single(None))
        {
            // In this order, the stream is dropped before the observer.
            let mut both = (stream, observer);
            let observed = Self::from_fn(move |cx, amount| {
                let (stream, observer) = &mut both;
                let mut part = ready!(stream.as_mut().poll_part(cx, amount));
                observer(&mut part);
                Poll::Ready(part)
            });
            self.kind = observed.kind;
        }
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

struct FromFn<F>(F);

impl<F> Unpin for FromFn<F> {}

impl<F: FnMut(&mut Context<'_>, Amount) -> Poll<Result<Part>> + Send> BodyStream for FromFn<F> {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        (self.0)(cx, amount)
    }
}
