//! [`Credit`]: counts the requests that a client has sent and that no handler has read.
//!
//! Unread requests take the window of the connection and the memory of the server. The server's hello says how many bytes of them it
//! takes, and the streams of the connection share that credit. A stream learns what its handler has read from a Ping between its messages,
//! because the server answers only when the handler asks for what follows.
//!
//! A stream without credit sends such a Ping, and waits for the Pong before its next message. So it waits only for its own handler. For
//! example, 300 uploads go to a handler that reads four at a time. The first 48 use up half of the credit, and the others send only a
//! Ping. The four that are read get their Pongs, and use the other half.

use std::{
    collections::HashMap,
    future::poll_fn,
    sync::{Arc, Mutex, OnceLock},
    task::{Poll, Waker},
};

use tokio::sync::Notify;

use super::{
    limits::MAX_CREDIT_BYTES,
    wire::{Checkpoint, RequestId},
};
use crate::platform::{lock, until};

/// The credit of a client's connection.
pub(super) struct Credit {
    /// Set by the hello of a server that answers Pings in streams.
    announced_bytes: OnceLock<usize>,
    /// No stream has more unread than its window.
    window_bytes: u64,
    state: Mutex<State>,
    on_returned: Notify,
}

#[derive(Default)]
struct State {
    used_bytes: u64,
    streams: HashMap<RequestId, Count, foldhash::fast::FixedState>,
}

/// Positions in the counted bytes of one stream.
#[derive(Default)]
struct Count {
    written: u64,
    pinged: u64,
    read: u64,
    writer: Option<Waker>,
}

impl Credit {
    pub(super) fn new(window_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            announced_bytes: OnceLock::new(),
            window_bytes: window_bytes as u64,
            state: Mutex::default(),
            on_returned: Notify::new(),
        })
    }

    pub(super) fn announce(&self, bytes: usize) {
        self.announced_bytes
            .get_or_init(|| bytes.min(MAX_CREDIT_BYTES));
        self.on_returned.notify_waiters();
    }

    #[inline]
    pub(super) fn announced_bytes(&self) -> Option<usize> {
        self.announced_bytes.get().copied()
    }

    /// Records that the handler of a call has read up to this position.
    pub(super) fn on_pong(&self, id: RequestId, position: u64) {
        let mut state = lock(&self.state);
        let Some(count) = state.streams.get_mut(&id) else {
            return;
        };
        let before = self.unread(count, 0);
        count.read = position.clamp(count.read, count.pinged);
        let (returned, writer) = (before - self.unread(count, 0), count.writer.take());
        state.used_bytes -= returned;
        drop(state);
        writer.into_iter().for_each(Waker::wake);
    }

    /// Returns the credit that a stream uses after `more` bytes.
    fn unread(&self, count: &Count, more: u64) -> u64 {
        (count.written + more)
            .saturating_sub(count.read)
            .min(self.window_bytes)
    }
}

/// The use of the credit by the requests of one call. Dropping it returns that part.
pub(super) struct StreamCredit {
    credit: Arc<Credit>,
    id: RequestId,
    /// Bytes that need no credit.
    free_bytes: usize,
    is_counted: bool,
}

/// The answer to a stream that has bytes to send.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Permission {
    Send,
    /// The credit is becoming short, so a Ping follows the bytes.
    SendAndPing(Checkpoint),
    /// The bytes wait for the answer to this Ping.
    Ask(Checkpoint),
}

impl StreamCredit {
    pub(super) fn new(credit: &Arc<Credit>, id: RequestId) -> Self {
        Self {
            credit: Arc::clone(credit),
            id,
            free_bytes: FREE_BYTES,
            is_counted: false,
        }
    }

    /// Takes the credit for the next `bytes`. `is_single` says that they are the only message of their call.
    pub(super) async fn take(&mut self, bytes: usize, is_single: bool) -> Permission {
        if let Some(left) = self.free_bytes.checked_sub(bytes) {
            self.free_bytes = left;
            return Permission::Send;
        }
        let credit = Arc::clone(&self.credit);
        until(&credit.on_returned, || match credit.announced_bytes() {
            Some(total_bytes) => Some(self.try_take(bytes, total_bytes)),
            // A server that announces no credit makes room for streams itself, but reads only a few single messages at a time.
            None if is_single => {
                let is_refused =
                    matches!(self.try_take(bytes, MAX_CREDIT_BYTES), Permission::Ask(_));
                (!is_refused).then_some(Permission::Send)
            }
            None => Some(Permission::Send),
        })
        .await
    }

