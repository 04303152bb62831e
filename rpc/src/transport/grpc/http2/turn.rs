//! [`LastTurn`]: lets the calls of a connection share a write.

use std::{
    mem,
    pin::pin,
    task::{Context, Poll},
};

use tokio::task::yield_now;

/// Delays the task of a connection until the other tasks that are ready have run.
///
/// `h2` wakes the task for the first frame that a call queues, and tokio runs a woken task next. Each call would then have a system call and
/// a packet of its own. The delay needs no timer, and a call that is alone is not delayed.
#[derive(Debug, Default)]
pub(crate) struct LastTurn {
    has_yielded: bool,
}

impl LastTurn {
    /// Returns `Ready` when the task should poll `h2`.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, calls: usize) -> Poll<()> {
        if mem::take(&mut self.has_yielded) || calls <= 1 {
            return Poll::Ready(());
        }
        self.has_yielded = true;
        pin!(yield_now()).poll(cx)
    }
}
