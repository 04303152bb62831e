//! [`Streaming`]: a stream of typed messages, in either direction.

use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use futures_core::Stream;
use tokio::sync::mpsc;

use super::{Body, decoded::Decoded, encode::Decode};
use crate::{
    codec::Codec,
    metadata::Metadata,
    status::{Result, Status},
};

/// A stream of typed messages, used both as an argument and as a result of methods.
///
/// Create a stream from any [`Stream`] with [`Streaming::new`], from values with [`Streaming::from_iter`], or from another task with
/// [`Streaming::channel`]. A stream needs one allocation, and none per item.
///
/// # Cancel safety
/// Dropping the future of [`next`](Self::next) loses no item. Dropping the stream cancels its call.
pub struct Streaming<T, E = Status>(Source<T, E>);

enum Source<T, E> {
    Boxed(Pin<Box<dyn Stream<Item = Result<T, E>> + Send>>),
    Iter(Box<dyn Iterator<Item = T> + Send>),
    /// The messages of a call, and the conversion of its status.
    Wire(Decoded<T>, fn(Status) -> E),
}

impl<T: Send + 'static, E: Send + 'static> Streaming<T, E> {
    /// Creates a stream from any stream of results. The first error ends the call with that error.
    pub fn new(stream: impl Stream<Item = Result<T, E>> + Send + 'static) -> Self {
        Self(Source::Boxed(Box::pin(stream)))
    }

    /// Creates a stream from existing values.
    #[allow(
        clippy::should_implement_trait,
        reason = "FromIterator cannot ask for Send + 'static"
    )]
    pub fn from_iter<I>(items: I) -> Self
    where
        I: IntoIterator<Item = T>,
        I::IntoIter: Send + 'static,
    {
        Self(Source::Iter(Box::new(items.into_iter())))
    }

    /// Creates a stream without items.
    #[must_use]
    pub fn empty() -> Self {
        Self::from_iter(std::iter::empty())
    }

    /// Creates a stream that another task feeds through the returned [`Sender`]. At most `capacity` items are buffered.
    ///
    /// The stream ends when the sender is dropped. If the stream is dropped, the sender's methods return an error.
    ///
    /// # Panics
    /// Panics if `capacity` is zero.
    #[must_use]
    pub fn channel(capacity: usize) -> (Sender<T, E>, Self) {
        let (sender, receiver) = mpsc::channel(capacity);
        (Sender(sender), Self::new(Receiver(receiver)))
    }
}

impl<T, E> Streaming<T, E> {
    /// Returns the next item, or `None` if the stream has ended successfully.
    pub async fn next(&mut self) -> Option<Result<T, E>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns all remaining items.
    ///
    /// # Errors
    /// Returns the first error. The items before the error are lost.
    pub async fn collect(mut self) -> Result<Vec<T>, E> {
        let mut items = Vec::new();
        while let Some(item) = self.next().await {
            items.push(item?);
        }
        Ok(items)
    }

    /// Takes the trailing metadata of the call. The metadata is empty before the stream has ended, and for streams that do not come from a
    /// call.
    pub fn take_trailers(&mut self) -> Metadata {
        match &mut self.0 {
            Source::Wire(items, _) => items.take_trailers(),
            Source::Boxed(_) | Source::Iter(_) => Metadata::new(),
        }
    }

    /// Polls for the next item, and lends it to `read`.
    ///
    /// The item is not moved, because a processor stalls when it copies a value that was just written in smaller parts.
    #[inline]
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        read: impl FnOnce(&T),
    ) -> Poll<Option<Result<(), E>>> {
        if let Source::Iter(items) = &mut self.0 {
            return Poll::Ready(items.next().as_ref().map(read).map(Ok));
        }
        let polled = Pin::new(self).poll_next(cx);
        if let Poll::Ready(Some(Ok(item))) = &polled {
            read(item);
        }
        polled.map_ok(drop)
    }

    /// Creates a stream that decodes the messages of `body`.
    pub(crate) fn from_body(
        body: Body,
        codec: Codec,
        limit_bytes: usize,
        path: &'static str,
        decode: Decode<T>,
    ) -> Self
    where
        E: From<Status>,
    {
        let items = Decoded::new(body, codec, limit_bytes, path, decode);
        Self(Source::Wire(items, E::from))
    }
}

impl<T, E> Stream for Streaming<T, E> {
    type Item = Result<T, E>;

    #[inline]
    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match &mut self.get_mut().0 {
            Source::Boxed(stream) => stream.as_mut().poll_next(cx),
            Source::Iter(items) => Poll::Ready(items.next().map(Ok)),
            Source::Wire(items, error) => items.poll_next(cx, *error),
        }
    }
}

impl<T, E> Unpin for Streaming<T, E> {}

impl<T, E> fmt::Debug for Streaming<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streaming").finish_non_exhaustive()
    }
}

/// Feeds a [`Streaming`] from another task. Dropping the sender ends the stream.
pub struct Sender<T, E = Status>(mpsc::Sender<Result<T, E>>);

impl<T, E> Sender<T, E> {
    /// Sends one item. Waits while the buffer is full.
    ///
    /// # Errors
    /// Returns `CANCELLED` if the stream was dropped. The caller should stop producing items.
    ///
    /// # Cancel safety
    /// If the future is dropped, the item was not sent.
    pub async fn send(&self, item: T) -> Result<()> {
        self.push(Ok(item)).await
    }

    /// Ends the stream with an error.
    ///
    /// # Errors
    /// Returns `CANCELLED` if the stream was dropped.
    pub async fn fail(self, error: E) -> Result<()> {
        self.push(Err(error)).await
    }

    /// Completes when the stream is dropped.
    pub async fn closed(&self) {
        self.0.closed().await;
    }

    async fn push(&self, item: Result<T, E>) -> Result<()> {
        self.0
            .send(item)
            .await
            .map_err(|_| Status::cancelled("the stream is no longer read"))
    }
}

impl<T, E> fmt::Debug for Sender<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender").finish_non_exhaustive()
    }
}

struct Receiver<T, E>(mpsc::Receiver<Result<T, E>>);

impl<T, E> Stream for Receiver<T, E> {
    type Item = Result<T, E>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx)
    }
}
