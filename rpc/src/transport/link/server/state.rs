//! State of a server's connection, shared by the tasks of its streams.

use std::{
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use crate::{
    call::{
        Body, BoxFuture, CallMemory, Dispatch, Encoding, Method, Request, encoding,
        oneway::{Line, STALLED_AFTER, Sequencer, SlotGuard},
    },
    message::{Codec, Priority, SizeLimits, Status, agreement::Claim},
    platform::{Instant, lock, text::OneLine},
    server::{
        Execution,
        admission::{CallPermit, CheckedCall, Rank},
        execute,
        peers::Session,
    },
    transport::link::{
        budget::Budget,
        compression,
        io::{CloseCode, Link},
        lane::{Inboxes, Outbox, Wake},
        limits::MAX_LANES_PER_CONNECTION,
        ping::{HELLO_ID, put_pong},
        services::Services,
        silence::while_heard,
        stream::{FrameReader, Pongs, Upload, put_frame},
        wire::{self, Checkpoint, FrameType, Hello, MethodRef, RequestHead, RequestId, WireError},
    },
};
use futures_util::future::AbortRegistration;
use tokio::sync::{Notify, SetOnce};

use super::{
    calls::{Calls, Limits, ServedPeer},
    unread::Unread,
};

/// Direction of the calls on a connection.
#[cfg_attr(
    not(feature = "iroh"),
    allow(dead_code, reason = "only iroh has both directions")
)]
pub(crate) enum Direction {
    /// The first frame decides. The function receives the hello, if it contains an offer.
    Unknown(Box<dyn FnOnce(Option<Hello>) -> Self + Send>),
    /// Only the peer calls.
    Forward,
    /// The peer has dialled, and takes calls too. The function returns whether such calls are in flight.
    Both(Session, Box<dyn Fn() -> bool + Send>),
    /// This side has dialled. Its client watches the peer. The cell receives the result of the drain.
    Reverse(Arc<SetOnce<CloseCode>>),
}

/// Send queue of a lane, and the streams of requests that arrive on it.
pub(super) type LaneOutbox<L> = Outbox<Inboxes<FrameReader<<L as Link>::Recv>>>;

/// State of one connection.
pub(super) struct State<L: Link, D> {
    pub(super) link: L,
    pub(super) dispatch: Arc<D>,
    pub(super) limits: Limits,
    pub(super) sizes: SizeLimits,
    pub(super) budget: Budget,
    pub(super) calls: Calls,
    unread: Unread,
    /// Notified when a stream of requests has begun on a lane, and when a lane has ended.
    pub(super) on_inbox: Notify,
    /// The one-way calls of each priority.
    sequencers: [OnceLock<Sequencer>; Priority::ALL.len()],
    services: Services,
    direction: Mutex<Direction>,
    /// Send queues of the lanes that are open.
    lanes: Mutex<Vec<Weak<LaneOutbox<L>>>>,
    has_announced_drain: AtomicBool,
    is_draining: AtomicBool,
    is_drained: AtomicBool,
    /// Whether a lane ended before the client had acknowledged all responses.
    has_lost_responses: AtomicBool,
    /// Notified when a subscriber has not taken the end of its stream in time.
    pub(super) on_cut: Notify,
}

impl<L: Link, D: Dispatch> State<L, D> {
    pub(super) fn new(
        (link, direction): (L, Direction),
        dispatch: Arc<D>,
        services: Services,
        limits: Limits,
        peer: Arc<ServedPeer>,
    ) -> Self {
        Self {
            budget: Budget::of_server(link.clone(), Arc::clone(peer.caller.memory())),
            link,
            sizes: dispatch.terminal().size_limits(),
            dispatch,
            limits,
            calls: Calls::new(limits, peer),
            services,
            direction: Mutex::new(direction),
            lanes: Mutex::default(),
            on_inbox: Notify::new(),
            unread: Unread::default(),
            sequencers: Default::default(),
            has_announced_drain: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            is_drained: AtomicBool::new(false),
            has_lost_responses: AtomicBool::new(false),
            on_cut: Notify::new(),
        }
    }

    /// Passes a request to the services.
    #[inline]
    pub(super) fn call(&self, request: Request, admitted: Admitted) -> Execution {
        match admitted.guard {
            Some(guard) => self.call_in_order(request, admitted.call.memory, guard),
            None => self.call_now(request, admitted.call.memory),
        }
    }

