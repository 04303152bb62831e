//! Sends calls: [`Connection`] as a [`Dispatch`].

use std::{
    borrow::Cow,
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt as _, TryFutureExt as _};
use tokio_util::task::AbortOnDropHandle;

use super::{
    bundle::BundleFrame,
    calls::Answer,
    connection::Connection,
    ids::Ids,
    lane::Lane,
    lane_stream,
    permit::{OnewayShares, Permit, limit_status},
    state::State,
    stream,
};
use crate::transport::oneway;
use crate::{
    call::{
        Body, BoxFuture, Dispatch, Origin, Request, Reroute, Response, Terminal, check_metadata,
        check_size,
        connection::{ChannelState, Destination},
        oneway::{MAX_BUNDLE_BYTES, Turn},
    },
    message::{
        Codec, Priority, Result, ServiceDescriptor, Shape, SizeLimits, Status,
        agreement::{Claim, Claimed},
        length_prefix::put_length,
        limits::MAX_HEAD_BYTES,
    },
    platform::Instant,
    transport::link::{
        compression,
        io::{CloseCode, Link},
        lane::{LaneSender, NotQueued, Wake},
        limits::HEAD_ROOM_BYTES,
        stream::{FrameReader, Side, put_frame, wire_status},
        wire::{self, FrameType, Mark, RequestHead, RequestId, ResponseHead, WireError},
    },
};

impl<L: Link> Dispatch for Connection<L> {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        let refused = request.attempt.executions.send();
        Call {
            connection: self,
            sizes: request.sizes,
            request: Some(request),
            phase: Phase::Ready,
            permit: None,
        }
        .inspect_err(refused)
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl<L: Link> Terminal for Connection<L> {
    fn destination(&self) -> Option<Destination> {
        Some(self.state().lifecycle.destination.clone())
    }

    fn channel_state(&self) -> ChannelState {
        self.state().lifecycle.state(self.link().network_path())
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        // The offer ends at once, also if the future is dropped.
        let offer = self.end_offer();
        Box::pin(async move {
            if !self.state().is_busy() && self.close_status().is_none() {
                let code = match offer {
                    Some(offer) => select! {
                        code = offer.drained.wait() => *code,
                        _ = self.closed() => CloseCode::Done,
                    },
                    None => CloseCode::Done,
                };
                if self.state().is_busy() {
                    return Ok(());
                }
                self.close_with(code);
                self.link().close_sent().await;
            }
            Ok(())
        })
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        match self.state().services() {
            Some(services) if services.has(service) => Codec::Postcard,
            _ => Codec::Protobuf,
        }
    }
}

/// Future of a call.
///
/// It is written by hand to keep it small. Most calls queue their frame on a lane in the first poll and find their response in the second.
/// The futures of all other phases are boxed.
struct Call<'a, L: Link> {
    connection: &'a Connection<L>,
    sizes: SizeLimits,
    /// The request, until it is sent.
    request: Option<Request>,
    /// Declared before `permit`, so that the call is cancelled before another call can take its place.
    phase: Phase<'a, L>,
    permit: Option<Permit<'a, L>>,
}

