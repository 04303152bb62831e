//! Serves a lane. A [`Schedule`] decides on which task each call begins.

use std::{
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::future::Abortable;

use super::{
    state::{ActiveCall, State, deadline},
    stream::{sleep_past, write_late},
};
use crate::{
    call::{Body, Dispatch, Response, observe},
    message::{Codec, Priority, Result, SizeLimits, Status, limits::MAX_HEAD_BYTES},
    platform::{Instant, spawn, timeout},
    server::{Execution, Order, Schedule, Started, too_many_trailers},
    transport::link::{
        budget::unread_exceeded,
        io::{Broken, Link, SendHalf, StreamCode},
        lane::{Frames, LaneEnd, Outbox, Pump, Wake},
        limits::{HEAD_ROOM_BYTES, MAX_LANE_QUEUE_BYTES},
        ping::{HELLO_ID, put_pong},
        stream::{CallWriter, FrameReader, ReadError, put_frame, set_priority},
        wire::{
            self, FrameType, Header, RequestHead, RequestId, ResponseHead, StatusHead, WireError,
        },
    },
};

/// Maximum time after the end of a lane until the client has acknowledged all responses.
const ACK_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves a lane that was opened by the Ping with the id `ping`, until the lane ends.
pub(super) async fn serve<L: Link, D: Dispatch>(
    state: Arc<State<L, D>>,
    send: L::Send,
    mut reader: FrameReader<L::Recv>,
    ping: RequestId,
    priority: Priority,
) {
    let mut send = ResetOnDrop::new(send);
    set_priority(&mut send, priority);
    let outbox = Outbox::new(state.budget.clone(), ());
    if let Err(error) = state.add_lane(&outbox) {
        return state.break_protocol(&error);
    }
    reader.sizes = SizeLimits::new();
    let hello = state.first_hello();
    outbox.put(Wake::Now, |out| put_pong(out, ping, Some(&hello)));
    let requests = Requests {
        state: Arc::clone(&state),
        outbox: Arc::clone(&outbox),
        responses: BytesMut::new(),
        held: None,
        schedule: Schedule::new(Order::BeforeAll),
        priority,
    };
    let mut pump = Pump::new(send, reader, outbox, requests);
    match pump.run().await {
        LaneEnd::Finished => {
            pump.send.finish();
            let limit = if L::IS_BYTE_STREAM {
                Duration::MAX
            } else {
                ACK_TIMEOUT
            };
            if timeout(limit, pump.send.stopped()).await.is_err() {
                state.on_lost_responses();
            }
        }
        LaneEnd::Failed(ReadError::Wire(error)) => state.break_protocol(&error),
        LaneEnd::Failed(ReadError::Broken(_) | ReadError::Limit(_)) => {}
    }
}

/// Sending half of a lane that is reset if it is dropped before it is finished, for example by a panic.
///
/// A clean end of the stream would tell the client that its calls without a response were never begun.
struct ResetOnDrop<S: SendHalf> {
    half: S,
    finished: bool,
}

impl<S: SendHalf> ResetOnDrop<S> {
    fn new(half: S) -> Self {
        Self {
            half,
            finished: false,
        }
    }
}

impl<S: SendHalf> SendHalf for ResetOnDrop<S> {
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), Broken>> {
        self.half.poll_write(cx, chunks)
    }

    fn set_priority(&mut self, priority: i32) {
        self.half.set_priority(priority);
    }

    fn finish(&mut self) {
        self.finished = true;
        self.half.finish();
    }

    fn reset(&mut self, code: StreamCode) {
        self.finished = true;
        self.half.reset(code);
    }

    fn stopped(&mut self) -> impl Future<Output = ()> + Send + 'static {
        self.half.stopped()
    }
}

impl<S: SendHalf> Drop for ResetOnDrop<S> {
    fn drop(&mut self) {
        if !self.finished {
            self.half.reset(StreamCode::Protocol);
        }
    }
}

/// Handles the frames that a client sends on a lane.
struct Requests<L: Link, D> {
    state: Arc<State<L, D>>,
    outbox: Arc<Outbox>,
    /// Responses of handlers that did not wait. They are queued together.
    responses: BytesMut,
    schedule: Schedule,
    /// A request for which the calls that have not begun may still make room.
    held: Option<(Header, Codec, Vec<u8>)>,
    priority: Priority,
}

impl<L: Link, D: Dispatch> Frames for Requests<L, D> {
    type Calls = ();

