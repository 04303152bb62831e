//! [`Output`]: the standard output of a child, written by a thread of its own.
//!
//! The threads of `tokio::fs` can all be busy with blocking work, and a handler can block the whole runtime. Neither must make the
//! parent take the child for dead. While input waits for the runtime, the thread therefore sends frames that receivers ignore.

use std::{
    fs::File,
    io::{self, ErrorKind, IoSlice, Write as _},
    mem,
    pin::Pin,
    sync::{Arc, Condvar, Mutex, PoisonError},
    task::{Context, Poll, Waker},
    thread,
    time::Duration,
};

use tokio::io::AsyncWrite;

use crate::{
    platform::lock,
    transport::grpc::http2::{FrameScanner, IGNORED},
};

pub(super) struct Output(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The bytes that the thread has not taken yet.
    queued: Vec<u8>,
    is_writing: bool,
    is_dropped: bool,
    error: Option<ErrorKind>,
    waker: Option<Waker>,
}

impl Output {
    /// `has_unread_input` returns whether the runtime has left input of the parent unread.
    pub(super) fn start(
        file: File,
        has_unread_input: impl Fn() -> bool + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let of_thread = Arc::clone(&shared);
        thread::Builder::new()
            .name("rpc-stdout".into())
            .spawn(move || of_thread.write(file, has_unread_input))?;
        Ok(Self(shared))
    }

    /// Runs `change` when `is_ready` holds.
    fn poll<T>(
        &self,
        cx: &Context<'_>,
        is_ready: fn(&State) -> bool,
        change: impl FnOnce(&mut State) -> T,
    ) -> Poll<io::Result<T>> {
        let mut state = lock(&self.0.state);
        if let Some(error) = state.error {
            return Poll::Ready(Err(error.into()));
        }
        if !is_ready(&state) {
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(Ok(change(&mut state)))
    }
}

impl Shared {
    fn write(&self, mut file: File, has_unread_input: impl Fn() -> bool) {
        // `None` before the SETTINGS, which must be the first frame.
        let (mut frames, mut bytes) = (None::<FrameScanner>, Vec::new());
        loop {
            let is_idle = |state: &mut State| state.queued.is_empty() && !state.is_dropped;
            let waited =
                self.changed
                    .wait_timeout_while(lock(&self.state), HEARTBEAT_INTERVAL, is_idle);
            let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            bytes.clear();
            mem::swap(&mut bytes, &mut state.queued);
            if bytes.is_empty() && state.is_dropped {
                return;
            }
            state.is_writing = true;
            drop(state);

            if !bytes.is_empty() {
                frames.get_or_insert_default().skip(&bytes);
            } else if frames.as_ref().is_some_and(FrameScanner::is_between_frames)
                && has_unread_input()
            {
                bytes.extend(HEARTBEAT);
            }
            let error = file.write_all(&bytes).err().map(|error| error.kind());

            let mut state = lock(&self.state);
            (state.is_writing, state.error) = (false, error);
            let waker = state.waker.take();
            drop(state);
            if let Some(waker) = waker {
                waker.wake();
            }
            if error.is_some() {
                return;
            }
        }
    }
}

impl AsyncWrite for Output {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    /// Takes all bytes, so that a runtime that blocks afterwards has not left half a frame.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.poll(
            cx,
            |state| state.queued.len() < MAX_QUEUED_BYTES,
            |state| state.queued.write_vectored(slices),
        )?;
        self.0.changed.notify_one();
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(
            cx,
            |state| state.queued.is_empty() && !state.is_writing,
            |_| (),
        )
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        lock(&self.0.state).is_dropped = true;
        self.0.changed.notify_one();
    }
}

/// An empty frame of an unassigned type.
const HEARTBEAT: [u8; 9] = [0, 0, 0, IGNORED, 0, 0, 0, 0, 0];

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// Size from which further writes wait for the thread.
const MAX_QUEUED_BYTES: usize = 256 * 1024;