/// Progress of a call.
enum Phase<'a, L: Link> {
    /// Nothing was sent. The next poll tries to send the request.
    Ready,
    /// The request cannot be sent before this future completes. The future may return the permit of the call.
    Blocked(BoxFuture<'a, Result<Option<Permit<'a, L>>>>),
    /// The request was queued on a lane. The response must have this codec.
    OnLane(LaneCall<'a, L>, Codec),
    /// The call has its own stream.
    OnStream(BoxFuture<'a, Result<Response>>),
}

impl<L: Link> Unpin for Call<'_, L> {}

impl<L: Link> Future for Call<'_, L> {
    type Output = Result<Response>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        loop {
            match &mut this.phase {
                Phase::Ready => {
                    if let Err(status) = this.send(cx) {
                        this.request = None;
                        return Poll::Ready(Err(status));
                    }
                }
                Phase::Blocked(until) => {
                    let unblocked = ready!(until.as_mut().poll(cx));
                    this.phase = Phase::Ready;
                    match unblocked {
                        Ok(Some(permit)) => this.permit = Some(permit),
                        Ok(None) => {}
                        Err(status) => {
                            this.request = None;
                            return Poll::Ready(Err(status));
                        }
                    }
                }
                Phase::OnLane(call, codec) => {
                    let (answer, codec) = (ready!(call.poll_answer(cx)), *codec);
                    let result = match (answer, codec) {
                        (Answer::Postcard(payload), Codec::Postcard)
                        | (Answer::Protobuf(payload), Codec::Protobuf) => {
                            decode_response(&payload, this.sizes)
                                .map_err(|error| wire_status(Side::Client, &error))
                        }
                        (Answer::Postcard(_) | Answer::Protobuf(_), _) => Err(wrong_codec()),
                        (Answer::Confirmed, _) => Ok(Response::new(Body::one(Bytes::new()))),
                        (Answer::Continued(begun), _) => {
                            let is_right = begun.0.codec == codec;
                            let guards = (
                                call.sender.take(),
                                this.permit.take().map(Permit::into_owned),
                            );
                            let lane = (Arc::clone(&call.lane.outbox), call.id);
                            lane_stream::response(
                                this.connection.clone(),
                                lane,
                                *begun,
                                this.sizes,
                                guards,
                            )
                            .and_then(|response| {
                                is_right.then_some(response).ok_or_else(wrong_codec)
                            })
                        }
                        (Answer::Stream(large), _) => {
                            let (mut reader, head) = *large;
                            reader.sizes = this.sizes;
                            let guards = (
                                call.sender.take(),
                                this.permit.take().map(Permit::into_owned),
                            );
                            let response = stream::response(
                                this.connection.clone(),
                                reader,
                                &head,
                                codec,
                                guards,
                            );
                            if Mark::Fails.is_in(&head) {
                                this.phase = Phase::OnStream(Box::pin(stream::failure(response)));
                                continue;
                            }
                            response
                        }
                        (Answer::Failed(status), _) => Err(status),
                    };
                    (this.phase, this.permit) = (Phase::Ready, None);
                    return Poll::Ready(result);
                }
                Phase::OnStream(call) => {
                    let response = ready!(call.as_mut().poll(cx));
                    this.phase = Phase::Ready;
                    return Poll::Ready(response);
                }
            }
        }
    }
}

