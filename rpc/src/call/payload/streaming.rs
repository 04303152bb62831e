//! [`Streaming`]: a stream of typed messages, in either direction.

use std::{
    fmt,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use futures_core::Stream;
use sync_wrapper::SyncWrapper;

use super::{
    Body,
    channel::{Sender, channel},
    decoded::Decoded,
    encode::Coding,
};
use crate::{
    call::Charge,
    encoding::Recipient,
    message::{Codec, Metadata, Result, SizeLimits, Status},
    platform::spawn,
};

/// A stream of typed messages, used both as an argument and as a result of methods.
///
/// Create a stream from any [`Stream`] with [`Streaming::new`], from values with [`Streaming::from_iter`], or from another task with
/// [`Streaming::spawn`]. A stream needs one allocation, and none per item.
///
/// # Cancel safety
/// Dropping the future of [`next`](Self::next) loses no item. Dropping the stream cancels its call.
///
/// # Examples
/// ```
/// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
/// # use blixard_rpc::Streaming;
/// let mut numbers = Streaming::<u32>::spawn(16, |sender| async move {
///     for number in 1..=3 {
///         sender.send(number).await?;
///     }
///     Ok(())
/// });
/// assert_eq!(numbers.next().await.transpose()?, Some(1));
/// assert_eq!(numbers.collect().await?, [2, 3]);
/// # Ok(()) }
/// ```
pub struct Streaming<T, E = Status> {
    source: SyncWrapper<Source<T, E>>,
    ends_at_shutdown: bool,
}

enum Source<T, E> {
    Boxed(Pin<Box<dyn Stream<Item = Result<T, E>> + Send>>),
    Iter(Box<dyn Iterator<Item = T> + Send>),
    /// The messages of a call, and the conversion of its status.
    Wire(Decoded<T>, fn(Status) -> E),
}

impl<T: Send + 'static, E: Send + 'static> Streaming<T, E> {
    /// Creates a stream from any stream of results. The first error ends the call with that error.
    pub fn new(stream: impl Stream<Item = Result<T, E>> + Send + 'static) -> Self {
        Self::of(Source::Boxed(Box::pin(stream)))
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
        Self::of(Source::Iter(Box::new(items.into_iter())))
    }

    /// Creates a stream without items.
    #[must_use]
    pub fn empty() -> Self {
        Self::from_iter(std::iter::empty())
    }
}

impl<T: Send + 'static, E: From<Status> + Send + 'static> Streaming<T, E> {
    /// Creates a stream that `producer` feeds in a new task. At most `capacity` items are buffered.
    ///
    /// The stream is complete only if the producer returns `Ok`. Otherwise it ends with the error of
    /// the producer, or with `UNKNOWN` after a panic. Dropping the stream cancels the producer.
    ///
    /// # Panics
    /// Panics if `capacity` is zero, or if called outside of a tokio runtime.
    ///
    /// # Examples
    /// ```
    /// # use blixard_rpc::Streaming;
    /// fn sizes(paths: Vec<String>) -> Streaming<u64> {
    ///     Streaming::spawn(16, |sender| async move {
    ///         for path in paths {
    ///             sender.send(std::fs::metadata(path)?.len()).await?;
    ///         }
    ///         Ok(())
    ///     })
    /// }
    /// ```
    #[must_use]
    pub fn spawn<F>(capacity: usize, producer: impl FnOnce(Sender<T, E>) -> F) -> Self
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let (sender, stream) = Self::strict_channel(capacity);
        let producer = producer(sender.lend());
        spawn(async move {
            let result = select! {
                result = producer => result,
                () = sender.closed() => return,
            };
            match result {
                Ok(()) => sender.finish_lent(),
                Err(error) => drop(sender.fail(error).await),
            }
        });
        stream
    }

    /// Creates a stream that is complete only after [`Sender::finish`], for producers that have a task
    /// already. At most `capacity` items are buffered.
    ///
    /// If the sender is dropped instead, the stream ends with `UNKNOWN`. This happens when its task is
    /// aborted, panics, or returns early with `?`.
    ///
    /// # Panics
    /// Panics if `capacity` is zero.
    #[must_use]
    pub fn strict_channel(capacity: usize) -> (Sender<T, E>, Self) {
        let (sender, stream) = channel(capacity);
        (sender, Self::new(stream))
    }
}

impl<T, E> Streaming<T, E> {
    const fn of(source: Source<T, E>) -> Self {
        Self {
            source: SyncWrapper::new(source),
            ends_at_shutdown: false,
        }
    }

    /// Ends the responses with `UNAVAILABLE` when the server begins to shut down. Use it for
    /// subscriptions, which would otherwise delay a restart by the whole grace period.
    ///
    /// Call this method last, on the stream that the handler returns. It has no effect on requests, or
    /// on a stream that is wrapped in another stream.
    #[must_use]
    pub fn until_shutdown(mut self) -> Self {
        self.ends_at_shutdown = true;
        self
    }

    pub(crate) const fn ends_at_shutdown(&self) -> bool {
        self.ends_at_shutdown
    }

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
        match self.source.get_mut() {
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
        if let Source::Iter(items) = self.source.get_mut() {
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
        sizes: SizeLimits,
        path: &'static str,
        coding: &Coding<T>,
    ) -> Self
    where
        T: 'static,
        E: From<Status> + 'static,
    {
        let items = Decoded::new(body, codec, sizes, path, coding.decoder());
        Self::of(Source::Wire(items, coding.error()))
    }

    /// Decodes the items as requests, and charges them to the caller of a server.
    pub(crate) fn of_requests(
        mut self,
        payer: Option<Charge>,
        recipient: Recipient,
        is_plain_json: bool,
    ) -> Self {
        if let Source::Wire(items, _) = self.source.get_mut() {
            (items.payer, items.recipient) = (payer, recipient);
            items.is_plain_json = is_plain_json;
        }
        self
    }
}

impl<T, E> Stream for Streaming<T, E> {
    type Item = Result<T, E>;

    #[inline]
    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.get_mut().source.get_mut() {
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
