//! [`Upload`]: shows whether the handler of a call keeps up with its requests.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures_util::task::AtomicWaker;
use tokio::sync::SetOnce;

use crate::status::Status;

/// State that the reader of a stream of requests shares with the server.
#[derive(Default)]
pub(crate) struct Upload {
    is_drained: AtomicBool,
    reader: AtomicWaker,
    /// Set when the call must end, to make room for others.
    pub(crate) evicted: SetOnce<Status>,
}

impl Upload {
    /// Returns whether data may wait in the stream. QUIC does not tell how much.
    pub(crate) fn is_unread(&self) -> bool {
        !self.is_drained.load(Relaxed)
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
            self.is_drained.store(false, Relaxed);
        }
        read
    }
}

impl Wake for Upload {
    fn wake(self: Arc<Self>) {
        self.is_drained.store(false, Relaxed);
        self.reader.wake();
    }
}