impl<'a, L: Link> Call<'a, L> {
    /// Sends the request, or changes to the phase that the call must wait in first.
    fn send(&mut self, cx: &mut Context<'_>) -> Result<()> {
        let state = self.connection.state();

        if let Some(turn) = self
            .request
            .as_ref()
            .and_then(|it| it.state.delivery()?.turn(&state.lifecycle.destination))
            && let Some(request) = self.request.take()
        {
            self.phase = Phase::OnStream(in_turn(self.connection, turn, request));
            return Ok(());
        }
        if let Some(request) = self.request.take_if(|it| compression::is_wanted(it)) {
            self.phase = Phase::OnStream(compressed(self.connection, request));
            return Ok(());
        }
        let Some(request) = &self.request else {
            return Err(Status::internal("a call was polled after its end"));
        };
        if let Some(status) = state.lifecycle.refusal() {
            return Err(status.with_not_accepted());
        }
        if let Some(message) = request.body.as_one() {
            check_size(
                message.len(),
                request.sizes.message_bytes(),
                request.method.path(),
            )
            .map_err(Status::with_not_accepted)?;
        }
        if !wire::metadata_fits(&request.metadata) {
            let check = |sizes| {
                check_metadata(&request.metadata, sizes, request.method.path(), "request")
                    .map_err(Status::with_not_accepted)
            };
            check(request.sizes)?;
            // More metadata than the server has announced would close the connection.
            let Some(of_server) = state.server_sizes.get() else {
                self.phase = blocked(&request.attempt.reroute, async {
                    state.wait_for_sizes().await;
                    Ok(None)
                });
                return Ok(());
            };
            check(*of_server)?;
        }
        if request.codec == Codec::Postcard
            && let Some(method) = request.method.descriptor()
        {
            let Some(services) = state.services() else {
                self.phase = blocked(&request.attempt.reroute, async {
                    state.wait_for_hello().await.map(|()| None)
                });
                return Ok(());
            };
            // A request without a claim, such as one that a relay forwards, needs only the same layout.
            if !services.has(method.service())
                && (request.claimed != Claimed::Nothing
                    || !services.has_fingerprint(method.service()))
            {
                return Err(Status::wrong_codec(method.path));
            }
        }
        let is_small = fits_lane(state, request);
        if self.permit.is_none() {
            // Streams and one-way calls can take long, and leave the reserve to other calls.
            let is_oneway = request.is_oneway();
            let may_use_reserve = is_small && !is_oneway && is_unary(request);
            let mut shares = OnewayShares::default();
            if is_oneway && request.priority != Priority::Critical {
                let on_lane = request.body.as_one().filter(|_| is_small);
                let leads = request.state.delivery().is_some_and(|it| it.leads());
                let bundled_bytes = if leads { MAX_BUNDLE_BYTES } else { 0 };
                shares = OnewayShares::of(state, on_lane.map_or(0, Bytes::len) + bundled_bytes);
            }
            self.permit = Permit::try_acquire(state, request.priority, may_use_reserve, shares);
            if self.permit.is_none() {
                let (method, deadline) = (request.method.clone(), request.deadline);
                let is_nested = request.attempt.origin == Origin::Handler;
                self.phase = blocked(&request.attempt.reroute, async move {
                    let permit = before(
                        deadline,
                        Permit::acquire(state, may_use_reserve, is_nested, shares),
                    )
                    .await;
                    permit
                        .unwrap_or_else(|| Err(limit_status(state, &method)))
                        .map(Some)
                });
                return Ok(());
            }
        }
        if is_small {
            self.send_on_lane(cx)
        } else {
            let permit = self.permit.take().map(Permit::into_owned);
            if let Some(request) = self.request.take() {
                let call = stream::call(self.connection.clone(), request, permit).or_else(
                    async move |status| {
                        // A stream can learn of the end before its connection does. A pool would then take the status for an answer of the server.
                        if state.link.closed().now_or_never().is_some() {
                            Box::pin(state.lifecycle.closed()).await;
                        }
                        Err(status)
                    },
                );
                self.phase = Phase::OnStream(Box::pin(call));
            }
            Ok(())
        }
    }

    /// Queues the request on a lane. A call that is alone on its lane also writes it; see [`SharedPump`](crate::transport::link::lane::SharedPump).
    fn send_on_lane(&mut self, cx: &mut Context<'_>) -> Result<()> {
        let state = self.connection.state();
        let Some(request) = &self.request else {
            return Ok(());
        };
        let (codec, is_oneway, is_upload) =
            (request.codec, request.is_oneway(), request.body.is_stream());
        let lane = self.connection.lane(request.priority);
        let caller = cx.waker().clone();
        let leader = request.state.delivery().filter(|it| {
            it.leads() && codec == Codec::Postcard && state.credit.announced_bytes().is_some()
        });
        let bundled = leader
            .as_ref()
            .map(|it| it.left_behind().unwrap_or_default());
        let queued = lane.outbox.try_put(|out, calls| {
            // `State::fail_calls` and the end of a retired lane rely on these checks under the lock.
            if state.lifecycle.end().is_some() || lane.outbox.is_retired() {
                return Err(NotQueued::Closed);
            }
            let (is_alone, id) = (calls.expects_single(), calls.begin(caller));
            let at = out.len();
            if let Some(order) = put_request(state, request, bundled.as_deref(), id, out) {
                calls.set_order(id, order);
            }
            let wake = match (is_alone, is_oneway) {
                _ if is_upload => Wake::Never,
                (true, false) => Wake::Never,
                (true, true) => Wake::Now,
                (false, _) => Wake::Last,
            };
            Ok((wake, (id, is_alone, (lane.outbox.round(), at))))
        });
        match queued {
            Ok((id, is_alone, place)) => {
                if let Some(leader) = leader {
                    let outbox = Arc::clone(&lane.outbox);
                    leader.bundled(Box::new(BundleFrame::<L> { outbox, place }));
                }
                let mut call = LaneCall {
                    listens: false,
                    lane,
                    id,
                    is_open: true,
                    is_new: true,
                    sender: None,
                };
                if is_oneway {
                    self.connection.queued(request);
                } else {
                    if !is_unary(request) {
                        self.begin_stream(&mut call, is_alone, cx);
                    }
                    call.listens = is_alone && call.lane.write_alone(cx);
                }
                self.phase = Phase::OnLane(call, codec);
                // Frees the memory of the request while the call waits.
                self.request = None;
            }
            Err(NotQueued::Full) => {
                self.phase = blocked(&request.attempt.reroute, async move {
                    lane.outbox.room().await;
                    Ok(None)
                });
            }
            // The next iteration of `poll` uses another lane, or finds that the connection is closed.
            Err(NotQueued::Closed) => {}
        }
        Ok(())
    }

