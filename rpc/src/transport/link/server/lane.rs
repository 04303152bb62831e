//! Serves a lane. A [`Schedule`] decides on which task each call begins.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    mem::{self, DropGuard},
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};

use super::{
    bundle::Bundle,
    reply::{Form, Reply, put_result},
    state::{Admitted, LaneOutbox, State, deadline},
    stream::put_status,
};
use crate::{
    call::{Body, BoxFuture, Dispatch, Request, Subscribed, observe, oneway::Line},
    message::{Codec, Priority, SizeLimits, Status},
    platform::{spawn, timeout},
    server::{Order, Schedule, Started},
    transport::link::{
        io::{Broken, Link, SendHalf, StreamCode},
        lane::{Frames, Inbox, Inboxes, LaneBody, LaneEnd, Outbox, Pump, Wake},
        limits::MAX_LANE_QUEUE_BYTES,
        ping::{HELLO_ID, put_pong},
        stream::{FrameReader, ReadError, Side, set_priority},
        wire::{self, FrameType, Header, RequestHead, RequestId, WireError},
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
    let outbox = Outbox::new(state.budget.clone(), Inboxes::default());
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
        oneway_calls: Vec::new(),
        has_uploads: false,
        held: None,
        schedule: Schedule::new(Order::BeforeAll),
        priority,
    };
    let _uploads = DropGuard::new(Arc::clone(&outbox), |outbox| {
        // Sorted, because a simulation must repeat the order.
        for inbox in BTreeMap::from_iter(outbox.calls(mem::take)).into_values() {
            inbox.fail(Status::cancelled(
                "the client has ended the lane of the call",
            ));
        }
    });
    let mut pump = Pump::new(send, reader, outbox, requests);
    let end = pump.run().await;
    state.on_inbox.notify_waiters();
    match end {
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
    outbox: Arc<LaneOutbox<L>>,
    /// Responses of handlers that did not wait. They are queued together.
    responses: BytesMut,
    /// The one-way calls that were just read. They share a task.
    oneway_calls: Vec<BoxFuture<'static, ()>>,
    /// Whether a stream of requests has ever begun on the lane.
    has_uploads: bool,
    schedule: Schedule,
    /// A request for which the calls that have not begun may still make room.
    held: Option<(Header, Codec, Vec<u8>)>,
    priority: Priority,
}

impl<L: Link, D: Dispatch> Frames for Requests<L, D> {
    type Calls = Inboxes<FrameReader<L::Recv>>;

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
        self.start_oneway_calls();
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
                    drop(self.state.join_sequence(
                        self.priority,
                        Line::default(),
                        u64::from_be_bytes(number),
                    ));
                }
            }
            (FrameType::StreamData | FrameType::StreamEnd, _) if self.has_uploads => {
                // The call may have ended.
                if let Some(inbox) = self
                    .outbox
                    .calls(|inboxes| inboxes.get(&header.id).cloned())
                {
                    inbox.on_frame(header, payload)?;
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
        let parts @ (head, message) = wire::split_call(payload)?;
        let head = RequestHead::decode_within(head, self.state.sizes)?;
        let method = self.state.method(&head)?;
        let bundle = head
            .is_bundle
            .then(|| Bundle::new(method.clone(), codec, parts))
            .transpose()?;
        self.has_uploads |= head.continues;
        let mut admitted = match self.state.admit(calls, (&method, &head), message.len()) {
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
        let is_in_turn =
            head.order.is_some() && !method.descriptor().is_some_and(|it| it.concurrent);
        let form = match head.order {
            _ if header.oneway => Form::Nothing,
            _ if !head.takes_short_answers => Form::Response,
            Some(number) => Form::Confirmation(number),
            None => Form::Stream(
                method
                    .descriptor()
                    .is_some_and(|it| it.shape.server_streams())
                    .then(Subscribed::default),
            ),
        };
        if let Some(bundle) = bundle {
            return self.begin_bundle((id, codec, form), bundle, admitted);
        }
        let (target, rank, is_upload) = (
            (method, deadline(&head)),
            admitted.call.rank,
            head.continues,
        );
        // The message is copied: a reference would keep the whole received packet in memory for as long as the message.
        let body = Body::one(Bytes::copy_from_slice(message));
        let mut request = self.state.request(target, head, codec, body);
        if is_upload {
            self.begin_upload(id, &mut request, &mut admitted);
        }
        if let Form::Stream(Some(subscribed)) = &form {
            let streams = &mut request.state.rare_mut().streams;
            (streams.subscribed, streams.holds_head) = (Some(subscribed.clone()), true);
        }
        if !is_in_turn {
            self.start_oneway_calls();
        }
        let (state, deadline, priority) = (&self.state, request.deadline, self.priority);
        let reply = |form| {
            Ok::<_, WireError>(Reply {
                active: state.begin(id, rank, true)?,
                outbox: Arc::clone(&self.outbox),
                codec,
                priority,
                deadline,
                form,
                is_upload,
                is_in_turn,
            })
        };
        let on_other_task = |reply: Reply<L, D>, request, admitted| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                let call = reply.active.state.call(request, admitted);
                reply.run(pin!(reply.send(call))).await;
            })
        };
        if is_in_turn {
            self.oneway_calls
                .push(on_other_task(reply(form)?, request, admitted));
            return Ok(());
        }
        let is_inline = || state.dispatch.terminal().is_inline(request.method.path());
        let is_oneway = header.oneway || request.is_oneway();
        if let Some(turn) = self.schedule.next(is_oneway, is_inline) {
            self.schedule
                .start(turn, on_other_task(reply(form)?, request, admitted));
            return Ok(());
        }
        match state.call(request, admitted).start() {
            Started::Waits(call) => {
                reply(form)?.spawn(|reply| async move { reply.send(call).await })
            }
            Started::Done(result) if is_upload => {
                reply(form)?.spawn(|reply| async move { reply.answer(result).await })
            }
            Started::Done(_) if header.oneway => {}
            Started::Done(result) => {
                if let Some(large) = put_result(&mut self.responses, id, codec, state.sizes, result)
                {
                    reply(form)?.spawn(|reply| async move { reply.answer(large).await });
                }
            }
        }
        Ok(())
    }

    #[inline(never)]
    fn begin_bundle(
        &mut self,
        (id, codec, form): (RequestId, Codec, Form),
        bundle: Bundle,
        admitted: Admitted,
    ) -> Result<(), WireError> {
        let reply = Reply {
            active: self.state.begin(id, admitted.call.rank, true)?,
            outbox: Arc::clone(&self.outbox),
            codec,
            priority: self.priority,
            deadline: None,
            form,
            is_upload: false,
            is_in_turn: true,
        };
        self.oneway_calls.push(Box::pin(async move {
            let answered = async {
                reply
                    .answer(bundle.run(&reply.active.state, admitted).await)
                    .await
            };
            reply.run(pin!(answered)).await;
        }));
        Ok(())
    }

    /// Lets a call read its requests from the frames that follow.
    #[inline(never)]
    fn begin_upload(&self, id: RequestId, request: &mut Request, admitted: &mut Admitted) {
        let memory = &mut admitted.call.memory;
        let mut intake = memory.intake(request.method.descriptor());
        memory.keep(&mut intake);
        let inbox = Inbox::new(Side::Server, request.codec, Some(intake));
        request.body = Body::stream(LaneBody::new(Arc::clone(&inbox), self.state.sizes));
        self.outbox.calls(|inboxes| inboxes.insert(id, inbox));
        self.state.on_inbox.notify_waiters();
    }

    #[inline]
    fn start_oneway_calls(&mut self) {
        if self.oneway_calls.is_empty() {
            return;
        }
        let mut calls = Box::pin(run_together(
            mem::take(&mut self.oneway_calls),
            Arc::clone(&self.outbox),
        ));
        match self.schedule.next(true, || false) {
            Some(turn) => self.schedule.start(turn, calls),
            // The task polls the calls again, and registers its own waker.
            None if calls.as_mut().now_or_never().is_none() => _ = spawn(calls),
            None => {}
        }
    }
}

/// Runs one-way calls in their order, and wakes the pump once for all that end together.
async fn run_together<T>(calls: Vec<BoxFuture<'static, ()>>, outbox: Arc<Outbox<T>>) {
    let mut waiting = FuturesUnordered::new();
    let mut calls = calls.into_iter();
    poll_fn(|cx| {
        waiting.extend(
            calls
                .by_ref()
                .filter_map(|mut call| call.as_mut().poll(cx).is_pending().then_some(call)),
        );
        while let Poll::Ready(Some(())) = waiting.poll_next_unpin(cx) {}
        if outbox.queued_bytes() > 0 {
            outbox.wake();
        }
        if waiting.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}