    #[inline(never)]
    fn call_in_order(
        &self,
        mut request: Request,
        memory: CallMemory,
        guard: SlotGuard,
    ) -> Execution {
        request.state.rare_mut().oneway.slot = Some(Arc::clone(&guard.0));
        let method = request.method.clone();
        let link = guard.0.first_gap().map(|_| self.link.clone());
        self.call_now(request, memory).wrap(async move |mut call| {
            if let Some(link) = link {
                Box::pin(close_gaps(&link, &guard)).await;
            }
            guard.run(method.path(), 0, Pin::new(&mut call)).await
        })
    }

    #[inline]
    fn call_now(&self, request: Request, memory: CallMemory) -> Execution {
        if compression::is_announced(&request.metadata) {
            return self.call_compressed(request, memory);
        }
        execute(request, Some(memory), |request| {
            self.dispatch.dispatch_owned(request)
        })
    }

    #[inline(never)]
    fn call_compressed(&self, request: Request, mut memory: CallMemory) -> Execution {
        let mut intake = memory.intake(request.method.descriptor());
        memory.keep(&mut intake);
        execute(request, Some(memory), |request| {
            Box::pin(compression::serve(
                Arc::clone(&self.dispatch),
                intake,
                request,
            )) as _
        })
    }

    pub(super) fn join_sequence(
        &self,
        priority: Priority,
        line: Line,
        number: u64,
    ) -> Option<SlotGuard> {
        self.sequencers[usize::from(priority.number())]
            .get_or_init(Sequencer::default)
            .join_at(line, number)
    }

    /// Counts what waits in the stream of a call, and answers its Pings.
    pub(super) fn add_upload(self: &Arc<Self>, is_critical: bool) -> Arc<Upload> {
        let (server, memory) = (Arc::downgrade(self), self.calls.peer.caller.memory());
        self.unread.add(server, &self.budget, memory, is_critical)
    }

