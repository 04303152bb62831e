//! [`lend`]: lets a request stream end with its call, whichever task reads it.
//!
//! The stream is code of the caller, and may end this very call. So it is polled and dropped outside of the lock.

use std::{
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

use crate::{
    message::{Result, Status},
    platform::lock,
};

/// Returns the handles of the reader and of the call.
pub(crate) fn lend<B>(body: B) -> (SharedBody<B>, BodyGuard<B>) {
    let state = Arc::new(Mutex::new(State {
        body: Some(body),
        has_ended: false,
        is_changing: false,
        reader: None,
    }));
    (SharedBody(Arc::clone(&state)), BodyGuard(Some(state)))
}

struct State<B> {
    /// `None` while the body is in use, after it has panicked, and after the call has ended.
    body: Option<B>,
    has_ended: bool,
    is_changing: bool,
    reader: Option<Waker>,
}

pub(crate) struct SharedBody<B>(Arc<Mutex<State<B>>>);

impl<B> SharedBody<B> {
    /// Polls the body, or fails with `CANCELLED` if the call has ended or the body has panicked.
    pub(crate) fn poll<T>(
        &self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut B, &mut Context<'_>) -> Poll<T>,
    ) -> Poll<Result<T>> {
        let mut state = lock(&self.0);
        let (mut body, mut polled) = (state.body.take(), Poll::Pending);
        if let Some(body) = &mut body {
            drop(state);
            polled = poll(body, cx);
            state = lock(&self.0);
        }
        if state.has_ended || (body.is_none() && !state.is_changing) {
            drop(state);
            return Poll::Ready(Err(Status::cancelled("the call has ended")));
        }
        state.body = body;
        if polled.is_pending() {
            state.reader = Some(cx.waker().clone());
        }
        polled.map(Ok)
    }

    #[cfg(feature = "grpc")]
    pub(crate) fn is(&self, condition: impl FnOnce(&B) -> bool) -> bool {
        lock(&self.0).body.as_ref().is_some_and(condition)
    }
}

/// Drops the body when it is dropped.
pub(crate) struct BodyGuard<B>(Option<Arc<Mutex<State<B>>>>);

impl<B> BodyGuard<B> {
    /// Lets the body outlive the call. See `Streams::keeps_sending`.
    pub(crate) fn give_away(mut self) {
        self.0 = None;
    }

    /// Changes the body if it is not in use and meets the condition. The reader waits meanwhile.
    pub(crate) fn change_if(
        &self,
        condition: impl FnOnce(&mut B) -> bool,
        change: impl FnOnce(&mut B),
    ) {
        let Some(shared) = &self.0 else { return };
        let mut state = lock(shared);
        let Some(mut body) = state.body.take_if(condition) else {
            return;
        };
        state.is_changing = true;
        drop(state);
        change(&mut body);
        let mut state = lock(shared);
        (state.body, state.is_changing) = (Some(body), false);
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
    }
}

impl<B> Drop for BodyGuard<B> {
    fn drop(&mut self) {
        let Some(shared) = &self.0 else { return };
        let mut state = lock(shared);
        state.has_ended = true;
        let (body, reader) = (state.body.take(), state.reader.take());
        drop(state);
        drop(body);
        reader.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;
    use crate::message::Code;

    fn read(shared: &SharedBody<u8>, read: fn(u8) -> u8) -> Poll<Result<u8, Code>> {
        let cx = &mut Context::from_waker(Waker::noop());
        shared
            .poll(cx, |body, _| Poll::Ready(read(*body)))
            .map_err(|status| status.code())
    }

    #[test]
    fn the_reader_waits_for_a_change() {
        let (shared, guard) = lend(1);
        guard.change_if(
            |_| true,
            |body| {
                assert_eq!(read(&shared, |it| it), Poll::Pending);
                *body = 2;
            },
        );
        assert_eq!(read(&shared, |it| it), Poll::Ready(Ok(2)));
    }

    #[test]
    fn the_reader_does_not_wait_for_a_body_that_has_panicked() {
        let (shared, _lender) = lend(1);
        assert!(catch_unwind(|| read(&shared, |_| panic!("in the stream"))).is_err());
        assert_eq!(read(&shared, |it| it), Poll::Ready(Err(Code::Cancelled)));
    }
}
