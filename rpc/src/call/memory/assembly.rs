//! [`Assembly`]: lets the large requests of a connection arrive a few at a time.
//!
//! If 150 requests of 8 MiB arrived side by side, the server would have no memory to complete any of them. Most of them therefore wait
//! in their transport, which slows their sender.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::future::BoxFuture;
use sync_wrapper::SyncWrapper;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::platform::timeout;

/// The large messages that arrive on one connection.
#[derive(Debug)]
pub(super) struct Assembly {
    bytes: Arc<Semaphore>,
    limit_bytes: u32,
    /// Number of reads of the messages that have begun.
    reads: AtomicUsize,
}

impl Assembly {
    /// Creates the assembly of a server with this total of memory.
    pub(super) fn new(total_bytes: usize) -> Arc<Self> {
        let limit_bytes = (total_bytes / 8).clamp(1, 1 << 28);
        Arc::new(Self {
            bytes: Arc::new(Semaphore::new(limit_bytes)),
            limit_bytes: limit_bytes as u32,
            reads: AtomicUsize::new(0),
        })
    }

    /// Waits while earlier messages arrive. Their senders or their readers may have paused, and then this one does without a place.
    async fn enter(self: Arc<Self>, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).map_or(self.limit_bytes, |it| it.min(self.limit_bytes));
        let mut entered = pin!(Arc::clone(&self.bytes).acquire_many_owned(bytes));
        loop {
            let before = self.reads.load(Relaxed);
            if let Ok(entered) = timeout(PAUSE, &mut entered).await {
                return entered.ok();
            }
            if self.reads.load(Relaxed) == before {
                return None;
            }
        }
    }
}

/// The place of one message in an [`Assembly`].
#[derive(Debug, Default)]
pub(super) enum Place {
    #[default]
    None,
    Awaited(SyncWrapper<BoxFuture<'static, Option<OwnedSemaphorePermit>>>),
    Taken {
        _permit: Option<OwnedSemaphorePermit>,
    },
}

impl Place {
    /// Completes when more of a message of `bytes` may be read.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        assembly: &Arc<Assembly>,
        bytes: usize,
    ) -> Poll<()> {
        if matches!(self, Self::None) {
            let entered = Arc::clone(assembly).enter(bytes);
            *self = Self::Awaited(SyncWrapper::new(Box::pin(entered)));
        }
        if let Self::Awaited(entered) = self {
            let permit = ready!(entered.get_mut().as_mut().poll(cx));
            *self = Self::Taken { _permit: permit };
        }
        assembly.reads.fetch_add(1, Relaxed);
        Poll::Ready(())
    }
}

/// Size above which a message takes a place. A smaller one fits the window of its stream, so that waiting would save no memory.
pub(super) const ASSEMBLED_BYTES: usize = 512 * 1024;

/// Time without a read after which no message waits for the earlier ones.
const PAUSE: Duration = Duration::from_secs(1);
