//! [`Events`]: a stream that cannot fail.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{Stream, StreamExt as _, stream::BoxStream};
use sync_wrapper::SyncWrapper;

/// A stream of changes: of connections, of a channel, or of the servers on the local network.
#[must_use = "events are lost unless they are read"]
pub struct Events<T>(SyncWrapper<BoxStream<'static, T>>);

impl<T> Events<T> {
    pub(crate) fn new(stream: impl Stream<Item = T> + Send + 'static) -> Self {
        Self(SyncWrapper::new(stream.fuse().boxed()))
    }

    /// Waits for the next event. Returns `None` after the source of the events was dropped.
    ///
    /// # Cancel safety
    /// No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<T> {
        self.0.get_mut().next().await
    }
}

impl<T> Stream for Events<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.get_mut().poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for Events<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").finish_non_exhaustive()
    }
}
