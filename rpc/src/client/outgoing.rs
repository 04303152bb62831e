//! [`Requests`]: the request stream of a call on the client, and [`Progress`]: its state, for the task that waits for the response.

use std::{
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context as TaskContext, Poll, Waker},
};

use crate::{
    call::{Amount, BodyStream, CallError, Encoded, Part, catch},
    message::{Result, Status},
    platform::lock,
};

/// Encodes the messages of a request stream.
///
/// No transport can carry an error in a request stream. The first error therefore cancels the call and is stored in `progress`, from where
/// the client returns it to the caller.
pub(super) struct Requests<Q: 'static, E> {
    pub(super) stream: Encoded<Q, E>,
    pub(super) path: &'static str,
    pub(super) progress: Arc<Progress>,
}

impl<Q: 'static, E> Unpin for Requests<Q, E> {}

impl<Q: Send + 'static, E: CallError> BodyStream for Requests<Q, E> {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
        amount: Amount,
    ) -> Poll<Result<Part>> {
        let this = &mut *self;
        // A stream that lets other tasks run is not idle.
        let yields = this.stream.yields && amount == Amount::Ready;
        let polled = catch(this.path, "request stream", || this.stream.poll(cx, amount))
            .unwrap_or_else(|panicked| this.stream.fail(panicked));
        if yields && polled.is_pending() {
            return Poll::Pending;
        }
        this.watch(polled).map(Part::of)
    }
}

impl<Q: 'static, E> Requests<Q, E> {
    fn watch<T>(&self, polled: Poll<Option<Result<T>>>) -> Poll<Option<Result<T>>> {
        match polled {
            Poll::Pending => {
                self.progress.note_idle();
                Poll::Pending
            }
            Poll::Ready(Some(Err(status))) => {
                // The handler may have begun, whatever the source of the requests reports.
                self.progress.fail(status.of_other_call());
                let status = format!("{}: the request stream failed", self.path);
                Poll::Ready(Some(Err(Status::cancelled(status))))
            }
            ready => ready,
        }
    }
}

/// State of a request stream, shared with the task that waits for the response.
#[derive(Debug, Default)]
pub(super) struct Progress {
    has_been_idle: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The error of the request stream, until it was returned to the caller.
    failure: Option<Status>,
    waker: Option<Waker>,
}

impl Progress {
    fn fail(&self, status: Status) {
        self.update(|state| {
            state.failure.get_or_insert(status);
        });
    }

    /// Records that the request stream had no message to send when it was polled.
    fn note_idle(&self) {
        if !self.has_been_idle() && !self.has_been_idle.swap(true, Ordering::AcqRel) {
            self.update(|_| {});
        }
    }

    /// Returns whether the request stream was ever polled without having a message to send.
    pub(super) fn has_been_idle(&self) -> bool {
        self.has_been_idle.load(Ordering::Acquire)
    }

    /// Returns the error of the request stream. The error is returned only once.
    ///
    /// Otherwise the task of `cx` is woken when the stream fails or first has nothing to send. Only the last registered task is woken. A
    /// caller that also checks [`has_been_idle`](Self::has_been_idle) must do so after this method: `note_idle` sets the flag before it
    /// takes the lock, so that the caller either sees the flag or has already registered the waker that `note_idle` wakes.
    pub(super) fn poll_failure(&self, cx: &mut TaskContext<'_>) -> Poll<Status> {
        let mut state = lock(&self.state);
        if let Some(status) = state.failure.take() {
            return Poll::Ready(status);
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            None => state.waker = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let waker = {
            let mut state = lock(&self.state);
            change(&mut state);
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