    fn try_take(&mut self, bytes: usize, total_bytes: usize) -> Permission {
        let (credit, total_bytes) = (&self.credit, total_bytes as u64);
        let State {
            used_bytes,
            streams,
        } = &mut *lock(&credit.state);
        self.is_counted = true;
        let count = streams.entry(self.id).or_default();
        let more = credit.unread(count, bytes as u64) - credit.unread(count, 0);
        let position = count.written + bytes as u64;
        // Streams that nobody reads leave half of the credit to the others.
        let limit = if count.read > 0 {
            total_bytes
        } else {
            total_bytes / 2
        };
        if more > 0 && *used_bytes > 0 && *used_bytes + more > limit {
            count.pinged = position;
            return Permission::Ask(Checkpoint {
                position,
                next_bytes: bytes,
            });
        }
        (count.written, *used_bytes) = (position, *used_bytes + more);
        if *used_bytes <= total_bytes / 4 || count.pinged > count.read {
            return Permission::Send;
        }
        count.pinged = position;
        Permission::SendAndPing(Checkpoint {
            position,
            next_bytes: 0,
        })
    }

    /// Waits for the answer to [`Permission::Ask`].
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(super) async fn answered(&mut self, asked: Checkpoint) {
        poll_fn(|cx| {
            let mut state = lock(&self.credit.state);
            let count = state.streams.entry(self.id).or_default();
            if count.read < asked.position {
                count.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            count.written = asked.position;
            Poll::Ready(())
        })
        .await;
        self.free_bytes = FREE_BYTES;
    }

    /// Returns whether the server reports what it has read. The credit is then needed until the call ends.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_counted && self.credit.announced_bytes().is_some()
    }
}

impl Drop for StreamCredit {
    fn drop(&mut self) {
        if !self.is_counted {
            return;
        }
        let mut state = lock(&self.credit.state);
        if let Some(count) = state.streams.remove(&self.id) {
            state.used_bytes -= self.credit.unread(&count, 0);
        }
        drop(state);
        self.credit.on_returned.notify_waiters();
    }
}

/// Bytes that a stream sends without credit at its beginning, and after each answer that it has waited for.
const FREE_BYTES: usize = 4 * 1024;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const KIB: usize = 1024;

    fn streams(credit: &Arc<Credit>, count: u8) -> Vec<StreamCredit> {
        (0..count)
            .map(|it| StreamCredit::new(credit, RequestId([it; 16])))
            .collect()
    }

    fn take(stream: &mut StreamCredit, bytes: usize) -> Permission {
        stream.take(bytes, false).now_or_never().unwrap()
    }

    #[test]
    fn unread_streams_leave_credit_to_a_stream_that_is_read() {
        let credit = Credit::new(100 * KIB);
        credit.announce(800 * KIB);
        let mut streams = streams(&credit, 6);
        let taken = Vec::from_iter(streams.iter_mut().map(|it| take(it, 1000 * KIB)));
        assert!(matches!(
            taken[..],
            [
                Permission::Send,
                Permission::Send,
                Permission::SendAndPing(_),
                Permission::SendAndPing(_),
                Permission::Ask(_),
                Permission::Ask(_)
            ]
        ));
        let (Permission::Ask(asked), last) = (&taken[5], &mut streams[5]) else {
            unreachable!()
        };
        assert!(last.answered(*asked).now_or_never().is_none());
        credit.on_pong(last.id, asked.position);
        last.answered(*asked).now_or_never().unwrap();
        assert!(matches!(take(last, 1000 * KIB), Permission::SendAndPing(_)));
        assert_eq!(
            take(last, 1000 * KIB),
            Permission::Send,
            "its window bounds a stream"
        );
        drop(streams);
        assert_eq!(lock(&credit.state).used_bytes, 0);
    }

    #[test]
    fn a_pong_confirms_no_more_than_was_asked() {
        let credit = Credit::new(100 * KIB);
        credit.announce(800 * KIB);
        let stream = &mut streams(&credit, 1)[0];
        assert_eq!(take(stream, 50 * KIB), Permission::Send);
        credit.on_pong(stream.id, u64::MAX);
        assert_eq!(lock(&credit.state).used_bytes, 50 * KIB as u64);
    }

    #[test]
    fn without_credit_single_messages_take_turns() {
        let credit = Credit::new(MAX_CREDIT_BYTES);
        let mut streams = streams(&credit, 3);
        let mut single = |at: usize| streams[at].take(10 << 20, true).now_or_never();
        assert_eq!(
            [single(0), single(1), single(2)],
            [Some(Permission::Send), Some(Permission::Send), None]
        );
        streams.remove(0);
        assert_eq!(
            streams[1].take(10 << 20, true).now_or_never(),
            Some(Permission::Send)
        );
    }
}
