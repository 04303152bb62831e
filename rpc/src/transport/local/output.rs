//! [`Output`]: the standard output of a child, with a thread that writes what the runtime cannot write at once.
//!
//! The threads of `tokio::fs` can all be busy with blocking work, and a handler can block the whole runtime. Neither must make the
//! parent take the child for dead. While input waits for the runtime, the thread therefore sends frames that receivers ignore.
//!
//! On Windows, a parent writes the input of its child in the same way, without such frames.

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
    transport::stream::{FrameScanner, IGNORED},
};

pub(super) struct Output {
    shared: Arc<Shared>,
    /// The same output as a file that does not block, if the system has one.
    direct: Option<File>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The bytes that the thread has not taken yet.
    queued: Vec<u8>,
    /// Follows all bytes that were accepted. `None` before the SETTINGS, which must be the first frame.
    frames: Option<FrameScanner>,
    is_writing: bool,
    is_dropped: bool,
    error: Option<ErrorKind>,
    waker: Option<Waker>,
}

impl State {
    const fn is_flushed(&self) -> bool {
        self.queued.is_empty() && !self.is_writing
    }
}

impl Output {
    /// `has_unread_input` returns whether the runtime has left input of the parent unread.
    pub(super) fn start(
        file: File,
        direct: Option<File>,
        has_unread_input: impl Fn() -> bool + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let of_thread = Arc::clone(&shared);
        thread::Builder::new()
            .name("rpc-stdout".into())
            .spawn(move || of_thread.write(file, has_unread_input))?;
        Ok(Self { shared, direct })
    }

    /// Runs `change` when `is_ready` holds.
    fn poll<T>(
        &self,
        cx: &Context<'_>,
        is_ready: fn(&State) -> bool,
        change: impl FnOnce(&mut State) -> T,
    ) -> Poll<io::Result<T>> {
        let mut state = lock(&self.shared.state);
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
        let mut bytes = Vec::new();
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
            let frames = state.frames.as_ref();
            if bytes.is_empty()
                && frames.is_some_and(FrameScanner::is_between_frames)
                && has_unread_input()
            {
                bytes.extend(HEARTBEAT);
            }
            state.is_writing = true;
            drop(state);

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
        let write = |state: &mut State| {
            let direct = self.direct.as_ref().filter(|_| state.is_flushed());
            // The thread reports an error when it tries the same bytes.
            let written = direct.and_then(|mut file| file.write_vectored(slices).ok());
            let mut written_bytes = written.unwrap_or(0);
            for slice in slices {
                state.frames.get_or_insert_default().skip(slice);
                state
                    .queued
                    .extend_from_slice(&slice[written_bytes.min(slice.len())..]);
                written_bytes = written_bytes.saturating_sub(slice.len());
            }
            if !state.queued.is_empty() {
                self.shared.changed.notify_one();
            }
            slices.iter().map(|slice| slice.len()).sum()
        };
        self.poll(cx, |state| state.queued.len() < MAX_QUEUED_BYTES, write)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(cx, State::is_flushed, |_| ())
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        lock(&self.shared.state).is_dropped = true;
        self.shared.changed.notify_one();
    }
}

/// An empty frame of an unassigned type.
const HEARTBEAT: [u8; 9] = [0, 0, 0, IGNORED, 0, 0, 0, 0, 0];

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// Size from which further writes wait for the thread.
const MAX_QUEUED_BYTES: usize = 256 * 1024;