    /// Counts a call on a lane as a stream, and begins to send its requests, if they are a stream.
    #[inline(never)]
    fn begin_stream(&mut self, call: &mut LaneCall<'a, L>, is_alone: bool, cx: &mut Context<'_>) {
        self.permit.iter_mut().for_each(Permit::count_as_stream);
        if let Some(request) = self.request.take_if(|request| request.body.is_stream()) {
            let sender = LaneSender::new(&call.lane.outbox, call.id, request.codec);
            call.sender = lane_stream::send_requests(self.connection.state(), sender, request, cx);
            if !is_alone {
                call.lane.outbox.put(Wake::Last, |_| {});
            }
        }
    }
}

#[cold]
fn in_turn<L: Link>(
    connection: &Connection<L>,
    turn: Turn,
    request: Request,
) -> BoxFuture<'_, Result<Response>> {
    Box::pin(oneway::in_turn(turn, request, |it| connection.dispatch(it)))
}

/// Makes a call with compression, if the server's hello announces it.
#[cold]
fn compressed<L: Link>(
    connection: &Connection<L>,
    request: Request,
) -> BoxFuture<'_, Result<Response>> {
    Box::pin(async move {
        let state = connection.state();
        if state.server_sizes.get().is_none() {
            request
                .attempt
                .reroute
                .clone()
                .wait(state.wait_for_sizes().map(Ok))
                .await?;
        }
        let encodings = state.server_encodings.get().map_or(&[][..], Vec::as_slice);
        compression::call(connection, encodings, &state.budget, request).await
    })
}

/// Call in the table of a lane that waits for its answer. Dropping it before the answer arrives cancels the call.
struct LaneCall<'a, L: Link> {
    lane: Cow<'a, Arc<Lane<L>>>,
    id: RequestId,
    /// Whether received data wakes the caller instead of the lane's task.
    listens: bool,
    /// Whether the call still owns its slot in the table.
    is_open: bool,
    /// Whether the answer was not polled yet.
    is_new: bool,
    /// The task that sends a stream of requests.
    sender: Option<AbortOnDropHandle<()>>,
}

impl<L: Link> LaneCall<'_, L> {
    fn poll_answer(&mut self, cx: &Context<'_>) -> Poll<Answer<FrameReader<L::Recv>>> {
        // The call began in this same poll and registered this waker. An answer that has arrived since then has woken the task again.
        if mem::take(&mut self.is_new) {
            return Poll::Pending;
        }
        // Reading on behalf of the call also makes received data wake the lane's task again.
        if mem::take(&mut self.listens) {
            self.lane.read_for(self.id);
        }
        let (outbox, index) = (&self.lane.outbox, Ids::slot(self.id));
        let answer = ready!(outbox.calls(|calls| calls.poll_answer(index, cx)));
        self.is_open = false;
        Poll::Ready(answer)
    }
}

impl<L: Link> Drop for LaneCall<'_, L> {
    fn drop(&mut self) {
        if self.is_open {
            // Queue the cancellation before the slot is freed: a retired lane ends as soon as no call waits on it. If the server has
            // answered in the meantime, it ignores the cancellation, and the table drops the answer.
            let outbox = &self.lane.outbox;
            outbox.put(Wake::Now, |out| {
                put_frame(out, FrameType::Error, None, self.id, |_| {})
            });
            if let Some(Answer::Continued(_)) =
                outbox.calls(|calls| calls.abandon(Ids::slot(self.id)))
            {
                lane_stream::close(outbox, self.id);
            }
        }
        if self.listens
            && let Some(pump) = self.lane.pump.try_take()
        {
            pump.wake_task();
        }
    }
}

