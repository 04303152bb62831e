//! [`LastTurn`]: lets the calls of a connection share a write.

use std::{
    mem,
    task::{Context, Poll},
};

use super::traffic::Traffic;
use crate::platform::wake_last;

/// Delays the task of a connection until the other tasks that are ready have run.
///
/// `h2` wakes the task for the first frame that a call queues, and tokio runs a woken task next. Each call would then have a system call and
/// a packet of its own. The delay needs no timer, and a call that is alone is not delayed.
#[derive(Debug, Default)]
pub(crate) struct LastTurn {
    has_yielded: bool,
    /// Bytes that the connection had transferred before its last turn.
    total_bytes: usize,
}

impl LastTurn {
    pub(crate) const fn has_yielded(&self) -> bool {
        self.has_yielded
    }

    /// Returns `Ready` when the task should poll `h2`.
    pub(crate) fn poll(&mut self, cx: &Context<'_>, calls: usize, traffic: &Traffic) -> Poll<()> {
        let before = mem::replace(&mut self.total_bytes, traffic.total_bytes());
        let is_bulk = self.total_bytes.wrapping_sub(before) >= calls * BULK_BYTES;
        if mem::take(&mut self.has_yielded) || calls <= 1 || is_bulk {
            return Poll::Ready(());
        }
        self.has_yielded = true;
        wake_last(cx.waker());
        Poll::Pending
    }
}

/// Bytes per call and turn from which on packets are full without a delay.
const BULK_BYTES: usize = 8 * 1024;