    pub(super) fn direction(&self) -> MutexGuard<'_, Direction> {
        lock(&self.direction)
    }

    /// Returns whether this side has calls in flight to the client.
    fn is_calling(&self) -> bool {
        matches!(&*self.direction(), Direction::Both(_, is_busy) if is_busy())
    }

    /// Handles the first frame of a stream. The lock keeps other streams from starting a handler
    /// before the first of these frames has taken effect.
    pub(super) fn on_first_frame(&self, hello: Option<Hello>) {
        let offer = hello.filter(|hello| hello.max_calls > 0);
        let is_withdrawn = offer.as_ref().is_some_and(|hello| hello.draining);
        let mut direction = self.direction();
        *direction = match std::mem::replace(&mut *direction, Direction::Forward) {
            Direction::Unknown(begin) => begin(offer),
            known => known,
        };
        if let Direction::Both(session, _) = &*direction
            && is_withdrawn
        {
            session.withdraw();
        }
    }

    /// Creates the request of a Request frame for its [`method`](Self::method) and its [`deadline`].
    pub(super) fn request(
        &self,
        (method, deadline): (Method, Option<Instant>),
        head: RequestHead<'_>,
        codec: Codec,
        body: Body,
    ) -> Request {
        let known = method.descriptor();
        let mut request = Request {
            metadata: head.metadata,
            deadline,
            peer: self.link.peer(),
            sizes: self.sizes,
            ..Request::of(method, codec, head.priority, body)
        };
        if let Some(known) = known {
            request.resolve_to(known);
        }
        if !head.claim.is_empty() {
            request.set_claim(Some(Claim::received(head.claim)));
        }
        if head.is_forwarded {
            request.state.rare_mut().is_forwarded = true;
        }
        request
    }

    /// Returns the method of a Request frame.
    ///
    /// # Errors
    /// No service in the hello has a method with this number.
    #[inline]
    pub(super) fn method(&self, head: &RequestHead<'_>) -> Result<Method, WireError> {
        match head.method {
            MethodRef::Number(number) => self
                .services
                .method(number)
                .map(Method::Known)
                .ok_or(WireError::Malformed("method number")),
            MethodRef::Path(path) => Ok(self
                .dispatch
                .terminal()
                .resolve(path)
                .map_or_else(|| Method::Path(path.into()), Method::Known)),
        }
    }

    /// Returns the first hello of a lane. It is created on demand, so that a connection does not store the names of all services.
    pub(super) fn first_hello(&self) -> Hello {
        let max_metadata_bytes = self.sizes.metadata_bytes();
        let encodings = match Encoding::ALL {
            [] => Vec::new(),
            all => encoding::names(all).into_bytes(),
        };
        Hello {
            services: self.services.names(),
            service_ids: self.services.ids(),
            max_metadata_bytes: (max_metadata_bytes > SizeLimits::new().metadata_bytes())
                .then_some(max_metadata_bytes),
            encodings,
            credit_bytes: self.calls.peer.credit_bytes(),
            // A stream that has moved in both directions would need two of the limited streams of HTTP/2.
            has_lane_streams: !L::IS_BYTE_STREAM,
            ..self.hello_without_services()
        }
    }

    fn hello_without_services(&self) -> Hello {
        Hello {
            version: u32::from(wire::VERSION),
            max_calls: self.limits.max_calls,
            draining: self.has_announced_drain.load(Ordering::Acquire),
            ..Hello::default()
        }
    }

    /// Admits a new call while `calls` calls are in flight on this connection. `message_bytes` have arrived with its head.
    ///
    /// # Errors
    /// Returns the reason why the call is refused.
    #[inline]
    pub(super) fn admit(
        &self,
        calls: usize,
        (method, head): (&Method, &RequestHead<'_>),
        message_bytes: usize,
    ) -> Result<Admitted, Status> {
        // A refused call joins its sequence too, so that it leaves no gap.
        let join = |number| {
            self.join_sequence(head.priority, Line::new(method.path(), head.line), number)
                .ok_or_else(overtaken)
        };
        let guard = head.order.map(join).transpose()?;
        let is_taken = match &guard {
            Some(SlotGuard(slot)) => slot.take(|| self.is_draining()),
            None => !self.is_draining(),
        };
        if !is_taken {
            let status = Status::unavailable("the server is shutting down and takes no new calls");
            return Err(status.with_not_accepted());
        }
        let arrived_bytes = head.metadata.size_bytes() + message_bytes;
        let call = self
            .calls
            .admit(calls, method.descriptor(), arrived_bytes)?;
        Ok(Admitted { call, guard })
    }

    /// Counts a call as in flight until the guard is dropped.
    ///
    /// # Errors
    /// The id is in use.
    pub(super) fn begin(
        self: &Arc<Self>,
        id: RequestId,
        rank: Rank,
        is_new: bool,
    ) -> Result<ActiveCall<L, D>, WireError> {
        let serial = self.calls.begin(id, is_new)?;
        Ok(ActiveCall {
            state: Arc::clone(self),
            id,
            serial,
            permit: self.calls.peer.caller.enter(rank),
        })
    }

    /// Adds a lane.
    ///
    /// # Errors
    /// The connection has [`MAX_LANES_PER_CONNECTION`] lanes already.
    pub(super) fn add_lane(&self, outbox: &Arc<LaneOutbox<L>>) -> Result<(), WireError> {
        let mut lanes = lock(&self.lanes);
        lanes.retain(|lane| lane.strong_count() > 0);
        if lanes.len() >= MAX_LANES_PER_CONNECTION {
            return Err(WireError::Unexpected(
                "lane: the connection has as many as it may have",
            ));
        }
        lanes.push(Arc::downgrade(outbox));
        Ok(())
    }

    /// Returns the send queues of all open lanes.
    pub(super) fn lanes(&self) -> Vec<Arc<LaneOutbox<L>>> {
        lock(&self.lanes).iter().filter_map(Weak::upgrade).collect()
    }

    /// Refuses new calls and announces the shutdown to the client on all lanes.
    pub(super) fn begin_drain(&self) {
        self.is_draining.store(true, Ordering::Release);
        self.announce_drain();
    }

    pub(super) fn announce_drain(&self) {
        self.has_announced_drain.store(true, Ordering::Release);
        let hello = self.hello_without_services();
        for outbox in self.lanes() {
            outbox.put(Wake::Now, |out| put_pong(out, HELLO_ID, Some(&hello)));
            outbox.wake();
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Acquire)
    }

    /// Returns whether the server is shutting down and the calls in both directions have ended.
    ///
    /// The lanes end then, and not earlier: a late call on an ended lane waits for the end of the
    /// connection to learn that it has not begun. For the same reason, later calls of this side do not count.
    pub(super) fn is_drained(&self) -> bool {
        self.is_draining() && self.calls.len() == 0 && {
            let is_idle = !self.is_calling();
            self.is_drained.fetch_or(is_idle, Ordering::Relaxed) || is_idle
        }
    }

    pub(super) fn end_lanes_if_drained(&self) {
        if self.is_drained() {
            self.wake_lanes();
        }
    }

    pub(super) fn wake_lanes(&self) {
        self.lanes().iter().for_each(|lane| lane.wake());
    }

    /// Records that a lane has ended before the client had acknowledged all responses.
    pub(super) fn on_lost_responses(&self) {
        self.has_lost_responses.store(true, Ordering::Relaxed);
    }

    /// Returns the code for closing the connection after all calls have ended.
    ///
    /// [`CloseCode::Drained`] tells the client that calls without a response were never begun. This is only certain if the client has
    /// received all responses.
    pub(super) fn drained_code(&self) -> CloseCode {
        if self.has_lost_responses.load(Ordering::Relaxed) {
            CloseCode::Shutdown
        } else {
            CloseCode::Drained
        }
    }

    /// Closes the connection because the client violated the protocol.
    pub(super) fn break_protocol(&self, error: &WireError) {
        tracing::warn!(peer = %self.link.peer(), error = %OneLine(&error), "the peer broke the protocol: closing its connection");
        self.link.close(CloseCode::Protocol, &error.to_string());
    }
}

