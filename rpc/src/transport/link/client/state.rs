//! State of a client's connection, shared by its handles, its calls and its tasks.

use std::{
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::BytesMut;
use crossbeam_utils::CachePadded;
use futures_util::FutureExt as _;
use tokio::sync::{Notify, Semaphore, watch};

use super::{
    calls::{Calls, fail_all},
    duplex::Duplex,
    ids::IdSource,
    liveness::{Liveness, LivenessConfig},
    reserve::Reserve,
};
use crate::{
    call::{
        Method, Refused, Request, Silent,
        connection::{Destination, Lifecycle, Phase},
    },
    message::{Code, Priority, Result, SizeLimits, Status, agreement::Claimed},
    platform::{Instant, lock, text::OneLine, timeout},
    server::admission::CallLimiter,
    transport::link::{
        budget::Budget,
        credit::Credit,
        io::{Broken, CloseCode, Link, REFUSED_CODE, UNKNOWN_PEER_CODE},
        lane::Outbox,
        limits::{CALLS_BEFORE_HELLO, MAX_LANES_PER_CONNECTION, ONEWAY_SHARES},
        services::{RemoteServices, Services},
        silence::while_heard,
        stream::{FrameReader, ReadError, Side, read_status, wire_status},
        wire::{Hello, MethodRef, RequestHead, WireError},
    },
};

/// Maximum time for reading the responses that arrived before the end of a connection.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum time that a call encoded as postcard waits for the hello of a new connection.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Time from the beginning of a silence in which the new calls of a pool wait for a new connection.
const MAX_OUTAGE: Duration = Duration::from_secs(40);

/// Send queue and calls of a lane.
pub(super) type LaneOutbox<L> = Outbox<Calls<FrameReader<<L as Link>::Recv>>>;

/// State of a connection, except for its lanes.
pub(super) struct State<L: Link> {
    pub(super) link: L,
    pub(super) ids: IdSource,
    /// The number of the next one-way call of each priority.
    orders: [AtomicU64; Priority::ALL.len()],
    /// Outboxes of all lanes that can still have calls, including lanes that have ended.
    outboxes: Mutex<Vec<Weak<LaneOutbox<L>>>>,
    pub(super) budget: Budget,
    pub(super) credit: Arc<Credit>,
    pub(super) oneway_shares: Semaphore,
    /// Whether the server's hello lets streams begin on lanes.
    has_lane_streams: AtomicBool,
    has_many_lanes: AtomicBool,
    /// Notified when a stream of responses has begun on a lane.
    pub(super) on_inbox: Notify,
    pub(super) places: CachePadded<CallLimiter>,
    pub(super) reserve: Reserve,
    pub(super) duplex: Option<Box<Duplex>>,
    pub(super) credential: Option<Box<crate::transport::link::ticket::Credential<L>>>,
    pub(super) liveness: Liveness,
    /// Its destination also announces the arrival of `services` and `server_sizes`.
    pub(super) lifecycle: Lifecycle,
    /// Services from the server's hello. Set once.
    services: OnceLock<RemoteServices>,
    /// Limit for metadata from the server's first Pong.
    pub(super) server_sizes: OnceLock<SizeLimits>,
    /// Set before `server_sizes`.
    pub(super) server_encodings: OnceLock<Vec<crate::call::Encoding>>,
    /// Number of tasks that read responses.
    readers: watch::Sender<usize>,
}

impl<L: Link> State<L> {
    pub(super) fn new(link: L, config: LivenessConfig, duplex: Option<Box<Duplex>>) -> Self {
        let memory = duplex
            .as_ref()
            .map(|duplex| Arc::clone(duplex.served.caller.memory()));
        Self {
            budget: Budget::of_client(link.clone(), memory),
            credit: Credit::new(link.stream_window_bytes()),
            oneway_shares: Semaphore::new(ONEWAY_SHARES as usize),
            has_lane_streams: AtomicBool::new(false),
            has_many_lanes: AtomicBool::new(false),
            on_inbox: Notify::new(),
            link,
            ids: IdSource::new(),
            orders: Default::default(),
            outboxes: Mutex::default(),
            places: CachePadded::new(CallLimiter::new(CALLS_BEFORE_HELLO)),
            reserve: Reserve::default(),
            duplex,
            credential: None,
            liveness: Liveness::new(config),
            lifecycle: Lifecycle::new(Destination::default()),
            services: OnceLock::new(),
            server_sizes: OnceLock::new(),
            server_encodings: OnceLock::new(),
            readers: watch::Sender::new(0),
        }
    }

    /// Returns the services of the server, if its hello has arrived.
    pub(super) fn services(&self) -> Option<&RemoteServices> {
        self.services.get()
    }

    /// Returns the limit on calls and the services, if this side has dialled and takes calls.
    pub(super) fn offer(&self) -> Option<&(u32, Services)> {
        self.duplex.as_ref()?.offer.as_ref()
    }

    /// Returns whether this side has accepted the connection. Its server then watches the peer.
    pub(super) fn is_reverse(&self) -> bool {
        self.duplex.is_some() && self.offer().is_none()
    }

    /// Creates the outbox of a new lane.
    pub(super) fn new_outbox(&self) -> Arc<LaneOutbox<L>> {
        let outbox = Outbox::new(self.budget.clone(), Calls::new(self.ids.for_lane()));
        let mut outboxes = lock(&self.outboxes);
        outboxes.retain(|outbox| outbox.strong_count() > 0);
        outboxes.push(Arc::downgrade(&outbox));
        self.has_many_lanes
            .store(outboxes.len() > MAX_LANES_PER_CONNECTION / 4, Relaxed);
        outbox
    }

    /// Returns whether a stream begins on a lane. It keeps that lane open, so a connection with many lanes would reach their limit.
    #[inline]
    pub(super) fn has_lane_streams(&self) -> bool {
        self.has_lane_streams.load(Relaxed) && !self.has_many_lanes.load(Relaxed)
    }

    /// Returns the outboxes of all lanes that can have calls.
    pub(super) fn outboxes(&self) -> Vec<Arc<LaneOutbox<L>>> {
        let outboxes = lock(&self.outboxes);
        outboxes.iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns whether a call is in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.places.is_busy()
            || self.reserve.is_used()
            || self.duplex.as_ref().is_some_and(|it| it.nested.is_busy())
    }

    /// Returns the status of the closed connection.
    pub(super) fn closed_status(&self) -> Status {
        self.lifecycle
            .end()
            .unwrap_or_else(|| Status::unavailable("the connection is closed"))
    }

    /// Appends the head of a request. The timeout in the head is the time that remains now. Returns the number of a one-way call.
    pub(super) fn put_request_head(&self, request: &Request, out: &mut BytesMut) -> Option<u64> {
        let timeout = request
            .deadline
            .map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let shared = match (&request.method, self.services.get()) {
            (Method::Known(method), Some(services)) => services.method_ref(method),
            _ => None,
        };
        let method = shared.unwrap_or_else(|| MethodRef::Path(request.method.path()));
        RequestHead::encode(method, timeout, request.priority, &request.metadata, out);
        // The hello has shown that the server has the types of a shared method.
        if (shared.is_none() || request.claimed == Claimed::Other)
            && let Some(claim) = request.claim()
        {
            RequestHead::put_claim(&claim.0, out);
        }
        if request.state.is_for_another() {
            RequestHead::put_forwarded(out);
        }
        request.is_oneway().then(|| {
            let number = self.orders[usize::from(request.priority.number())].fetch_add(1, Relaxed);
            RequestHead::put_order(number, out);
            if request.state.is_for_another()
                && let Some(delivery) = request.state.delivery()
            {
                RequestHead::put_line(delivery.origin, out);
            }
            number
        })
    }

    /// Handles a hello of the server: the first one, or a later one that announces a shutdown.
    pub(super) fn on_hello(&self, hello: Hello) {
        if hello.draining {
            self.lifecycle
                .enter(Phase::Draining(self.draining_status()));
        }
        let max_calls = hello.max_calls.clamp(1, 1 << 20) as usize;
        if hello.credit_bytes > 0 {
            self.credit.announce(hello.credit_bytes);
            self.has_lane_streams.store(hello.has_lane_streams, Relaxed);
        }
        if self
            .services
            .set(RemoteServices::new(hello.services, hello.service_ids))
            .is_ok()
        {
            self.places.set_limit(max_calls);
            // Each call on a lane may be answered on a stream, which lasts long if the method was called by its path and streams.
            // A client may not make a server reserve memory for more streams.
            if !self.is_reverse() {
                self.link.allow_uni_streams(hello.max_calls);
            }
            self.lifecycle.destination.publish(None);
        }
    }

    /// Waits for the server's hello.
    ///
    /// # Errors
    /// `UNAVAILABLE`, not accepted, if the connection is closed or no hello arrives within [`HELLO_TIMEOUT`].
    pub(super) async fn wait_for_hello(&self) -> Result<()> {
        if self.services.get().is_some() {
            return Ok(());
        }
        let arrived = self.wait_for(&self.services);
        let arrived = while_heard(&self.link, HELLO_TIMEOUT, arrived).await;
        match (arrived, self.lifecycle.end()) {
            (_, Some(status)) => Err(status.with_not_accepted()),
            (Some(()), None) => Ok(()),
            (None, None) => Err(Status::unavailable(format!(
                "{} sent no hello within {HELLO_TIMEOUT:?}: is it a server of this protocol?",
                self.link.name()
            ))
            .with_not_accepted()),
        }
    }

    pub(super) fn on_sizes(&self, sizes: SizeLimits) {
        if self.server_sizes.set(sizes).is_ok() {
            self.lifecycle.destination.publish(None);
        }
    }

    /// Waits until the limits of the server are known, or the connection is closed. A server without a
    /// hello has the defaults.
    pub(super) async fn wait_for_sizes(&self) {
        let known = self.wait_for(&self.server_sizes);
        if while_heard(&self.link, HELLO_TIMEOUT, known)
            .await
            .is_none()
        {
            self.on_sizes(SizeLimits::new());
        }
    }

    /// Waits until a value has arrived, or the connection is closed.
    async fn wait_for<T>(&self, value: &OnceLock<T>) {
        let is_over = || value.get().is_some() || self.lifecycle.end().is_some();
        self.lifecycle
            .destination
            .until(|| is_over().then_some(()))
            .await;
    }

    /// Records that the server has been silent for this time.
    pub(super) fn suspect(&self, silent: Duration) {
        let (peer, max_wait) = (
            self.link.peer(),
            self.liveness.config.timeout.min(MAX_OUTAGE),
        );
        let until = Instant::now() + max_wait.saturating_sub(silent);
        let status = Status::unavailable(format!("{peer} is silent")).with_source(Silent { until });
        if self.lifecycle.enter(Phase::Suspect(status)) {
            tracing::info!(%peer, ?silent, "the server is silent; calls in flight wait for it");
        }
    }

    /// Fails all calls and refuses further ones.
    pub(super) fn fail(&self, status: Status) {
        if self.refuse(status) {
            self.fail_calls(&self.closed_status());
        }
    }

    /// Fails the calls on all lanes of a connection that is closed.
    ///
    /// A caller checks under the lock of its lane that the connection is open. It therefore fails by itself, or this method finds its call.
    pub(super) fn fail_calls(&self, status: &Status) {
        for outbox in self.outboxes() {
            fail_all(&outbox, status);
        }
    }

    /// Handles the end of the connection.
    ///
    /// Further calls are refused immediately. Calls in flight fail only after all received data was read, because their responses may be in
    /// that data.
    pub(super) async fn on_lost(&self, broken: &Broken) {
        if self.refuse(self.lost_status(broken)) {
            // The task of a lane does not notice received data while a caller listens, and that caller may not run for a long time.
            self.outboxes().iter().for_each(|outbox| outbox.wake());
            let mut readers = self.readers.subscribe();
            let read = timeout(LAST_READ_TIMEOUT, readers.wait_for(|readers| *readers == 0));
            let mut status = self.closed_status();
            if read.await.is_err() {
                tracing::debug!(peer = %self.link.peer(), "responses were left unread at the end of a connection");
                // The server may have answered any of the remaining calls.
                status = status.with_accepted();
            }
            self.fail_calls(&status);
        }
    }

    /// Refuses further calls with `status`. Returns false if the connection was closed already.
    pub(super) fn refuse(&self, status: Status) -> bool {
        let is_first = self.lifecycle.enter(Phase::Closed(status));
        if is_first {
            self.places.close();
            self.oneway_shares.close();
            self.liveness.on_call();
        }
        is_first
    }

    /// Closes the connection because the server violated the protocol.
    pub(super) fn break_protocol(&self, error: &WireError) {
        let status = wire_status(Side::Client, error);
        tracing::warn!(peer = %self.link.peer(), error = %OneLine(&error), "the server broke the protocol: closing the connection");
        self.fail(status);
        self.link.close(CloseCode::Protocol, &error.to_string());
    }

    fn draining_status(&self) -> Status {
        Status::unavailable(format!(
            "{} is shutting down and takes no new calls: call another replica, or this one again later",
            self.link.name()
        ))
        .with_not_accepted()
    }

    /// Returns the status of calls that were in flight when the connection ended.
    fn lost_status(&self, broken: &Broken) -> Status {
        if let Broken::Closed(code, reason) = broken
            && let Some(number @ 1..=16) = code.checked_sub(REFUSED_CODE.into())
        {
            let message = format!(
                "the server {} refuses this client: {}",
                self.link.name(),
                OneLine(reason)
            );
            return Status::new(Code::from_number(number as u32), message)
                .with_explained_source(Refused)
                .with_not_accepted();
        }
        if let Broken::Closed(code, reason) = broken
            && *code == u64::from(UNKNOWN_PEER_CODE)
        {
            return Status::permission_denied(format!("{}: {reason}", self.link.name()))
                .with_not_accepted();
        }
        let status = Status::unavailable(format!(
            "the connection to {} ended: {broken}",
            self.link.name()
        ))
        .with_source(broken.clone());
        // With these codes the server states that it has not begun the calls that it did not answer.
        let not_begun = [CloseCode::Drained, CloseCode::TooManyConnections].map(|code| code as u64);
        match broken {
            Broken::Closed(code, _) if not_begun.contains(code) => status.with_not_accepted(),
            _ => status,
        }
    }

    /// Returns the status of a call whose stream could not be read.
    pub(super) fn read_status(&self, error: &ReadError) -> Status {
        match error {
            ReadError::Broken(Broken::Stream(_)) | ReadError::Wire(_) | ReadError::Limit(_) => {
                read_status(Side::Client, error)
            }
            ReadError::Broken(broken) => self.lifecycle.end().unwrap_or_else(|| {
                // Only the link knows why this side has closed it.
                self.lost_status(self.link.closed().now_or_never().as_ref().unwrap_or(broken))
            }),
        }
    }

    /// Returns the status of a call whose stream could not be opened or written.
    pub(super) fn broken_status(&self, broken: &Broken) -> Status {
        self.read_status(&ReadError::Broken(broken.clone()))
    }
}

/// Counts a task that reads responses until it is dropped. [`State::on_lost`] waits for these tasks.
pub(super) struct ReadingTask<L: Link>(Arc<State<L>>);

impl<L: Link> ReadingTask<L> {
    pub(super) fn new(state: &Arc<State<L>>) -> Self {
        state.readers.send_modify(|readers| *readers += 1);
        Self(Arc::clone(state))
    }
}

impl<L: Link> Drop for ReadingTask<L> {
    fn drop(&mut self) {
        self.0.readers.send_modify(|readers| *readers -= 1);
    }
}
