//! Handle to a client's connection.

use std::{borrow::Cow, fmt, sync::Arc, time::Duration};

use tokio::sync::{SetOnce, watch};

use super::{
    duplex::Duplex,
    lane::{self, Lane},
    lanes::Lanes,
    liveness::LivenessConfig,
    monitor,
    state::{ReadingTask, State},
};
use crate::{
    call::{
        GRACE, Request,
        connection::{Lifecycle, Phase},
    },
    message::{Priority, Result, Status},
    platform::{Instant, spawn},
    transport::link::{
        io::{CloseCode, Link},
        limits::DEFAULT_MAX_CALLS,
        server::ServedPeer,
        services::Services,
        ticket::Credential,
        wire::Hello,
    },
};

/// An open connection to a peer, shared by all clients of all its services. Clones are handles to the same connection.
///
/// The connection is closed when the last handle and the last response stream are dropped.
pub struct Connection<L: Link>(Arc<Handle<L>>);

impl<L: Link> Clone for Connection<L> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Keeps the connection open. The tasks of the connection hold `state` and `lanes`, but not this handle.
struct Handle<L: Link> {
    state: Arc<State<L>>,
    lanes: Arc<Lanes<L>>,
    on_drop: OnDrop,
}

#[cfg_attr(
    not(feature = "iroh"),
    allow(dead_code, reason = "only iroh has both directions")
)]
enum OnDrop {
    Close,
    Drain(Offering),
    Nothing,
}

/// Controls the server of the offered services. That server closes the connection when it has drained
/// and this value was dropped.
pub(crate) struct Offering {
    pub(crate) stop: watch::Sender<Option<Instant>>,
    /// The code that tells the peer whether its unanswered calls have begun.
    pub(crate) drained: Arc<SetOnce<CloseCode>>,
}

impl Offering {
    /// Begins the grace period, and returns whether that is new.
    fn end(&self) -> bool {
        self.stop.send_if_modified(|until| {
            until.is_none() && until.replace(Instant::now() + GRACE).is_none()
        })
    }
}

impl<L: Link> Drop for Handle<L> {
    fn drop(&mut self) {
        match &self.on_drop {
            OnDrop::Close => self.state.link.close(CloseCode::Done, "no longer used"),
            OnDrop::Drain(offer) => _ = offer.end(),
            OnDrop::Nothing => {}
        }
    }
}

#[cfg_attr(
    not(feature = "iroh"),
    allow(dead_code, reason = "only iroh has both directions")
)]
impl<L: Link> Connection<L> {
    /// Starts to use a connection on which this side presents the secret of its ticket.
    pub(crate) fn presenting(
        link: L,
        config: LivenessConfig,
        credential: Option<Box<Credential<L>>>,
    ) -> Self {
        let mut state = State::new(link, config, None);
        state.credential = credential;
        Self::start(state, OnDrop::Close)
    }

    /// Starts to use a connection on which this side also serves the peer.
    pub(crate) fn offering(
        link: L,
        config: LivenessConfig,
        offer: (u32, Services),
        served: Arc<ServedPeer>,
        drain: Offering,
        credential: Option<Box<Credential<L>>>,
    ) -> Self {
        let mut state = State::new(link, config, Some(Duplex::new(Some(offer), served)));
        state.credential = credential;
        Self::start(state, OnDrop::Drain(drain))
    }

    /// Starts to call the client of an accepted connection, which has sent `hello`.
    pub(crate) fn to_client(link: L, hello: Hello, served: Arc<ServedPeer>) -> Self {
        let state = State::new(
            link,
            LivenessConfig::default(),
            Some(Duplex::new(None, served)),
        );
        state.on_hello(hello);
        Self::start(state, OnDrop::Nothing)
    }

    /// Returns a handle that does not keep the connection open.
    pub(crate) fn borrowed(&self) -> Self {
        Self(Arc::new(Handle {
            state: Arc::clone(&self.0.state),
            lanes: Arc::clone(&self.0.lanes),
            on_drop: OnDrop::Nothing,
        }))
    }

    /// Ends the offer of services, if there is one. The calls of this side continue.
    pub(super) fn end_offer(&self) -> Option<&Offering> {
        let OnDrop::Drain(offer) = &self.0.on_drop else {
            return None;
        };
        if offer.end() {
            self.0.lanes.withdraw_offer();
        }
        Some(offer)
    }

    pub(crate) fn lifecycle(&self) -> &Lifecycle {
        &self.state().lifecycle
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.state().is_busy()
    }

    pub(crate) fn max_calls(&self) -> usize {
        if self.has_hello() {
            self.state().places.limit()
        } else {
            DEFAULT_MAX_CALLS as usize
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        !self.lifecycle().is_ready()
    }
}

impl<L: Link> Connection<L> {
    /// Starts to use an open connection to a server of this protocol.
    ///
    /// The tasks of the connection run on the current runtime. After that runtime has shut down, calls fail with `UNAVAILABLE`.
    ///
    /// # Panics
    /// Panics if it is called outside of a tokio runtime.
    pub fn new(link: L, config: LivenessConfig) -> Self {
        Self::start(State::new(link, config, None), OnDrop::Close)
    }