/// Returns the phase of a call that waits for `until`, unless its request is taken back.
fn blocked<'a, L: Link>(
    reroute: &Reroute,
    until: impl Future<Output = Result<Option<Permit<'a, L>>>> + Send + 'a,
) -> Phase<'a, L> {
    Phase::Blocked(Box::pin(reroute.clone().wait(until)))
}

/// Returns the output of `future`, or `None` if the future is not ready when it is polled after the deadline.
///
/// This function needs no timer: the caller of the connection enforces the deadline with a timer, and polls this future once more when that
/// timer fires.
async fn before<T>(deadline: Option<Instant>, future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending if deadline.is_some_and(|it| it <= Instant::now()) => Poll::Ready(None),
        Poll::Pending => Poll::Pending,
    })
    .await
}

/// Returns whether a call can begin on a lane: its first frame is small, and the server takes streams there if the call has one.
#[inline]
fn fits_lane<L: Link>(state: &State<L>, request: &Request) -> bool {
    let message_bytes = match request.body.as_one() {
        Some(message) => message.len(),
        // Requests that outlast their response need a stream that outlasts the call.
        None if request.body.is_stream()
            && !request.state.keeps_sending()
            && !request.is_oneway() =>
        {
            0
        }
        None => return false,
    };
    let head_bytes = request.method.path().len() + request.metadata.size_bytes() + HEAD_ROOM_BYTES;
    let bytes = head_bytes + message_bytes;
    (is_unary(request) || state.has_lane_streams())
        // Most calls leave room for any claim, and need not look theirs up.
        && (bytes + Claim::MAX_BYTES <= MAX_HEAD_BYTES || bytes + claim_bytes(request) <= MAX_HEAD_BYTES)
}

/// Returns whether a call has one request, and its method is not known to stream.
#[inline]
fn is_unary(request: &Request) -> bool {
    let method = request.method.descriptor();
    !request.body.is_stream() && method.is_none_or(|method| method.shape == Shape::Unary)
}

#[cold]
fn wrong_codec() -> Status {
    wire_status(Side::Client, &WireError::Malformed("codec"))
}

/// Returns the size of the claim in the head of a request.
#[cold]
fn claim_bytes(request: &Request) -> usize {
    request
        .claim()
        .map_or(0, |it| it.0.len() + Claim::FRAMING_BYTES)
}

/// Decodes the payload of a Response frame from a lane.
///
/// The caller does this rather than the lane's task. The caller has usually just freed its previous message, so that the allocator reuses
/// that memory without a lock.
#[inline(always)]
fn decode_response(payload: &[u8], sizes: SizeLimits) -> Result<Response, WireError> {
    let (head, message) = wire::split_call(payload)?;
    let head = ResponseHead::decode_within(head, sizes)?;
    // The message is copied: a reference would keep the whole received packet in memory for as long as the message.
    let body = Body::one_with(Bytes::copy_from_slice(message), head.trailers);
    Ok(Response {
        metadata: head.metadata,
        body,
    })
}

/// Appends the Request frame of a call on a lane. `bundled` has the further messages of a bundle. Returns the number of a one-way call.
fn put_request<L: Link>(
    state: &State<L>,
    request: &Request,
    bundled: Option<&[u8]>,
    id: RequestId,
    out: &mut BytesMut,
) -> Option<u64> {
    let (message, mut order) = (request.body.as_one().map_or(&[][..], Bytes::as_ref), None);
    let head = |out: &mut BytesMut| {
        order = state.put_request_head(request, out);
        if request.body.is_stream() {
            RequestHead::put_continues(out);
        }
        if bundled.is_some() {
            RequestHead::put_bundle(out);
        }
        let takes_short_answers = match order {
            Some(_) => state.credit.announced_bytes().is_some(),
            None => request.method.may_stream() && state.has_lane_streams(),
        };
        if takes_short_answers {
            RequestHead::put_short_answers(out);
        }
    };
    put_frame(out, FrameType::Request, Some(request.codec), id, |out| {
        let Some(bundled) = bundled else {
            return wire::put_call(out, head, message);
        };
        wire::put_call(out, head, &[]);
        put_length(message.len(), out);
        out.extend_from_slice(message);
        out.extend_from_slice(bundled);
    });
    order
}
