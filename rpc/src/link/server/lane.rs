//! Serves a lane. Each handler is polled once immediately, and becomes a task only if it has to wait.

use std::pin::Pin;
use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};

use super::{
    state::{ActiveCall, State, deadline},
    stream::{sleep_past, write_response},
};
use crate::{
    call::BodyStream,
    platform::{Instant, spawn, timeout},
};
use crate::{
    call::{Body, Codec, Encoding, Response, encoding},
    dispatch::Dispatch,
    link::{
        budget::unread_exceeded,
        io::{Broken, Link, SendHalf, StreamCode},
        lane::{Frames, LaneEnd, Outbox, Pump, Wake},
        limits::{HEAD_ROOM_BYTES, MAX_LANE_QUEUE_BYTES},
        ping::{HELLO_ID, put_pong},
        stream::{CallWriter, FrameReader, ReadError, put_frame, set_priority},
    },
    method::Priority,
    observe,
    server::{Started, too_many_trailers},
    status::{Result, Status},
    wire::{
        self, FrameType, Header, RequestHead, RequestId, ResponseHead, StatusHead, WireError,
        limits::MAX_HEAD_BYTES,
    },
};
use crate::{size_limits::SizeLimits, wire::Hello};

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
    outbox.put(Wake::Now, |out| {
        put_frame(out, FrameType::Pong, None, false, ping, |out| {
            state.hello().encode(out);
            Hello::put_limits(state.sizes, out);
            if !Encoding::ALL.is_empty() {
                Hello::put_encodings(&encoding::names(Encoding::ALL), out);
            }
        })
    });
    let requests = Requests {
        state: Arc::clone(&state),
        outbox: Arc::clone(&outbox),
        responses: BytesMut::new(),
        priority,
    };
    let mut pump = Pump::new(send, reader, outbox, requests);
    match pump.run().await {
        LaneEnd::Finished => {
            pump.send.finish();
            if timeout(ACK_TIMEOUT, pump.send.stopped()).await.is_err() {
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
    priority: Priority,
}

impl<L: Link, D: Dispatch> Frames for Requests<L, D> {
    type Calls = ();

    /// Returns false while too many responses are queued, because the client does not read them. No more requests are read then.
    fn ready(&self) -> bool {
        !self.outbox.is_full() && self.responses.len() < MAX_LANE_QUEUE_BYTES
    }

    fn on_pause(&mut self) {
        if !self.responses.is_empty() {
            self.outbox
                .put(Wake::Never, |out| out.extend_from_slice(&self.responses));
            self.responses.clear();
        }
    }

    fn on_frame(&mut self, header: Header, payload: &[u8], _: &Bytes) -> Result<(), ReadError> {
        match (header.kind, header.codec) {
            (FrameType::Request, Some(codec)) => self.on_request(header, codec, payload)?,
            (FrameType::Error, _) => self.state.calls.cancel(header.id),
            (FrameType::Ping, _) if header.id != HELLO_ID => {
                self.outbox
                    .put(Wake::Never, |out| put_pong(out, header.id, None));
            }
            _ => return Err(WireError::Unexpected("frame type from a client on a lane").into()),
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.state.is_drained()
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
        let calls = self.state.calls.check_id(id)?;
        let (head, message) = wire::split_call(payload)?;
        let head = RequestHead::decode_within(head, self.state.sizes)?;
        let place = match self.state.admit(calls, &head) {
            Ok(place) => place,
            Err(status) => {
                if header.oneway {
                    observe::oneway_dropped(self.state.path(&head), &status);
                } else {
                    put_status(&mut self.responses, id, &status);
                }
                return Ok(());
            }
        };
        let target = (self.state.method(&head)?, deadline(&head));
        // The message is copied: a reference would keep the whole received packet in memory for as long as the message.
        let body = Body::one(Bytes::copy_from_slice(message));
        let request = self.state.request(target, head, codec, body);
        let deadline = request.deadline;
        let started = self.state.call(request).start();
        let call = match started {
            Started::Waits(call) => call,
            Started::Done(result) => {
                if !header.oneway
                    && let Some(large) =
                        put_result(&mut self.responses, id, codec, self.state.sizes, result)
                {
                    let active = self.state.begin(id, place)?;
                    let (state, outbox) = (Arc::clone(&self.state), Arc::clone(&self.outbox));
                    self.spawn(
                        (id, active.serial()),
                        send_large(state, outbox, active, large, codec, self.priority, deadline),
                    );
                }
                return Ok(());
            }
        };
        let active = self.state.begin(id, place)?;
        let (state, outbox, priority) = (
            Arc::clone(&self.state),
            Arc::clone(&self.outbox),
            self.priority,
        );
        let oneway = header.oneway;
        self.spawn((id, active.serial()), async move {
            let mut result = call.await;
            if oneway {
                return;
            }
            if outbox.is_full() && !outbox.is_closed() {
                // Boxed, because few calls have to wait.
                Box::pin(wait_for_room(&state, &outbox, &mut result)).await;
            }
            let mut large = None;
            // With other calls in flight, their responses can share the write.
            let wake = if state.calls.len() > 1 {
                Wake::Last
            } else {
                Wake::Now
            };
            outbox.put(wake, |out| {
                large = put_result(out, id, codec, state.sizes, result)
            });
            match large {
                None => drop(active),
                // Boxed, because most responses fit into a frame.
                Some(large) => {
                    Box::pin(send_large(
                        state, outbox, active, large, codec, priority, deadline,
                    ))
                    .await
                }
            }
        });
        Ok(())
    }

    /// Spawns the task of a call, so that a cancellation can abort it.
    fn spawn(
        &self,
        (id, serial): (RequestId, u64),
        call: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = spawn(call);
        self.state.calls.set_task(id, serial, task.abort_handle());
    }
}

/// Appends the result of a call. Returns the response instead if it does not fit into one frame.
fn put_result(
    out: &mut BytesMut,
    id: RequestId,
    codec: Codec,
    sizes: SizeLimits,
    result: Result<Response>,
) -> Option<Response> {
    let mut response = match result {
        Ok(response) => response,
        Err(status) if exceeds_lane(&status, sizes) => {
            return Some(Response::new(Body::stream(Failed(Some(status)))));
        }
        Err(status) => {
            put_status(out, id, &status);
            return None;
        }
    };
    let trailers = response.body.take_trailers();
    let Some(message) = response.body.as_one() else {
        response.body = response.body.with_trailers(trailers);
        return Some(response);
    };
    if !sizes.of_responses().allow(&trailers) {
        put_status(out, id, &too_many_trailers());
        return None;
    }
    if !fits_frame(
        response.metadata.size_bytes() + trailers.size_bytes(),
        message,
    ) {
        response.body = response.body.with_trailers(trailers);
        return Some(response);
    }
    let head = |out: &mut BytesMut| ResponseHead::encode(&response.metadata, &trailers, out);
    put_response(out, id, codec, head, message);
    None
}

/// Returns whether a status needs the raised limits, which only the stream of a call has.
fn exceeds_lane(status: &Status, sizes: SizeLimits) -> bool {
    sizes.metadata_bytes() > SizeLimits::new().metadata_bytes() && !StatusHead::is_small(status)
}

/// Body that consists of a status.
struct Failed(Option<Status>);

impl BodyStream for Failed {
    fn poll_message(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        Poll::Ready(self.0.take().map(Err))
    }
}

const fn fits_frame(metadata_bytes: usize, message: &[u8]) -> bool {
    HEAD_ROOM_BYTES + metadata_bytes + message.len() <= MAX_HEAD_BYTES
}

#[inline]
fn put_response(
    out: &mut BytesMut,
    id: RequestId,
    codec: Codec,
    head: impl FnOnce(&mut BytesMut),
    message: &[u8],
) {
    put_frame(out, FrameType::Response, Some(codec), false, id, |out| {
        wire::put_call(out, head, message);
    });
}

fn put_status(out: &mut BytesMut, id: RequestId, status: &Status) {
    put_frame(out, FrameType::Error, None, false, id, |out| {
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
async fn send_large<L: Link, D: Dispatch>(
    state: Arc<State<L, D>>,
    outbox: Arc<Outbox>,
    active: ActiveCall<L, D>,
    response: Response,
    codec: Codec,
    priority: Priority,
    deadline: Option<Instant>,
) {
    let stream = state.link.open_uni();
    let exceeded = match state
        .budget
        .wait_to_send(size_bytes(&response), stream)
        .await
    {
        Ok((Ok(mut send), _charge)) => {
            set_priority(&mut send, priority);
            let mut writer = CallWriter::new(send, active.id(), codec, state.budget.clone());
            writer.sizes = state.sizes;
            // Resolves when the client cancels the call, or when it has acknowledged the complete response.
            let mut stopped = pin!(writer.stopped());
            tokio::select! {
                biased;
                is_written = write_response(&mut writer, response) => if is_written {
                    return stopped.await;
                },
                () = &mut stopped => {}
                () = sleep_past(deadline) => {}
            }
            writer.unsent_and_exceeded()
        }
        Ok((Err(_), _)) => None,
        Err(exceeded) => Some(exceeded),
    };
    // The client knows nothing about the stream of the response yet, so it needs an answer on the lane.
    if let Some(exceeded) = exceeded {
        let status = unread_exceeded(exceeded);
        outbox.put(Wake::Now, |out| put_status(out, active.id(), &status));
    }
}