    /// Returns false while too many responses are queued, because the client does not read them. No more requests are read then.
    fn ready(&mut self) -> bool {
        if self.outbox.is_full() || self.responses.len() >= MAX_LANE_QUEUE_BYTES {
            return false;
        }
        if let Some((header, codec, payload)) = self.held.take()
            && let Err(error) = self.on_request(header, codec, &payload)
        {
            self.state.break_protocol(&error);
        }
        self.held.is_none()
    }

    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.priority == Priority::Critical || self.outbox.is_full() {
            return Poll::Ready(());
        }
        self.schedule.poll_batch(cx)
    }

    fn expects_frames(&mut self, turns: usize) -> bool {
        turns == 0
            && self.schedule.is_parallel()
            && self.priority != Priority::Critical
            && self.state.calls.estimate() > 0
    }

    fn on_pause(&mut self) {
        self.schedule.end_batch();
        if !self.responses.is_empty() {
            self.outbox
                .put(Wake::Never, |out| out.extend_from_slice(&self.responses));
            self.responses.clear();
        }
    }

    fn on_frame(&mut self, header: Header, payload: &[u8], _: &Bytes) -> Result<(), ReadError> {
        match (header.kind, header.codec) {
            (FrameType::Request, Some(codec)) => self.on_request(header, codec, payload)?,
            (FrameType::Error, _) => {
                self.state.calls.cancel(header.id);
                if let Ok(number) = payload.try_into() {
                    drop(
                        self.state
                            .join_sequence(self.priority, u64::from_be_bytes(number)),
                    );
                }
            }
            (FrameType::Ping, _) if header.id != HELLO_ID => {
                self.outbox
                    .put(Wake::Never, |out| put_pong(out, header.id, None));
            }
            _ => return Err(WireError::Unexpected("frame type from a client on a lane").into()),
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        // A call on another worker may have queued its response after the last write.
        self.state.is_drained() && self.outbox.queued_bytes() == 0
    }
}

impl<L: Link, D: Dispatch> Requests<L, D> {
    fn on_request(
        &mut self,
        header: Header,
        codec: Codec,
        payload: &[u8],
    ) -> Result<(), WireError> {
        let id = header.id;
        let Some(calls) = self.state.calls.check_id(id, self.priority)? else {
            self.held = Some((header, codec, payload.to_vec()));
            return Ok(());
        };
        let (head, message) = wire::split_call(payload)?;
        let head = RequestHead::decode_within(head, self.state.sizes)?;
        let method = self.state.method(&head)?;
        let admitted = match self
            .state
            .admit(calls, (&method, &head), head.order, message.len())
        {
            Ok(admitted) => admitted,
            Err(status) => {
                if header.oneway {
                    observe::oneway_dropped(method.path(), &status);
                } else {
                    put_status(&mut self.responses, id, &status);
                }
                return Ok(());
            }
        };
        let (target, rank) = ((method, deadline(&head)), admitted.call.rank);
        // The message is copied: a reference would keep the whole received packet in memory for as long as the message.
        let body = Body::one(Bytes::copy_from_slice(message));
        let request = self.state.request(target, head, codec, body);
        let (state, deadline, priority) = (&self.state, request.deadline, self.priority);
        let reply = || {
            Ok::<_, WireError>(Reply {
                active: state.begin(id, rank, true)?,
                outbox: Arc::clone(&self.outbox),
                codec,
                priority,
                deadline,
                is_wanted: !header.oneway,
            })
        };
        let is_inline = || state.dispatch.terminal().is_inline(request.method.path());
        let is_oneway = header.oneway || request.is_oneway();
        if let Some(turn) = self.schedule.next(is_oneway, is_inline) {
            let reply = reply()?;
            let call = async move {
                let call = reply.active.state.call(request, admitted);
                reply.run(pin!(reply.send(call))).await;
            };
            self.schedule.start(turn, Box::pin(call));
            return Ok(());
        }
        match state.call(request, admitted).start() {
            Started::Waits(call) => reply()?.spawn(|reply| async move { reply.send(call).await }),
            Started::Done(_) if header.oneway => {}
            Started::Done(result) => {
                if let Some(large) = put_result(&mut self.responses, id, codec, state.sizes, result)
                {
                    reply()?.spawn(|reply| async move { send_large(&reply, large).await });
                }
            }
        }
        Ok(())
    }
}

/// The way back to the client, for a call that does not end on the task of its lane.
struct Reply<L: Link, D: Dispatch> {
    active: ActiveCall<L, D>,
    outbox: Arc<Outbox>,
    codec: Codec,
    priority: Priority,
    deadline: Option<Instant>,
    is_wanted: bool,
}