impl<L: Link, D: Dispatch> Pongs for State<L, D> {
    fn pong(&self, id: RequestId, checkpoint: Checkpoint) -> BoxFuture<'static, ()> {
        // The client is the least likely to have given up its newest lane.
        let lane = self.lanes().into_iter().rfind(|lane| !lane.is_closed());
        Box::pin(async move {
            if let Some(lane) = lane {
                lane.room().await;
                lane.put(Wake::Now, |out| {
                    put_frame(out, FrameType::Pong, None, id, |out| checkpoint.encode(out))
                });
            }
        })
    }
}

/// Waits until the earlier one-way calls have arrived. The head of a call never arrives if its stream was reset early. The client usually
/// reports that, and otherwise the call is given up.
pub(super) async fn close_gaps(link: &impl Link, SlotGuard(slot): &SlotGuard) {
    slot.gap_other_than(None).await;
    while let gap @ Some(_) = slot.first_gap() {
        if while_heard(link, STALLED_AFTER, slot.gap_other_than(gap))
            .await
            .is_none()
        {
            slot.skip_gaps();
        }
    }
}

#[cold]
fn overtaken() -> Status {
    Status::aborted("the one-way call was dropped, because later calls had stopped waiting for it")
        .with_not_accepted()
}

/// Returns the deadline that the caller has sent. A timeout that exceeds the range of the clock is treated as no deadline.
#[inline]
pub(super) fn deadline(head: &RequestHead<'_>) -> Option<Instant> {
    head.timeout
        .and_then(|timeout| Instant::now().checked_add(timeout))
}

/// A call that may begin.
pub(super) struct Admitted {
    pub(super) call: CheckedCall,
    pub(super) guard: Option<SlotGuard>,
}

/// Guard of a call in flight.
pub(super) struct ActiveCall<L: Link, D: Dispatch> {
    pub(super) state: Arc<State<L, D>>,
    id: RequestId,
    serial: u64,
    permit: CallPermit,
}

impl<L: Link, D: Dispatch> ActiveCall<L, D> {
    pub(super) fn id(&self) -> RequestId {
        self.id
    }

    /// Records that a new call waits, and returns the signal of its cancellation.
    pub(super) fn on_wait(&self) -> AbortRegistration {
        self.state
            .calls
            .on_wait(self.id, || self.state.wake_lanes())
    }

    /// Ends the call before the guard is dropped.
    #[inline]
    pub(super) fn end(&self) {
        // A lane that is woken must find the place free.
        self.permit.release();
        if self.state.calls.end(self.id, self.serial) {
            self.state.wake_lanes();
        }
        self.state.end_lanes_if_drained();
    }

    /// Frees the place of the peer, which may call again as soon as it has the response.
    pub(super) fn free_place(&self) {
        self.permit.release();
    }
}

impl<L: Link, D: Dispatch> Drop for ActiveCall<L, D> {
    fn drop(&mut self) {
        self.end();
    }
}
