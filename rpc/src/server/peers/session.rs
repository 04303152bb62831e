//! [`Session`]: one connection, as the side that serves calls sees it.

use std::{
    any::Any,
    fmt,
    future::ready,
    mem,
    sync::{Arc, LazyLock, Mutex},
    time::Duration,
};

use tokio::sync::Notify;

use super::{
    activity::Activity,
    rule::{Proof, Rule},
};
use crate::{
    call::{
        Arrival, BoxFuture, CallState, Channel, Context, Dispatch, Lifeline, Origin, Peer, Request,
        Response, Terminal,
        connection::{ChannelState, Destination, Lifecycle, Phase},
    },
    message::{Code, Codec, Result, ServiceDescriptor, SizeLimits, Status},
    platform::{Instant, lock, text::OneLine},
};

/// One connection of a peer, with the values that handlers keep for it. Clones share the session.
///
/// Handlers get it from [`Context::session`], layers from `request.extension::<Session>()`, and
/// other code from [`ConnectedPeers`](super::ConnectedPeers). A client that reconnects has a new session. A call that a
/// [`Relay`](crate::Relay) or a proxy has forwarded has none.
///
/// # Examples
/// ```
/// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
/// # use blixard_rpc::{Memory, Peer};
/// # let router = blixard_rpc::Router::new();
/// # let peers = blixard_rpc::peers::ConnectedPeers::new();
/// # let connection = Memory::new(router).join(&peers, Peer::Key([7; 32]));
/// struct Login(String);
///
/// let session = peers.sessions().remove(0); // in a handler: `cx.session()?`
/// session.set(Login("Ada".into()));
/// assert_eq!(session.get::<Login>().unwrap().0, "Ada");
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Session(Arc<Inner>);

struct Inner {
    peer: Peer,
    /// Position among the connections of its list.
    number: u64,
    activity: Option<Arc<Activity>>,
    /// Empty after the end, so that a clone of the session keeps nothing alive.
    state: Mutex<State>,
    /// Ready from the first frame of the peer, and draining after the peer has ended its offer.
    lifecycle: Lifecycle,
    /// Announces a new value, such as a login.
    on_change: Notify,
}

#[derive(Default)]
struct State {
    values: Vec<Arc<dyn Any + Send + Sync>>,
    offer: Option<Arc<LazyLock<Channel, Offer>>>,
    unlist: Option<Unlist>,
    /// The reason for which the rule has listed the peer. It is checked again before each call to the peer, so that a change applies at once.
    proof: Option<Proof>,
    /// Time at which the same peer has last offered its services on a newer connection, and the number
    /// of checks that have found packets on this one since.
    superseded: Option<(Instant, u8)>,
}

/// Opens the channel to the services of a peer. A peer that is never called then costs no tasks.
pub(crate) type Offer = Box<dyn FnOnce() -> Channel + Send>;

/// Time in which a connection that has survived an outage answers, after a new one has succeeded.
const REPLACED_AFTER: Duration = Duration::from_secs(5);

/// Number of checks that the last packets of a process can reach. A time would not do, because this
/// side may be paused.
const LAST_PACKETS: u8 = 2;

type Unlist = Box<dyn FnOnce(&Session, Status) + Send>;

impl Session {
    pub(super) fn new(
        peer: Peer,
        number: u64,
        activity: Option<Activity>,
        unlist: Option<Unlist>,
    ) -> Self {
        Self(Arc::new(Inner {
            peer,
            number,
            activity: activity.map(Arc::new),
            state: Mutex::new(State {
                unlist,
                ..State::default()
            }),
            lifecycle: Lifecycle::new(Destination::one_of_many()),
            on_change: Notify::new(),
        }))
    }

    /// Returns the identity of the peer.
    #[must_use]
    #[inline]
    pub fn peer(&self) -> &Peer {
        &self.0.peer
    }

    /// Returns whether the connection is open and its peer offers services.
    #[must_use]
    pub fn is_callable(&self) -> bool {
        self.lifecycle().refusal().is_none() && lock(&self.0.state).offer.is_some()
    }

    /// Returns a channel to the services that the peer offers on this connection.
    ///
    /// Its calls fail with `FAILED_PRECONDITION` if the peer offers none, and after the connection
    /// has ended, because no retry can help. Closing the channel leaves the connection open.
    #[must_use]
    pub fn channel(&self) -> Channel {
        Reverse::channel(Ok(self), false)
    }

    /// Keeps a value until the connection ends. It replaces an earlier value of the same type.
    pub fn set<T: Any + Send + Sync>(&self, value: T) {
        let mut state = lock(&self.0.state);
        let replaced = state.take::<T>();
        if self.lifecycle().end().is_none() {
            state.values.push(Arc::new(value));
        }
        // The destructor of a value may use the session.
        drop(state);
        drop(replaced);
        self.0.on_change.notify_waiters();
    }

