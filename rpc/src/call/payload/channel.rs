//! [`Sender`]: feeds a stream from another task, and tells the reader whether the stream is complete.

use std::{
    fmt,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    thread,
};

use futures_core::Stream;
use futures_util::task::AtomicWaker;
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::message::{Result, Status};

/// Feeds a [`Streaming`](crate::Streaming) from another task.
///
/// [`finish`](Self::finish) completes the stream, and [`fail`](Self::fail) ends it with an error.
/// A sender that is dropped without either ends the stream with `UNKNOWN`. In [`Streaming::spawn`](crate::Streaming::spawn), the result of the
/// producer decides instead, except for senders that outlive it.
///
/// Clones feed the same stream, which ends when the last of them is gone. Each clone must call
/// `finish`. A clone that fails ends the stream for all.
pub struct Sender<T, E = Status> {
    items: mpsc::Sender<Result<T, E>>,
    /// Reason why the stream is incomplete. It needs no room in the buffer, and is set before
    /// `items` is dropped. A reader that has seen the end of the items therefore sees the reason.
    interruption: Arc<Interruption>,
    duty: Duty,
}

/// What it means if a sender is dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    /// The stream is incomplete.
    MustFinish,
    /// The result of the producer covers this sender, unless the producer has returned already.
    Lent,
    Finished,
}

#[derive(Default)]
struct Interruption {
    reason: OnceLock<&'static str>,
    reader: AtomicWaker,
    has_producer_returned: AtomicBool,
}

impl<T, E> Sender<T, E> {
    /// Sends one item. Waits while the buffer is full.
    ///
    /// # Errors
    /// Returns `CANCELLED` if the stream was dropped. The caller should stop producing items.
    ///
    /// # Cancel safety
    /// If the future is dropped, the item was not sent.
    pub async fn send(&self, item: T) -> Result<()> {
        self.push(Ok(item)).await
    }

    /// Sends one item if the buffer has room.
    ///
    /// # Errors
    /// Returns the item if the buffer is full or the stream was dropped.
    pub fn try_send(&self, item: T) -> Result<(), TrySendError<T>> {
        match self.items.try_reserve() {
            Ok(room) => room.send(Ok(item)),
            Err(TrySendError::Full(())) => return Err(TrySendError::Full(item)),
            Err(TrySendError::Closed(())) => return Err(TrySendError::Closed(item)),
        }
        Ok(())
    }

    /// Sends one item from synchronous code. Blocks the thread while the buffer is full.
    ///
    /// # Errors
    /// Returns `CANCELLED` if the stream was dropped.
    ///
    /// # Panics
    /// Panics if it is called in an async task.
    #[track_caller]
    pub fn blocking_send(&self, item: T) -> Result<()> {
        self.items.blocking_send(Ok(item)).map_err(|_| unread())
    }

    /// Completes the stream after the items that were sent, once all clones have done the same.
    pub fn finish(mut self) {
        self.duty = Duty::Finished;
    }

    /// Ends the stream with an error. Waits while the buffer is full.
    ///
    /// # Errors
    /// Returns `CANCELLED` if the stream was dropped.
    ///
    /// # Cancel safety
    /// If the future is dropped, the stream ends with `UNKNOWN` instead of `error`.
    pub fn fail(mut self, error: E) -> impl Future<Output = Result<()>> {
        self.duty = Duty::MustFinish;
        async move {
            self.push(Err(error)).await?;
            self.finish();
            Ok(())
        }
    }

    /// Completes when the stream is dropped.
    pub async fn closed(&self) {
        self.items.closed().await;
    }

    /// Completes the stream for its producer, and for the senders that the producer has dropped.
    pub(super) fn finish_lent(self) {
        self.interruption
            .has_producer_returned
            .store(true, Ordering::Release);
        self.finish();
    }

    /// Returns the sender of a producer, which may be dropped without `finish` until the producer returns.
    pub(super) fn lend(&self) -> Self {
        let mut sender = self.clone();
        sender.duty = Duty::Lent;
        sender
    }

    async fn push(&self, item: Result<T, E>) -> Result<()> {
        self.items.send(item).await.map_err(|_| unread())
    }
}

fn unread() -> Status {
    Status::cancelled("the stream is no longer read")
}

impl<T, E> Clone for Sender<T, E> {
    fn clone(&self) -> Self {
        Self {
            items: self.items.clone(),
            interruption: Arc::clone(&self.interruption),
            duty: self.duty,
        }
    }
}

impl<T, E> Drop for Sender<T, E> {
    fn drop(&mut self) {
        let reason = if thread::panicking() {
            "the stream is incomplete: its producer panicked"
        } else if self.duty == Duty::MustFinish {
            "the stream is incomplete: its producer stopped without finishing it"
        } else if self.duty == Duty::Lent
            && self
                .interruption
                .has_producer_returned
                .load(Ordering::Acquire)
        {
            "the stream is incomplete: a sender has outlived its producer, and has not called `finish`"
        } else {
            return;
        };
        let _ = self.interruption.reason.set(reason);
        self.interruption.reader.wake();
    }
}

impl<T, E> fmt::Debug for Sender<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender").finish_non_exhaustive()
    }
}

/// Creates a sender and its stream.
pub(super) fn channel<T, E: From<Status>>(
    capacity: usize,
) -> (Sender<T, E>, impl Stream<Item = Result<T, E>>) {
    let (items, received) = mpsc::channel(capacity);
    let sender = Sender {
        items,
        interruption: Arc::default(),
        duty: Duty::MustFinish,
    };
    let receiver = Receiver {
        items: received,
        interruption: Some(Arc::clone(&sender.interruption)),
    };
    (sender, receiver)
}

struct Receiver<T, E> {
    items: mpsc::Receiver<Result<T, E>>,
    /// `None` after the end was reported.
    interruption: Option<Arc<Interruption>>,
}

impl<T, E: From<Status>> Stream for Receiver<T, E> {
    type Item = Result<T, E>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        let Some(interruption) = &this.interruption else {
            return Poll::Ready(None);
        };
        let mut polled = this.items.poll_recv(cx);
        if polled.is_pending() {
            interruption.reader.register(cx.waker());
        }
        let reason = interruption.reason.get().copied();
        if reason.is_some() {
            // The other senders stop, and the buffered items are still read.
            this.items.close();
            if polled.is_pending() {
                polled = this.items.poll_recv(cx);
            }
        }
        if let Poll::Ready(None | Some(Err(_))) = polled {
            this.items.close();
            this.interruption = None;
        }
        polled.map(|item| item.or_else(|| Some(Err(Status::unknown(reason?).into()))))
    }
}
