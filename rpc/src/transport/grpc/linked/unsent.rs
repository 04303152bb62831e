//! [`Unsent`]: the bytes of a stream that `h2` has taken and not written. `h2` drops its data when it has written or discarded it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use futures_util::task::AtomicWaker;

/// The type in which `h2` takes the data of one side.
pub(crate) trait Data: Buf + From<Bytes> + Send + Sync + 'static {}

impl<B: Buf + From<Bytes> + Send + Sync + 'static> Data for B {}

/// Returns data that drops `guard` when it is dropped.
pub(super) fn guarded<B: Data>(data: Bytes, guard: impl Send + 'static) -> B {
    struct Guarded<G> {
        data: Bytes,
        _guard: G,
    }

    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }

    Bytes::from_owner(Guarded {
        data,
        _guard: guard,
    })
    .into()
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
    pub(super) fn count(self: &Arc<Self>, bytes: usize) -> Counted {
        self.bytes.fetch_add(bytes, SeqCst);
        self.connection_bytes.fetch_add(bytes, SeqCst);
        Counted(Arc::clone(self), bytes)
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

pub(super) struct Counted(Arc<Unsent>, usize);

impl Drop for Counted {
    fn drop(&mut self) {
        let Self(unsent, bytes) = self;
        unsent.connection_bytes.fetch_sub(*bytes, SeqCst);
        unsent.bytes.fetch_sub(*bytes, SeqCst);
        unsent.writer.wake();
    }
}