    /// Returns the value of this type.
    #[must_use]
    pub fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        let value = lock(&self.0.state)
            .values
            .iter()
            .find(|it| it.is::<T>())
            .cloned();
        value?.downcast().ok()
    }

    /// Removes the value of this type, and returns it.
    pub fn remove<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        lock(&self.0.state).take()
    }

    /// Closes the connection. Over iroh, the peer learns the reason. It may connect again.
    ///
    /// Calls in flight fail with `UNAVAILABLE`. In memory they continue, and only further calls fail.
    pub fn close(&self, reason: &str) {
        self.end(Status::unavailable(reason));
    }

    /// Waits until the connection has ended, and returns the reason.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn closed(&self) -> Status {
        self.lifecycle().closed().await
    }

    #[inline]
    pub(crate) fn lifecycle(&self) -> &Lifecycle {
        &self.0.lifecycle
    }

    /// Completes at the next call of [`set`](Self::set).
    pub(super) async fn changed(&self) {
        self.0.on_change.notified().await;
    }

    /// Returns the facts of a connection that has not logged in.
    pub(crate) fn without_values(peer: Peer) -> Arc<Arrival> {
        Self::new(peer, 0, None, None).arrival(Arrival::default())
    }

    pub(super) async fn examine(&self, rule: &Rule) -> Option<Proof> {
        rule.examine(&self.arrival(Arrival::default()), Self::without_values)
            .await
    }

    pub(super) fn set_proof(&self, proof: Option<Proof>) {
        lock(&self.0.state).proof = proof;
    }

    /// Sends a call that the server begins on the channel of the transport, if the rule still accepts the peer.
    pub(super) fn call(
        &self,
        offered: &Channel,
        request: Request,
    ) -> BoxFuture<'static, Result<Response>> {
        let Some(proof) = lock(&self.0.state).proof.clone() else {
            return offered.owned(request);
        };
        let (session, offered) = (self.clone(), offered.clone());
        Box::pin(async move {
            proof
                .check(&session.arrival(Arrival::default()))
                .await
                .map_err(|refusal| {
                    let why = format!(
                        "the rule of this server no longer accepts the peer {}: {}",
                        session.peer(),
                        refusal.message()
                    );
                    if matches!(
                        refusal.code(),
                        Code::PermissionDenied | Code::Unauthenticated
                    ) {
                        // The peer leaves the list, and is examined again when it reconnects.
                        session.close("the rule of the server no longer accepts this client");
                    }
                    Status::quoting(refusal.code(), why, &refusal).with_not_accepted()
                })?;
            offered.owned(request).await
        })
    }

    pub(crate) fn number(&self) -> u64 {
        self.0.number
    }

    pub(crate) fn activity(&self) -> Option<&Arc<Activity>> {
        self.0.activity.as_ref()
    }

    /// Returns the facts for the calls on this connection.
    pub(crate) fn arrival(&self, of_server: Arrival) -> Arc<Arrival> {
        Arc::new(Arrival {
            peer: Some(self.peer().clone()),
            session: Some(Arc::new(self.clone())),
            ..of_server
        })
    }

    /// Returns the session of a caller.
    pub(crate) fn of_call(state: &CallState) -> Result<&Self> {
        state.get().ok_or_else(|| {
            Status::failed_precondition(if state.is_forwarded() {
                "a call that a relay or a proxy has forwarded has no session, because many callers share that connection; send a \
                 token in the metadata of each call instead"
            } else {
                "the connection of this call is unknown, because neither `serve` nor `Memory` has received the call"
            })
        })
    }

    /// Returns the connection on which a call has arrived, also if it is that of a proxy.
    pub(crate) fn of_connection(state: &CallState) -> Option<&Self> {
        let session: &dyn Any = state.arrival.as_ref()?.session.as_deref()?;
        session.downcast_ref()
    }

    /// Records that the peer takes no further calls.
    pub(crate) fn withdraw(&self) {
        self.lifecycle().enter(Phase::Draining(Status::unavailable(
            "the peer has closed its channel",
        )));
    }

    /// Records a check for packets of the peer.
    ///
    /// An agent keeps its connection through an outage. If it has dialled again, and this connection has
    /// been silent since, it has restarted. Streams to it would otherwise wait for the old process.
    pub(crate) fn set_silence(&self, is_heard: bool, is_suspect: bool) {
        let is_replaced = lock(&self.0.state)
            .superseded
            .as_mut()
            .is_some_and(|(at, heard)| {
                *heard = heard.saturating_add(is_heard.into());
                *heard <= LAST_PACKETS && at.elapsed() >= REPLACED_AFTER
            });
        if !is_suspect {
            self.lifecycle().enter(Phase::Ready);
        } else if is_replaced {
            self.close("the client was silent when its key connected again");
        } else {
            self.lifecycle()
                .enter(Phase::Suspect(Status::unavailable("the peer is silent")));
        }
    }

    pub(super) fn supersede(&self) {
        lock(&self.0.state).superseded = Some((Instant::now(), 0));
    }

    /// Checks that an incoming call may begin. The transport closes the connection a moment after its
    /// session, and a call in between would find no login.
    #[inline]
    pub(crate) fn check_alive(&self) -> Result<()> {
        self.lifecycle()
            .end()
            .map_or(Ok(()), |reason| Err(self.refusal(&reason)))
    }

    /// Checks that the connection takes calls.
    #[inline]
    pub(crate) fn check_open(&self) -> Result<()> {
        let ended = self.lifecycle().refusal();
        ended.map_or(Ok(()), |reason| Err(self.refusal(&reason)))
    }

    #[cold]
    fn refusal(&self, reason: &Status) -> Status {
        let (peer, reason) = (self.peer(), OneLine(reason.message()));
        Status::unavailable(format!("the connection of {peer} has ended: {reason}"))
            .with_not_accepted()
    }

    pub(super) fn begin(&self, offer: Option<Offer>) -> bool {
        let mut state = lock(&self.0.state);
        let is_open = self.lifecycle().enter(Phase::Ready);
        if is_open {
            state.offer = offer.map(|it| Arc::new(LazyLock::new(it)));
        }
        is_open
    }

    /// Ends the session. The first reason counts.
    pub(crate) fn end(&self, reason: Status) {
        let State { values, unlist, .. } = {
            let mut state = lock(&self.0.state);
            self.lifecycle().enter(Phase::Closed(reason.clone()));
            mem::take(&mut *state)
        };
        if let Some(unlist) = unlist {
            unlist(self, reason);
        }
        drop(values);
    }

    /// Returns the channel of the transport.
    pub(super) fn offered(&self) -> Result<Channel> {
        let offer = lock(&self.0.state).offer.clone();
        self.check_open()?;
        if let Some(offer) = offer {
            return Ok(Channel::clone(&offer));
        }
        let why = match self.peer() {
            _ if self.lifecycle().is_dialling() => "it is not admitted yet; call it from a handler",
            Peer::Key(_) => "it offers no services; it must connect with `connect(..).offer(..)`",
            Peer::Memory => "it offers no services; add them with `Memory::offer`",
            _ => "it uses gRPC, which has no calls to clients; it must connect over iroh",
        };
        let message = format!("the peer {} cannot be called: {why}", self.peer());
        Err(Status::failed_precondition(message).with_not_accepted())
    }
}

