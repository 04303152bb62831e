//! Client side of the baselines with coalesced frames: pending calls, and frames to be written.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf, Bytes, BytesMut};
use tokio::{
    sync::{Notify, oneshot},
    task::JoinSet,
};

use super::frame::{Frames, Operation, put_frame};
use crate::{Outcome, workloads::Client};

/// Pending calls of one stream, which the callers, the reader and the writer share.
#[derive(Debug, Default)]
pub(crate) struct Callers {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct State {
    out: BytesMut,
    waiting: Vec<Option<oneshot::Sender<Bytes>>>,
    free: Vec<usize>,
}

impl Callers {
    /// Queues a request frame for the writer. Returns the receiver of the response.
    fn ask(&self, operation: Operation, payload: &[u8]) -> oneshot::Receiver<Bytes> {
        let (sender, receiver) = oneshot::channel();
        self.lock(|state| {
            let call = state.free.pop().unwrap_or_else(|| {
                state.waiting.push(None);
                state.waiting.len() - 1
            });
            state.waiting[call] = Some(sender);
            put_frame(&mut state.out, call as u64, operation, payload);
        });
        self.wake.notify_one();
        receiver
    }

    /// Waits for frames and returns all that are queued.
    pub(crate) async fn to_write(&self) -> Bytes {
        loop {
            self.wake.notified().await;
            // Other ready tasks add their frames first, so that one write contains all of them.
            tokio::task::yield_now().await;
            let frames = self.lock(|state| state.out.split().freeze());
            if !frames.is_empty() {
                return frames;
            }
        }
    }

    /// Passes each complete response to its caller.
    pub(crate) fn answered(&self, frames: &mut Frames) {
        self.lock(|state| {
            while let Some((call, _, payload)) = frames.next() {
                let call = usize::try_from(call).unwrap_or(usize::MAX);
                if let Some(waiting) = state.waiting.get_mut(call).and_then(Option::take) {
                    state.free.push(call);
                    let _ = waiting.send(payload);
                }
            }
        });
    }

    fn lock<T>(&self, f: impl FnOnce(&mut State) -> T) -> T {
        f(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Client of a baseline with coalesced frames. Dropping the last clone closes the connection.
#[derive(Clone, Debug)]
pub(crate) struct RawClient {
    callers: Arc<Callers>,
    _ends: Arc<JoinSet<Outcome<()>>>,
}

impl RawClient {
    /// Creates a client. `ends` contains the tasks that write requests and read responses.
    pub(crate) fn new(callers: Arc<Callers>, ends: JoinSet<Outcome<()>>) -> Self {
        Self {
            callers,
            _ends: Arc::new(ends),
        }
    }
}

impl Client for RawClient {
    async fn echo(&self, payload: Bytes) -> Outcome<Bytes> {
        Ok(self.callers.ask(Operation::Echo, &payload).await?)
    }

    async fn upload(&self, payload: Bytes) -> Outcome<u64> {
        let mut answer = self.callers.ask(Operation::Upload, &payload).await?;
        Ok(answer.try_get_u64()?)
    }

    async fn download(&self, bytes: u64) -> Outcome<Bytes> {
        let request = bytes.to_be_bytes();
        Ok(self.callers.ask(Operation::Download, &request).await?)
    }
}
