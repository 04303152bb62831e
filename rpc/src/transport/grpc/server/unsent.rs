//! [`Unsent`]: counts the bytes of a response that the server still holds.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;

/// Counters that the task of a call shares with the task of its connection.
///
/// `AtomicWaker` orders the relaxed counters: a task that registers after a wake-up sees the counts
/// that preceded it.
#[derive(Default)]
pub(super) struct Unsent {
    /// This counter and `sent_bytes` wrap around.
    passed_bytes: AtomicUsize,
    sent_bytes: AtomicUsize,
    held_bytes: AtomicUsize,
    sender: AtomicWaker,
}

impl Unsent {
    /// Counts bytes that were passed on to be sent.
    pub(super) fn pass(&self, bytes: usize) {
        self.passed_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts bytes that were written to the socket.
    pub(super) fn advance(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts the discarded rest of a chunk as sent, and wakes the waiting task.
    pub(super) fn end_chunk(&self, rest_bytes: usize) {
        if rest_bytes > 0 {
            self.advance(rest_bytes);
        }
        self.sender.wake();
    }

    /// Sets the number of bytes that the body of the response holds in addition.
    pub(super) fn hold(&self, bytes: usize) {
        self.held_bytes.store(bytes, Relaxed);
    }

    pub(super) fn sent_bytes(&self) -> usize {
        self.sent_bytes.load(Relaxed)
    }

    pub(super) fn bytes(&self) -> usize {
        let sent_bytes = self.sent_bytes();
        self.passed_bytes.load(Relaxed).wrapping_sub(sent_bytes) + self.held_bytes.load(Relaxed)
    }

    /// Completes when at most `rest_bytes` are left.
    pub(super) fn poll_sent(&self, cx: &Context<'_>, rest_bytes: usize) -> Poll<()> {
        if self.bytes() > rest_bytes {
            self.sender.register(cx.waker());
            // The response may have been sent before the task was registered.
            if self.bytes() > rest_bytes {
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }
}