impl Lifeline for Session {
    fn check(&self) -> Result<()> {
        self.check_alive()
    }
}

/// Sessions are equal if they belong to the same connection.
impl PartialEq for Session {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Session {}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Session({})", self.peer())
    }
}

impl State {
    fn take<T: Any + Send + Sync>(&mut self) -> Option<Arc<T>> {
        let at = self.values.iter().position(|it| it.is::<T>())?;
        self.values.swap_remove(at).downcast().ok()
    }
}

impl Context {
    /// Returns the connection on which the call has arrived.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if no transport of this crate has received the call, such as
    /// in tonic's server, and if a [`Relay`](crate::Relay) or a proxy has forwarded it.
    pub fn session(&self) -> Result<&Session> {
        Session::of_call(self.state())
    }

    /// Returns a channel to the services that the caller offers, like [`Session::channel`].
    ///
    /// Use `client.with(cx)` to pass on the deadline and the trace.
    #[must_use]
    pub fn caller(&self) -> Channel {
        Reverse::channel(self.session(), true)
    }
}

/// Calls to the peer of one session.
struct Reverse {
    session: Option<Session>,
    offered: Result<Channel>,
    is_nested: bool,
}

impl Reverse {
    fn channel(session: Result<&Session>, is_nested: bool) -> Channel {
        Channel::new(Self {
            session: session.as_deref().ok().cloned(),
            offered: session.and_then(Session::offered),
            is_nested,
        })
    }

    fn open(&self) -> Result<&Channel> {
        self.session.as_ref().map_or(Ok(()), Session::check_open)?;
        self.offered.as_ref().map_err(Status::clone)
    }
}

impl Dispatch for Reverse {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.dispatch_boxed(request)
    }

    fn dispatch_boxed(&self, mut request: Request) -> BoxFuture<'_, Result<Response>> {
        if self.is_nested {
            request.attempt.origin = Origin::Handler;
        }
        // A handler that calls its own client back forwards nothing, also if the method is the same.
        if request.state.is_forwarded() && !request.state.has_arrived() {
            request.state.rare_mut().is_forwarded = false;
        }
        match (self.open(), &self.session) {
            (Ok(channel), Some(session)) if !self.is_nested => session.call(channel, request),
            (Ok(channel), _) => channel.dispatch_boxed(request),
            (Err(status), _) => {
                let status = Status::failed_precondition(status.message());
                Box::pin(ready(Err(status.with_not_accepted())))
            }
        }
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for Reverse {
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.open().map_or(Codec::Protobuf, |it| it.codec(service))
    }

    fn destination(&self) -> Option<Destination> {
        Some(self.session.as_ref()?.lifecycle().destination.clone())
    }

    fn size_limits(&self) -> SizeLimits {
        self.offered
            .as_ref()
            .map_or(SizeLimits::new(), Channel::size_limits)
    }

    fn channel_state(&self) -> ChannelState {
        self.open().map_or_else(|it| it.to_state(), Channel::state)
    }
}