    fn start(state: State<L>, on_drop: OnDrop) -> Self {
        state.lifecycle.enter(Phase::Ready);
        let state = Arc::new(state);
        let lanes = Arc::new(Lanes::new(Arc::clone(&state)));
        // The first lane carries the hello, so it is opened before the first call.
        lanes.open(Priority::Normal);
        spawn(lane::accept_large_responses(
            Arc::clone(&state),
            ReadingTask::new(&state),
        ));
        monitor::spawn(Arc::clone(&lanes));
        Self(Arc::new(Handle {
            state,
            lanes,
            on_drop,
        }))
    }

    /// Returns the status of further calls, if the connection is closed.
    #[must_use]
    pub fn close_status(&self) -> Option<Status> {
        self.lifecycle().end()
    }

    /// Resolves when the connection accepts no new calls, with the reason.
    ///
    /// The connection is closed, or the server is shutting down and only completes the calls in flight.
    pub async fn retired(&self) -> Status {
        self.lifecycle().retired().await
    }

    /// Resolves when a pool should use another connection: this one is retired, or its server was
    /// silent for some seconds. A connection with an offer outlasts the silence, because the calls of
    /// the server cannot move to another one.
    #[cfg(feature = "iroh")]
    pub(crate) async fn unfit(&self) -> Status {
        match self.state().offer() {
            Some(_) => self.retired().await,
            None => self.lifecycle().unfit().await,
        }
    }

    /// Resolves when the connection is closed, with the reason.
    pub async fn closed(&self) -> Status {
        self.lifecycle().closed().await
    }

    /// Closes the connection immediately. Calls in flight fail with `UNAVAILABLE`.
    pub fn close(&self) {
        self.close_with(CloseCode::Done);
    }

    pub(super) fn close_with(&self, code: CloseCode) {
        let state = self.state();
        state.fail(Status::unavailable(format!(
            "the connection to {} was closed by this side",
            state.link.name()
        )));
        state.link.close(code, "closed");
    }

    /// Returns the underlying connection.
    #[must_use]
    pub fn link(&self) -> &L {
        &self.state().link
    }

    /// Returns the highest number of bytes that this connection had queued at the same time.
    ///
    /// This includes data that waits to be written and partly received payloads.
    #[must_use]
    pub fn peak_queued_bytes(&self) -> usize {
        self.state().budget.peak_bytes()
    }

    /// Returns the number of open lanes: one for each priority that was used, and more while the path loses packets.
    #[must_use]
    pub fn lanes(&self) -> usize {
        self.0.lanes.count()
    }

    /// Returns the last round-trip time of a Ping between the two applications. Pings are sent while calls wait.
    #[must_use]
    pub fn round_trip(&self) -> Option<Duration> {
        self.state().liveness.round_trip()
    }

    /// Sends a Ping, and returns the time until the server answers it.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the connection is closed, or if the server does not answer within [`LivenessConfig::timeout`].
    pub async fn ping(&self) -> Result<Duration> {
        select! {
            round_trip = monitor::ping_once(&self.0.lanes) => round_trip,
            status = self.closed() => Err(status),
        }
    }

    /// Returns whether the server's hello has arrived, which contains the fingerprints of its services.
    #[must_use]
    pub fn has_hello(&self) -> bool {
        self.state().services().is_some()
    }

    /// Resolves when the server's hello has arrived.
    ///
    /// # Errors
    /// `UNAVAILABLE` if the connection is closed first, or if no hello arrives within 5 seconds.
    pub async fn hello(&self) -> Result<()> {
        self.state().wait_for_hello().await
    }

    /// Returns the state that the calls and tasks of the connection share.
    pub(super) fn state(&self) -> &Arc<State<L>> {
        &self.0.state
    }

    /// Lets the caller of a one-way call continue.
    ///
    /// The call is sent without the one-way flag. Only the answer tells whether the server has refused
    /// the call, and when the connection can be closed without aborting the handler.
    pub(super) fn queued(&self, request: &Request) {
        if let Some(delivery) = request.state.delivery() {
            delivery.sent();
            delivery.queued(self.0.lanes.carrier.clone());
        }
    }

    /// Returns the lane for a call of this priority.
    pub(super) fn lane(&self, priority: Priority) -> Cow<'_, Arc<Lane<L>>> {
        self.0.lanes.get(priority)
    }
}

impl<L: Link> fmt::Debug for Connection<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("peer", &self.state().link.peer())
            .field("closed", &self.close_status())
            .finish_non_exhaustive()
    }
}
