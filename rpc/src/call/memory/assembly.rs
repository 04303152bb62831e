//! [`Assembly`]: lets the large requests of a connection arrive a few at a time, and only while its handlers have not too many.
//!
//! If 150 requests of 8 MiB arrived side by side, the server would have no memory to complete any of them. Most of them therefore wait
//! in their transport, which slows their sender.

use std::{
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use futures_util::future::BoxFuture;
use sync_wrapper::SyncWrapper;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::platform::{lock, text::LogLimiter, timeout, until};

/// The large requests of one connection.
#[derive(Debug)]
pub(super) struct Assembly {
    max_arriving_bytes: usize,
    /// Has a permit for each byte that may be arriving.
    arriving: Mutex<Arc<Semaphore>>,
    /// Number of reads of the messages that have begun.
    reads: AtomicUsize,
    /// Number of pauses since a message has arrived. Each doubles the patience, so that an outage admits few messages.
    pauses: AtomicUsize,
    /// Bytes of the requests that have arrived, and that count until their calls end.
    held_bytes: AtomicUsize,
    on_released: Notify,
    /// Lets the requests of each [`Kind`] of call check `held_bytes` one after the other.
    lines: [tokio::sync::Mutex<()>; 2],
}

/// The kind of a call whose only request counts until its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Answered,
    /// Waits earlier, so that long jobs leave memory to the other calls.
    Oneway,
}

impl Assembly {
    /// Creates the assembly of a server with this total of memory.
    pub(super) fn new(total_bytes: usize) -> Arc<Self> {
        let max_arriving_bytes = (total_bytes / 16).clamp(1, 1 << 28);
        Arc::new(Self {
            max_arriving_bytes,
            arriving: Mutex::new(Arc::new(Semaphore::new(max_arriving_bytes))),
            reads: AtomicUsize::new(0),
            pauses: AtomicUsize::new(0),
            held_bytes: AtomicUsize::new(0),
            on_released: Notify::new(),
            lines: Default::default(),
        })
    }

    /// Returns whether a connection that uses these bytes reads without places. Messages that are only announced thus delay no others.
    pub(super) const fn is_relaxed(&self, used_bytes: usize) -> bool {
        used_bytes <= self.max_arriving_bytes / 2
    }

    pub(super) fn on_arrived(&self) {
        self.pauses.store(0, Relaxed);
    }

    /// Waits until a message may arrive. `kind` is `None` for the messages of a stream, and `free_bytes` returns what the server has left.
    pub(super) async fn enter(
        &self,
        bytes: usize,
        kind: Option<Kind>,
        free_bytes: impl Fn() -> usize,
    ) -> OwnedSemaphorePermit {
        let mut _first = None;
        if let Some(kind) = kind {
            _first = Some(self.lines[kind as usize].lock().await);
            self.until_released(bytes, kind, free_bytes).await;
        }
        let max_bytes = self.max_arriving_bytes;
        loop {
            let arriving = Arc::clone(&lock(&self.arriving));
            let mut entered =
                pin!(Arc::clone(&arriving).acquire_many_owned(bytes.min(max_bytes) as u32));
            loop {
                let before = self.reads.load(Relaxed);
                match timeout(
                    PAUSE * (1 << self.pauses.load(Relaxed).min(6)),
                    &mut entered,
                )
                .await
                {
                    Ok(Ok(permit)) => return permit,
                    Ok(Err(_)) => break,
                    // The senders or the readers of the earlier messages have paused. Those messages then no longer count here.
                    Err(_) if self.reads.load(Relaxed) == before => {
                        *lock(&self.arriving) = Arc::new(Semaphore::new(max_bytes));
                        self.pauses.fetch_add(1, Relaxed);
                        arriving.close();
                    }
                    Err(_) => {}
                }
            }
        }
    }

    /// Waits while the message might be refused, because a caller may use only as much as remains free.
    async fn until_released(&self, bytes: usize, kind: Kind, free_bytes: impl Fn() -> usize) {
        static LOG: LogLimiter = LogLimiter::new();
        let weight = match kind {
            Kind::Answered => 1,
            Kind::Oneway => 2,
        };
        let has_room = || {
            let held_bytes = self.held_bytes.load(Relaxed);
            // As much may wait in the transport as is arriving, and both count twice.
            let needed_bytes = weight * held_bytes + 4 * self.max_arriving_bytes + 2 * bytes;
            (held_bytes == 0 || needed_bytes <= free_bytes()).then_some(())
        };
        while timeout(LONG_WAIT, until(&self.on_released, &has_room))
            .await
            .is_err()
        {
            if let Some(left_out) = LOG.permit() {
                tracing::warn!(
                    held_bytes = self.held_bytes.load(Relaxed),
                    left_out,
                    "large requests wait, because handlers hold the earlier ones of their client (`Router::max_inbound_bytes`)"
                );
            }
        }
    }
}

/// The place of one message in an [`Assembly`].
#[derive(Debug, Default)]
pub(super) enum Place {
    #[default]
    None,
    Awaited(SyncWrapper<BoxFuture<'static, OwnedSemaphorePermit>>),
    Taken {
        _permit: OwnedSemaphorePermit,
    },
}

impl Place {
    /// Completes when more of the message may be read. The first poll calls `enter`.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        assembly: &Assembly,
        enter: impl FnOnce() -> BoxFuture<'static, OwnedSemaphorePermit>,
    ) -> Poll<()> {
        if matches!(self, Self::None) {
            *self = Self::Awaited(SyncWrapper::new(enter()));
        }
        if let Self::Awaited(entered) = self {
            let permit = ready!(entered.get_mut().as_mut().poll(cx));
            *self = Self::Taken { _permit: permit };
        }
        assembly.reads.fetch_add(1, Relaxed);
        Poll::Ready(())
    }
}

/// A large request that has arrived. It delays further ones until this value is dropped.
#[derive(Debug)]
pub(super) struct Held(Arc<Assembly>, usize);

impl Held {
    pub(super) fn new(assembly: &Arc<Assembly>, bytes: usize) -> Self {
        assembly.held_bytes.fetch_add(bytes, Relaxed);
        Self(Arc::clone(assembly), bytes)
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.held_bytes.fetch_sub(self.1, Relaxed);
        self.0.on_released.notify_waiters();
    }
}

/// Size above which a message takes a place. A smaller one fits the window of its stream, so that waiting would save no memory.
pub(super) const ASSEMBLED_BYTES: usize = 512 * 1024;

/// Time without a read after which no message waits for the earlier ones.
const PAUSE: Duration = Duration::from_secs(1);

/// Time after which the log says that requests wait.
const LONG_WAIT: Duration = Duration::from_secs(5);
