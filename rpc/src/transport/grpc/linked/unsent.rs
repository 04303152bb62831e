//! [`Unsent`]: the bytes of a stream that `h2` has taken and not written. `h2` drops its data when it has written or discarded it.

use std::{
    mem::DropGuard,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use futures_util::task::AtomicWaker;

use crate::call::guarded_bytes;

/// The type in which `h2` takes the data of one side.
pub(crate) trait Data: Buf + From<Bytes> + Send + Sync + 'static {}

impl<B: Buf + From<Bytes> + Send + Sync + 'static> Data for B {}

/// Returns data that drops `guard` when it is dropped.
pub(super) fn guarded<B: Data>(data: Bytes, guard: impl Send + 'static) -> B {
    guarded_bytes(data, guard).into()
}

pub(super) struct Unsent {
    bytes: AtomicUsize,
    connection_bytes: Arc<AtomicUsize>,
    writer: AtomicWaker,
}

impl Unsent {
    /// Creates the count of a stream, which adds to that of its connection.
    pub(super) fn on(connection_bytes: &Arc<AtomicUsize>) -> Arc<Self> {
        Arc::new(Self {
            bytes: AtomicUsize::new(0),
            connection_bytes: Arc::clone(connection_bytes),
            writer: AtomicWaker::new(),
        })
    }

    /// Counts bytes until the guard is dropped.
    pub(super) fn count(self: &Arc<Self>, bytes: usize) -> impl Send + use<> {
        self.bytes.fetch_add(bytes, SeqCst);
        self.connection_bytes.fetch_add(bytes, SeqCst);
        DropGuard::new(Arc::clone(self), move |unsent| {
            unsent.connection_bytes.fetch_sub(bytes, SeqCst);
            unsent.bytes.fetch_sub(bytes, SeqCst);
            unsent.writer.wake();
        })
    }

    /// Completes when the stream has no more bytes than `limit` allows for the bytes of the connection.
    pub(super) fn poll_at_most(
        &self,
        cx: &Context<'_>,
        limit: impl Fn(usize) -> usize,
    ) -> Poll<()> {
        let is_within = || self.bytes.load(SeqCst) <= limit(self.connection_bytes.load(SeqCst));
        if !is_within() {
            self.writer.register(cx.waker());
            if !is_within() {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }
}