impl<L: Link, D: Dispatch> Reply<L, D> {
    /// Runs a new call. A cancellation ends the call only after its first poll, as it would on the task of the lane.
    async fn run(&self, mut call: Pin<&mut impl Future<Output = ()>>) {
        if poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx)))
            .await
            .is_ready()
        {
            return;
        }
        // The call has registered this task, and needs no further poll until the task is woken.
        let mut is_woken = false;
        let rest = poll_fn(|cx| {
            if mem::replace(&mut is_woken, true) {
                call.as_mut().poll(cx)
            } else {
                Poll::Pending
            }
        });
        let _ = Abortable::new(rest, self.active.on_wait()).await;
    }

    /// Continues a call that has begun on the task of the lane.
    fn spawn<F: Future<Output = ()> + Send + 'static>(self, rest: impl FnOnce(Self) -> F) {
        let cancelled = self.active.on_wait();
        spawn(Abortable::new(rest(self), cancelled));
    }

    async fn send(&self, call: Execution) {
        let mut result = call.await;
        if !self.is_wanted {
            return;
        }
        let (state, outbox) = (&self.active.state, &self.outbox);
        if outbox.is_full() && !outbox.is_closed() {
            // Boxed, because few calls have to wait.
            Box::pin(wait_for_room(state, outbox, &mut result)).await;
        }
        let mut large = None;
        // With other calls in flight, their responses can share the write.
        let wake = if state.calls.estimate() > 1 {
            Wake::Last
        } else {
            Wake::Now
        };
        outbox.put(wake, |out| {
            large = put_result(
                out,
                self.active.id(),
                self.codec,
                self.active.state.sizes,
                result,
            );
            if large.is_none() {
                self.active.free_place();
            }
        });
        if let Some(large) = large {
            // Boxed, because most responses fit into a frame.
            Box::pin(send_large(self, large)).await;
        }
    }
}

/// Appends the result of a call. Returns the response instead if it does not fit into one frame.
fn put_result(
    out: &mut BytesMut,
    id: RequestId,
    codec: Codec,
    sizes: SizeLimits,
    result: Result<Response>,
) -> Option<Result<Response>> {
    let mut response = match result {
        Ok(response) => response,
        Err(status) if exceeds_lane(&status, sizes) => {
            return Some(Err(status));
        }
        Err(status) => {
            put_status(out, id, &status);
            return None;
        }
    };
    let trailers = response.body.take_trailers();
    let Some(message) = response.body.as_one() else {
        response.body = response.body.with_trailers(trailers);
        return Some(Ok(response));
    };
    if !sizes.of_responses().allow(&trailers) {
        put_status(out, id, &too_many_trailers());
        return None;
    }
    let metadata_bytes = response.metadata.size_bytes() + trailers.size_bytes();
    if HEAD_ROOM_BYTES + metadata_bytes + message.len() > MAX_HEAD_BYTES {
        response.body = response.body.with_trailers(trailers);
        return Some(Ok(response));
    }
    let head = |out: &mut BytesMut| ResponseHead::encode(&response.metadata, &trailers, out);
    put_frame(out, FrameType::Response, Some(codec), id, |out| {
        wire::put_call(out, head, message);
    });
    None
}

/// Returns whether a status has long details or needs the raised limits, for which only a stream has room.
fn exceeds_lane(status: &Status, sizes: SizeLimits) -> bool {
    StatusHead::has_long_details(status, sizes)
        || sizes.metadata_bytes() > SizeLimits::new().metadata_bytes()
            && !StatusHead::is_small(status)
}

fn put_status(out: &mut BytesMut, id: RequestId, status: &Status) {
    put_frame(out, FrameType::Error, None, id, |out| {
        StatusHead::encode(status, out);
    });
}

/// Waits until the lane has room for a result. If the server has no room for a response that waits, the response is replaced with a status.
async fn wait_for_room<L: Link, D: Dispatch>(
    state: &State<L, D>,
    outbox: &Outbox,
    result: &mut Result<Response>,
) {
    let room = async {
        while outbox.is_full() && !outbox.is_closed() {
            outbox.room().await;
        }
    };
    let bytes = result.as_ref().map_or(0, size_bytes);
    if let Err(exceeded) = state.budget.wait_to_send(bytes, room).await {
        *result = Err(unread_exceeded(exceeded));
    }
}

/// Returns the size of a response with one message. Streams produce their messages only when there is room for them.
fn size_bytes(response: &Response) -> usize {
    response.body.as_one().map_or(0, Bytes::len)
}

/// Sends a response that is too large for the lane, or that is a stream, on its own one-way stream.
async fn send_large<L: Link, D: Dispatch>(reply: &Reply<L, D>, result: Result<Response>) {
    let (active, state) = (&reply.active, &reply.active.state);
    let stream = state.link.open_uni();
    let exceeded = match state
        .budget
        .wait_to_send(result.as_ref().map_or(0, size_bytes), stream)
        .await
    {
        Ok((Ok(mut send), _charge)) => {
            set_priority(&mut send, reply.priority);
            let mut writer = CallWriter::new(send, active.id(), reply.codec, state.budget.clone());
            writer.sizes = state.sizes;
            // Resolves when the client cancels the call, or when it has acknowledged the complete response.
            let mut stopped = pin!(writer.stopped());
            tokio::select! {
                biased;
                is_written = write_late(&mut writer, result) => if is_written {
                    return stopped.await;
                },
                () = &mut stopped => {}
                () = sleep_past(reply.deadline) => {}
            }
            writer.unsent_and_exceeded()
        }
        Ok((Err(_), _)) => None,
        Err(exceeded) => Some(exceeded),
    };
    // The client knows nothing about the stream of the response yet, so it needs an answer on the lane.
    if let Some(exceeded) = exceeded {
        let status = unread_exceeded(exceeded);
        reply
            .outbox
            .put(Wake::Now, |out| put_status(out, active.id(), &status));
    }
}
