//! One lane of a client's connection: its task, and the responses to its calls.

use std::{
    mem::DropGuard,
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use bytes::Bytes;

use super::{
    calls::{Answer, Calls, fail_all},
    state::{LaneOutbox, ReadingTask, State},
    yielding::Yielding,
};
use crate::{
    call::encoding::{Encoding, listed},
    message::{Codec, Priority, Result, SizeLimits, Status},
    platform::{spawn, text::OneLine, timeout, until},
    transport::link::{
        io::{Broken, Link, SendHalf, StreamCode},
        lane::{Frames, Inbox, LaneEnd, Outbox, Pump, SharedPump},
        ping::HELLO_ID,
        stream::{FrameReader, ReadError, Side, read_status, set_priority, wire_status},
        wire::{
            Checkpoint, Confirmation, FrameType, Header, Hello, Mark, RequestId, StatusHead,
            WireError, split_call,
        },
    },
};

/// Maximum time between the end of a lane by the server and the end of the connection.
///
/// The code with which a server closes the connection says whether it has begun the calls that it did not answer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Lane as the calls see it.
pub(super) struct Lane<L: Link> {
    pub(super) outbox: Arc<LaneOutbox<L>>,
    pub(super) pump: SharedPump<L::Send, L::Recv, Responses<L>>,
}

impl<L: Link> Lane<L> {
    pub(super) fn new(state: &State<L>) -> Self {
        Self {
            outbox: state.new_outbox(),
            pump: SharedPump::new(),
        }
    }

    /// Writes the request of a call that was alone on this lane. Returns whether received data now wakes `cx` instead of the lane's task.
    pub(super) fn write_alone(&self, cx: &mut Context<'_>) -> bool {
        let Some(mut pump) = self.pump.try_take() else {
            self.outbox.wake();
            return false;
        };
        pump.poll();
        // A call that begins after this check finds this call in the table. It wakes the lane's task, which then reads again.
        let listens = self.outbox.calls(|calls| calls.len() == 1);
        if listens {
            pump.listen(cx);
        }
        listens
    }

    /// Reads responses on behalf of the caller of `id`, unless another thread is reading them.
    ///
    /// The caller checks for its own response afterwards, so that response does not wake it.
    pub(super) fn read_for(&self, id: RequestId) {
        if let Some(mut pump) = self.pump.try_take() {
            if let Some(responses) = pump.frames() {
                responses.caller = Some(id);
            }
            pump.poll();
            if let Some(responses) = pump.frames() {
                responses.caller = None;
            }
        }
    }
}

/// Opens the stream of a lane and runs its pump until the lane ends. Calls that have no answer by then fail.
pub(super) async fn run<L: Link>(
    state: Arc<State<L>>,
    lane: Arc<Lane<L>>,
    priority: Priority,
    reading: ReadingTask<L>,
) {
    // Fails the calls of a lane if its task is dropped, for example because the runtime shuts down.
    let guard = DropGuard::new((), |()| {
        let status = Status::unavailable("the task that carried the call was ended");
        fail_all(&lane.outbox, &status);
    });
    let opened = match state
        .credential
        .as_ref()
        .and_then(|credential| credential.take_first_stream())
    {
        Some(first) => Ok(first),
        None => state.link.open_bi().await,
    };
    let end = match opened {
        Err(broken) => LaneEnd::Failed(ReadError::Broken(broken)),
        Ok((mut send, recv)) => {
            set_priority(&mut send, priority);
            let reader = FrameReader::new(recv, state.budget.clone());
            let responses = Responses {
                state: Arc::clone(&state),
                outbox: Arc::clone(&lane.outbox),
                arrived: Vec::new(),
                wake: Vec::new(),
                caller: None,
                yielding: Yielding::default(),
                has_streams: false,
                priority,
            };
            let pump = Pump::new(send, reader, Arc::clone(&lane.outbox), responses);
            let (end, pump) = lane.pump.run(pump).await;
            if let Some(mut pump) = pump {
                match &end {
                    LaneEnd::Failed(_) => pump.send.reset(StreamCode::Cancelled),
                    LaneEnd::Finished => pump.send.finish(),
                }
            }
            end
        }
    };
    drop(reading);
    DropGuard::dismiss(guard);
    let status = match end {
        LaneEnd::Finished if has_retired(&lane.outbox) => return,
        LaneEnd::Finished => {
            // The server has drained. Large responses may still arrive on their own streams, and the code with which the server closes the
            // connection decides about the remaining calls.
            let closed = Box::pin(timeout(CLOSE_TIMEOUT, state.lifecycle.closed())).await;
            if closed.is_ok() {
                return;
            }
            Status::unavailable(format!(
                "{} ended the lane without an answer",
                state.link.name()
            ))
        }
        // The connection has ended. The monitor fails all calls.
        LaneEnd::Failed(ReadError::Broken(Broken::Closed(..) | Broken::Lost(_))) => return,
        LaneEnd::Failed(error) => {
            if let ReadError::Wire(error) = &error {
                state.break_protocol(error);
            }
            read_status(Side::Client, &error)
        }
    };
    fail_all(&lane.outbox, &status);
}

/// Returns whether a lane takes no further calls and has neither calls that wait nor frames to write.
fn has_retired<R>(outbox: &Outbox<Calls<R>>) -> bool {
    outbox.is_retired() && !outbox.calls(|calls| calls.has_waiting()) && outbox.queued_bytes() == 0
}

/// Handles the frames that a server sends on a lane.
///
/// Responses that arrive together are collected, so that the table of calls is locked once for all of them.
pub(super) struct Responses<L: Link> {
    state: Arc<State<L>>,
    outbox: Arc<LaneOutbox<L>>,
    arrived: Vec<(RequestId, Answer<FrameReader<L::Recv>>)>,
    wake: Vec<Waker>,
    /// Call whose caller runs the pump at this moment. Its response does not wake the caller.
    caller: Option<RequestId>,
    yielding: Yielding,
    /// Whether a stream of responses has ever begun on the lane.
    has_streams: bool,
    priority: Priority,
}

impl<L: Link> Responses<L> {
    /// Creates the inbox of a response whose messages follow on the lane. Returns false for any other response.
    #[inline(never)]
    fn begin_stream(&mut self, header: Header, payload: &[u8]) -> bool {
        let (Ok((head, _)), Some(codec)) = (split_call(payload), header.codec) else {
            return false;
        };
        if !Mark::Continues.is_in(head) {
            return false;
        }
        self.has_streams = true;
        let inbox = Inbox::new(Side::Client, codec, None);
        let answer =
            Answer::Continued(Box::new((Arc::clone(&inbox), Bytes::copy_from_slice(head))));
        self.outbox.calls(|calls| {
            if let Ok(caller) = calls.complete(header.id, answer) {
                calls.inboxes.insert(header.id, inbox);
                self.wake
                    .extend((self.caller != Some(header.id)).then_some(caller));
            }
        });
        self.state.on_inbox.notify_waiters();
        true
    }

    fn inbox(&self, id: RequestId) -> Option<Arc<Inbox<FrameReader<L::Recv>>>> {
        self.outbox.calls(|calls| calls.inboxes.get(&id).cloned())
    }
}

impl<L: Link> Frames for Responses<L> {
    type Calls = Calls<FrameReader<L::Recv>>;

    /// After a drain, a call without an answer counts as not accepted, and may be sent again.
    const READS_AFTER_END: bool = true;

    fn on_frame(
        &mut self,
        header: Header,
        payload: &[u8],
        buffer: &Bytes,
    ) -> Result<(), ReadError> {
        match header.kind {
            FrameType::Response
                if payload.first() != Some(&0) && self.begin_stream(header, payload) => {}
            FrameType::Response => {
                let payload = buffer.slice_ref(payload);
                let answer = match header.codec {
                    Some(Codec::Postcard) => Answer::Postcard(payload),
                    // The header of a Response frame has a codec.
                    _ => Answer::Protobuf(payload),
                };
                self.arrived.push((header.id, answer));
            }
            FrameType::Error => {
                // A status that cannot be decoded fails its call, not the lane.
                let status = StatusHead::decode(payload);
                let status = status.unwrap_or_else(|error| wire_status(Side::Client, &error));
                match self.inbox(header.id) {
                    Some(inbox) => inbox.fail(status),
                    None => self.arrived.push((header.id, Answer::Failed(status))),
                }
            }
            FrameType::StreamData | FrameType::StreamEnd if self.has_streams => {
                // The call may have been cancelled.
                if let Some(inbox) = self.inbox(header.id) {
                    inbox.on_frame(header, payload)?;
                }
            }
            FrameType::Pong if header.id == Confirmation::ID => {
                let Confirmation(numbers) = Confirmation::decode(payload)?;
                self.outbox
                    .calls(|calls| calls.confirm(&numbers, &mut self.wake));
            }
            FrameType::Pong
                if header.id != HELLO_ID
                    && !payload.is_empty()
                    && self.state.credit.announced_bytes().is_some() =>
            {
                self.state
                    .credit
                    .on_pong(header.id, Checkpoint::decode(payload)?.position);
            }
            FrameType::Pong => {
                self.state.liveness.on_pong(header.id);
                if !payload.is_empty() {
                    let hello = Hello::decode(payload)?;
                    let encodings = || listed(&hello.encodings, Encoding::ALL).collect();
                    self.state.server_encodings.get_or_init(encodings);
                    let max_metadata_bytes = hello.max_metadata_bytes;
                    self.state.on_hello(hello);
                    self.state
                        .on_sizes(max_metadata_bytes.map_or(SizeLimits::new(), |max| {
                            SizeLimits::new().max_metadata_bytes(max)
                        }));
                }
            }
            _ => return Err(WireError::Unexpected("frame type from a server on a lane").into()),
        }
        Ok(())
    }

    fn on_pause(&mut self) {
        if !self.arrived.is_empty() {
            self.outbox.calls(|calls| {
                for (id, answer) in self.arrived.drain(..) {
                    // An answer without a waiting call is dropped, for example after a cancellation.
                    let caller = calls.complete(id, answer).ok();
                    self.wake.extend(caller.filter(|_| self.caller != Some(id)));
                }
            });
        }
        if !self.wake.is_empty() {
            self.wake.drain(..).for_each(Waker::wake);
        }
    }

    fn expects_frames(&mut self, turns: usize) -> bool {
        let has_woken = |keep| self.outbox.calls(|calls| calls.has_woken(keep));
        self.priority != Priority::Critical && self.yielding.waits(turns, has_woken)
    }

    fn is_done(&self) -> bool {
        has_retired(&self.outbox)
    }
}

/// Accepts the streams that the server opens. Each carries the response to a call on a lane that is too large for the lane, or
/// the rest of such a response.
pub(super) async fn accept_large_responses<L: Link>(
    state: Arc<State<L>>,
    _reading: ReadingTask<L>,
) {
    while let Ok(recv) = state.link.accept_uni().await {
        let (state, reading) = (Arc::clone(&state), ReadingTask::new(&state));
        spawn(async move {
            if let Err(error) = read_large_response(&state, recv).await {
                tracing::debug!(peer = %state.link.peer(), error = %OneLine(&error), "ignoring a stream of the server that carries no response");
            }
            drop(reading);
        });
    }
}

async fn read_large_response<L: Link>(state: &State<L>, recv: L::Recv) -> Result<(), ReadError> {
    let mut reader = FrameReader::new(recv, state.budget.clone());
    match reader.frame().await? {
        Some((header, head)) if header.kind == FrameType::Response => {
            // The stream can fill its window before the caller reads it, so the connection's window must grow now.
            reader.allow_data();
            // If the call was cancelled, the reader is dropped, which stops the stream.
            let mut answer = Answer::Stream(Box::new((reader, head)));
            for outbox in state.outboxes() {
                match outbox.calls(|calls| calls.complete(header.id, answer)) {
                    Ok(caller) => {
                        caller.wake();
                        break;
                    }
                    Err(unclaimed) => answer = unclaimed,
                }
            }
            Ok(())
        }
        Some((header, head)) if header.kind == FrameType::StreamEnd && Mark::Moved.is_in(&head) => {
            reader.allow_data();
            // The stream can overtake the beginning of its response.
            let begun = until(&state.on_inbox, || {
                let find = |calls: &mut Calls<_>| {
                    (
                        calls.inboxes.get(&header.id).cloned(),
                        calls.is_waiting(header.id),
                    )
                };
                let mut found = state
                    .outboxes()
                    .into_iter()
                    .map(|outbox| outbox.calls(find));
                match found.find(|(inbox, is_waiting)| inbox.is_some() || *is_waiting) {
                    Some((None, _)) => None,
                    found => Some(found.and_then(|(inbox, _)| inbox)),
                }
            });
            let inbox = tokio::select! {
                biased;
                inbox = begun => inbox,
                _ = state.lifecycle.closed() => None,
            };
            if let Some(inbox) = inbox {
                inbox.continue_with(reader);
            }
            Ok(())
        }
        Some(_) => Err(WireError::Unexpected("first frame of a server's stream").into()),
        None => Err(WireError::Truncated.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::ids::{IdSource, Ids},
        *,
    };
    use crate::transport::link::{budget::Budget, lane::Wake};

    #[test]
    fn a_retired_lane_ends_only_after_its_calls_and_its_last_frame() {
        let calls = Calls::<()>::new(IdSource::new().for_lane());
        let outbox = Outbox::new(Budget::detached(), calls);
        assert!(!has_retired(&outbox));
        let id = outbox.calls(|calls| calls.begin(Waker::noop().clone()));
        outbox.retire();
        assert!(!has_retired(&outbox));
        outbox.calls(|calls| calls.abandon(Ids::slot(id)));
        outbox.put(Wake::Now, |out| out.extend_from_slice(b"a one-way call"));
        assert!(!has_retired(&outbox));
        outbox.take(&Context::from_waker(Waker::noop())).unwrap();
        assert!(has_retired(&outbox));
    }
}
