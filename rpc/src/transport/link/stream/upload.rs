//! [`Upload`]: shows whether the handler of a call keeps up with its requests.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::task::AtomicWaker;
use tokio::sync::{Notify, SetOnce};

use crate::message::Status;

/// State that the reader of a stream of requests shares with the server.
pub(crate) struct Upload {
    is_drained: AtomicBool,
    reader: AtomicWaker,
    /// Notified when data may begin to wait.
    on_data: Arc<Notify>,
    /// Whether the call may use the reserves.
    pub(crate) is_critical: bool,
    /// Set when the call must end, to make room for others.
    pub(crate) evicted: SetOnce<Status>,
}

impl Upload {
    pub(crate) fn new(on_data: Arc<Notify>, is_critical: bool) -> Self {
        Self {
            is_drained: AtomicBool::new(false),
            reader: AtomicWaker::new(),
            on_data,
            is_critical,
            evicted: SetOnce::new(),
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
