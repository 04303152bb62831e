//! [`Upload`]: shows whether the handler of a call keeps up with its requests.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::task::AtomicWaker;
use tokio::sync::{Notify, SetOnce};

use crate::{
    call::BoxFuture,
    message::Status,
    transport::link::wire::{Checkpoint, RequestId},
};

/// The server of a connection, which answers the Pings in streams of requests on its lanes.
pub(crate) trait Pongs: Send + Sync {
    /// Queues the Pong, as soon as a lane has room for it.
    fn pong(&self, id: RequestId, checkpoint: Checkpoint) -> BoxFuture<'static, ()>;
}

/// State that the reader of a stream of requests shares with the server.
pub(crate) struct Upload {
    is_drained: AtomicBool,
    reader: AtomicWaker,
    /// Notified when data may begin to wait.
    on_data: Arc<Notify>,
    pub(super) server: Weak<dyn Pongs>,
    /// Whether the call may use the reserves.
    pub(crate) is_critical: bool,
    /// Set when the call must end, to make room for others.
    pub(crate) evicted: SetOnce<Status>,
    ended: SetOnce<()>,
}

impl Upload {
    pub(crate) fn new(on_data: Arc<Notify>, server: Weak<dyn Pongs>, is_critical: bool) -> Self {
        Self {
            is_drained: AtomicBool::new(false),
            reader: AtomicWaker::new(),
            on_data,
            server,
            is_critical,
            evicted: SetOnce::new(),
            ended: SetOnce::new(),
        }
    }

    /// Returns whether data may wait in the stream. QUIC does not tell how much.
    pub(crate) fn is_unread(&self) -> bool {
        !self.is_drained.load(Relaxed)
    }

    fn set_unread(&self) {
        self.is_drained.store(false, Relaxed);
        self.on_data.notify_one();
    }

    pub(super) fn end(&self) {
        self.is_drained.store(true, Relaxed);
        let _ = self.ended.set(());
    }

    /// Resolves when the reader needs nothing more of the stream.
    pub(crate) async fn ended(&self) {
        self.ended.wait().await;
    }

    /// Reads from the stream. New data is noticed even if the reader is never polled again.
    pub(super) fn poll<T>(
        self: &Arc<Self>,
        cx: &Context<'_>,
        read: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.reader.register(cx.waker());
        self.is_drained.store(true, Relaxed);
        let read = read(&mut Context::from_waker(&Waker::from(Arc::clone(self))));
        if read.is_ready() {
            self.set_unread();
        }
        read
    }
}

impl Wake for Upload {
    fn wake(self: Arc<Self>) {
        self.set_unread();
        self.reader.wake();
    }
}
