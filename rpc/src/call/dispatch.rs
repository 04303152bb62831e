//! [`Dispatch`], the trait of everything that can carry a call, and the related traits [`Terminal`], [`Layer`] and [`Connect`].
//!
//! The client of each transport implements `Dispatch`, and the server of each transport passes the calls that it receives to a `Dispatch`.
//! Generated servers, the [`Router`](crate::Router), pooled channels and all middleware implement it too. Any of them can therefore wrap or
//! replace any other, and unary and streaming calls take the same path through them.

use std::{
    fmt,
    future::{Future, ready},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

pub(crate) use super::connection::Answer;
use super::{
    connection::{ChannelState, Destination, Events},
    identity::{Peer, Standing},
    oneway::{Deliveries, FlushOnDrop},
};
use crate::{
    call::{Request, Response},
    message::{Codec, MethodDescriptor, Result, ServiceDescriptor, SizeLimits},
    platform::Instant,
};

/// Carries calls: the central trait of this crate.
///
/// # Cancel safety
/// Dropping the future or the response's body cancels the call. An implementation must not continue a cancelled call in the background.
pub trait Dispatch: Send + Sync + 'static {
    /// Carries one call of any shape.
    ///
    /// # Errors
    /// Returns the status of a call that failed before it had a response. A later failure is the last item of the response's body.
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send;

    /// Returns the dispatch that this one wraps. A layer implements only this method and [`dispatch`](Self::dispatch).
    ///
    /// # Examples
    /// ```
    /// use blixard_rpc::{Channel, Dispatch, Memory, Result, Router, call::{Request, Response}};
    ///
    /// struct Logged<D>(D);
    ///
    /// impl<D: Dispatch> Dispatch for Logged<D> {
    ///     async fn dispatch(&self, request: Request) -> Result<Response> {
    ///         println!("{}", request.method.path());
    ///         self.0.dispatch(request).await
    ///     }
    ///
    ///     fn inner_dispatch(&self) -> Option<&impl Dispatch> {
    ///         Some(&self.0)
    ///     }
    /// }
    ///
    /// assert!(Channel::new(Logged(Memory::new(Router::new()))).state().is_connected());
    /// ```
    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        None::<&Channel>
    }

    /// Same as [`dispatch`](Self::dispatch), but returns a boxed future. [`Channel`] calls this method. Implementations that already have a
    /// boxed future override it, so that the future is not boxed twice.
    #[doc(hidden)]
    fn dispatch_boxed(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        Box::pin(self.dispatch(request))
    }

    /// Same as [`dispatch_boxed`](Self::dispatch_boxed), but the future owns its data, so that a caller can move a call that has to wait to
    /// a task of its own.
    #[doc(hidden)]
    fn dispatch_owned(self: &Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response>>
    where
        Self: Sized,
    {
        let this = Arc::clone(self);
        Box::pin(async move { this.dispatch(request).await })
    }

    /// Returns the router, server, connection, pool or relay at which the calls of this dispatch end. The default asks the
    /// [inner dispatch](Self::inner_dispatch). A type that implements [`Terminal`] returns itself.
    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        match self.inner_dispatch() {
            Some(inner) => inner.terminal(),
            None => &Opaque,
        }
    }
}

/// Answers the questions of clients and servers about the end of a chain of layers: a router, a server, a connection, a pool or a relay.
///
/// Layers do not implement this trait. They name their [inner dispatch](Dispatch::inner_dispatch), and so pass on all questions together.
pub trait Terminal: Send + Sync {
    /// Returns the codec in which a client should encode calls to `service`.
    ///
    /// Protobuf is always correct. A transport returns postcard only if it knows that the peer has the same schema. The answer can change
    /// when a connection is replaced.
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        let _ = service;
        Codec::Protobuf
    }

    /// Returns the method with this path, if this terminal serves it. The server of a transport calls this method first, so that the layers
    /// behind it receive a known method.
    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        let _ = path;
        None
    }

    /// Closes the connections, for [`Channel::close`]. By default, they stay open until they are dropped.
    ///
    /// # Errors
    /// Fails if a connection cannot be closed. Failed one-way calls are left to [`Channel::flush`].
    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(ready(Ok(())))
    }

    /// Returns the state of the connections, for [`Channel::state`].
    fn channel_state(&self) -> ChannelState {
        ChannelState::Unknown
    }

    /// Returns whether the calls of this path never compute, and may begin on the task of their connection.
    #[doc(hidden)]
    fn is_inline(&self, path: &str) -> bool {
        let _ = path;
        false
    }

    /// Returns the connection, server or group to which the calls lead.
    ///
    /// If it returns `None`, [`Channel::flush`] covers only the calls through that channel, and
    /// [`Channel::states`] has to sample the state.
    fn destination(&self) -> Option<Destination> {
        None
    }

    /// Returns the limits that clients and servers apply to their calls.
    fn size_limits(&self) -> SizeLimits {
        SizeLimits::new()
    }
}

/// The terminal of a dispatch that names neither an inner dispatch nor a terminal.
struct Opaque;

impl Terminal for Opaque {}

impl<D: Dispatch> Dispatch for Arc<D> {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        (**self).dispatch(request)
    }

    fn dispatch_boxed(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        (**self).dispatch_boxed(request)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&**self)
    }
}

/// Wraps one [`Dispatch`] in another: the trait of middleware, for clients and servers and for calls of all shapes.
///
/// Add a layer to a router with `router.layer(..)`, and to a client with `Channel::new(layer.layer(channel))`.
pub trait Layer: Send + Sync + 'static {
    /// The wrapped dispatch.
    type Dispatch<D: Dispatch>: Dispatch;

    /// Wraps `inner`.
    fn layer<D: Dispatch>(&self, inner: D) -> Self::Dispatch<D>;

    /// Returns the rank of a peer, if this layer distinguishes callers. Servers call this method after the handshake of a connection,
    /// and share their limits accordingly.
    ///
    /// The default implementation returns `None`: the layer does not distinguish callers.
    fn standing(&self, peer: &Peer) -> Option<Standing> {
        let _ = peer;
        None
    }

    /// Returns whether this layer permits a peer to call the method with this path. The gate of a migration calls this method before it
    /// tells a caller which transport carries the method.
    ///
    /// The default implementation returns `true`.
    fn permits(&self, peer: &Peer, path: &str) -> bool {
        let _ = (peer, path);
        true
    }

    /// Returns whether this layer decides who may call, as [`Authorize`](crate::middleware::Authorize) does. A server with such a layer
    /// leaves the decision to it, and does not ask its clients for its ticket. It also asks the layer which
    /// connections to list and to call.
    ///
    /// The default implementation returns `false`.
    fn is_rule(&self) -> bool {
        false
    }

    /// Wraps `inner` in the parts of this layer that decide about a call. A layer with roles is left out, because its standings say who
    /// belongs to the server.
    #[doc(hidden)]
    fn authorizers(&self, inner: Option<Channel>) -> Option<Channel> {
        if !self.is_rule() || self.standing(&Peer::Unknown).is_some() {
            return inner;
        }
        Some(Channel::new(
            self.layer(inner.unwrap_or_else(|| Channel::new(Permitted))),
        ))
    }

    /// Wraps `inner`. All results with the same `state` act as one: a router wraps its services again after each change.
    #[doc(hidden)]
    fn layer_shared<D: Dispatch>(&self, inner: D, state: &LayerState) -> Self::Dispatch<D> {
        let _ = state;
        self.layer(inner)
    }

    /// Checks, when a server starts, that the methods exist that this value has read from a file.
    #[doc(hidden)]
    fn check_paths(&self, _exists: &dyn Fn(&str) -> bool) -> Result<()> {
        Ok(())
    }

    /// Wraps the channel on which a server with this layer calls one of its clients.
    #[doc(hidden)]
    fn reverse(&self, channel: Channel) -> Channel {
        channel
    }
}

/// Answers the questions that have passed all authorizers.
pub(crate) struct Permitted;

impl Dispatch for Permitted {
    async fn dispatch(&self, _: Request) -> Result<Response> {
        Ok(Response::new(crate::call::Body::empty()))
    }
}

/// State that several instances of one layer share.
#[derive(Debug, Default)]
#[allow(unnameable_types, reason = "only the layers of this crate use it")]
#[doc(hidden)]
pub struct LayerState(std::sync::OnceLock<Arc<dyn std::any::Any + Send + Sync>>);

impl LayerState {
    pub(crate) fn get<T: Send + Sync + 'static>(&self, create: impl FnOnce() -> T) -> Arc<T> {
        Arc::clone(self.0.get_or_init(|| Arc::new(create())))
            .downcast()
            .expect("a state belongs to one layer")
    }
}

/// Returns the lowest standing that several layers report for a peer. A call has to pass all of them.
pub(crate) fn lowest(standings: impl IntoIterator<Item = Option<Standing>>) -> Option<Standing> {
    standings.into_iter().flatten().min()
}

/// Opens connections to peers: the interface between a network and the connection pool or the Raft transport.
pub trait Connect: Send + Sync + 'static {
    /// Identifies a peer and says how to reach it.
    type Peer: Clone + Eq + std::hash::Hash + fmt::Debug + Send + Sync + 'static;
    /// An open connection. A clone is another handle of the same connection.
    type Connection: Dispatch + Clone;

    /// Opens a connection to `peer`.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` with the reason, or `DEADLINE_EXCEEDED` if the network does not answer.
    fn connect(&self, peer: &Self::Peer) -> impl Future<Output = Result<Self::Connection>> + Send;

    /// Resolves with the reason when new calls should use another connection. Calls in flight may continue.
    fn closed(connection: &Self::Connection) -> impl Future<Output = crate::Status> + Send;

    /// Looks up the addresses of a peer that is given by name, and returns each address as a separate peer. A pool connects to all of them
    /// and balances the calls.
    ///
    /// The default implementation returns `None`: the peer has one address, and the pool does not look it up.
    fn resolve(&self, peer: &Self::Peer) -> Option<BoxFuture<'static, Result<Vec<Self::Peer>>>> {
        let _ = peer;
        None
    }

    /// Returns whether the peer makes calls on the connections too. A pool then keeps them open,
    /// and replaces them without waiting for a call.
    fn stays_connected(&self) -> bool {
        false
    }

    /// Returns the number of concurrent calls that the peer allows on a connection. A pool opens a further
    /// connection when streams take nearly all of them.
    fn max_calls(connection: &Self::Connection) -> usize {
        let _ = connection;
        usize::MAX
    }

    /// Returns whether calls should prefer other addresses, although the connection is not closed.
    #[doc(hidden)]
    fn is_silent(connection: &Self::Connection) -> bool {
        let _ = connection;
        false
    }

    /// Asks a member of a group for its health.
    #[doc(hidden)]
    fn probe(member: Channel, timeout: Duration) -> BoxFuture<'static, Answer> {
        drop((member, timeout));
        Box::pin(ready(Answer::Alive(Duration::ZERO)))
    }
}

/// Source of a status of [`Connect::closed`]: the peer is silent, but may return. New calls wait for
/// another connection until this time, as they would wait on a TCP connection.
#[derive(Debug)]
pub(crate) struct Silent {
    pub(crate) until: Instant,
}

impl fmt::Display for Silent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("it is down, paused or unreachable")
    }
}

impl std::error::Error for Silent {}

/// Source of a status of [`Connect::closed`]: the server has completed the handshake only to give the
/// reason of its refusal. This counts as a failed attempt.
#[derive(Debug)]
pub(crate) struct Refused;

impl Refused {
    pub(crate) fn is_source_of(status: &crate::Status) -> bool {
        std::error::Error::source(status).is_some_and(|it| it.is::<Self>())
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the server has refused the connection")
    }
}

impl std::error::Error for Refused {}

/// A type-erased [`Dispatch`] that is cheap to clone: the default channel of generated clients.
///
/// # Examples
/// ```
/// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
/// # use blixard_rpc::{Channel, Code, Memory, Router, reflection::ReflectionClient};
/// let channel = Channel::new(Memory::new(Router::new().partial_reflection()));
/// let mut client = ReflectionClient::new(channel.clone()); // or a generated client
/// assert!(client.services().await.is_ok());
///
/// channel.close().await?; // also closes the clones
/// assert_eq!(client.services().await.unwrap_err().code(), Code::FailedPrecondition);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Channel {
    /// Set on the channels of `connect`, except on the clones that carry calls. It is dropped before the connection.
    pub(crate) flush_on_drop: Option<Arc<FlushOnDrop>>,
    inner: Arc<dyn Erased>,
    pub(crate) deliveries: Arc<Deliveries>,
    /// `None` if the limits can change, because their server may not have started yet.
    pub(crate) sizes: Option<SizeLimits>,
    /// Whether the channel leads to one server, through no layer that would have to see each call.
    pub(crate) is_plain: bool,
}

impl Channel {
    /// Erases the type of `dispatch`.
    pub fn new(dispatch: impl Dispatch) -> Self {
        let deliveries = Arc::<Deliveries>::default();
        if let Some(destination) = dispatch.terminal().destination() {
            deliveries.bind(|| Some(destination));
        }
        Self {
            sizes: Some(dispatch.terminal().size_limits()),
            inner: Arc::new(dispatch),
            flush_on_drop: None,
            is_plain: false,
            deliveries,
        }
    }

    /// Sets the limits for the messages and the metadata of calls through this channel.
    #[must_use]
    pub fn limits(self, sizes: SizeLimits) -> Self {
        if Some(sizes) == self.sizes {
            return self;
        }
        Self {
            inner: Arc::new(Limited(self.inner, sizes)),
            sizes: Some(sizes),
            ..self
        }
    }

    /// Returns the limits for the messages and the metadata of calls through this channel.
    #[must_use]
    #[inline]
    pub fn size_limits(&self) -> SizeLimits {
        self.sizes
            .unwrap_or_else(|| self.inner.terminal_erased().size_limits())
    }

    /// Waits until the server has handled the one-way calls that clients have made so far to the
    /// server or group of this channel, through any handle. The deadlines of these calls limit the wait.
    ///
    /// # Errors
    /// Fails if one-way calls have failed since the last flush of this channel or its clones, with their
    /// number and the last status. A new handle begins at the last flush of any handle, so tasks that flush
    /// independently should keep their channels.
    ///
    /// # Cancel safety
    /// If the future is dropped, the calls continue, and the next flush reports their failures.
    pub async fn flush(&self) -> Result<()> {
        self.deliveries.flush().await
    }

    /// [Flushes](Self::flush) the channel and closes its connections. Call it before the program ends.
    ///
    /// Further calls on this channel and its clones fail with `FAILED_PRECONDITION`. Calls and streams
    /// in flight continue, and keep their connection open.
    ///
    /// # Errors
    /// Returns the errors of [`flush`](Self::flush). A lost call of another handle also fails `close` if
    /// a flush has reported it. The channel is closed in any case.
    pub async fn close(&self) -> Result<()> {
        let closed = self.close_channel().await;
        self.deliveries.flush_last().await.and(closed)
    }

    /// Returns whether the channel is connected, and on which path.
    #[must_use]
    pub fn state(&self) -> ChannelState {
        if self.deliveries.is_closed() {
            return ChannelState::Closed;
        }
        self.inner.terminal_erased().channel_state()
    }

    /// Returns the current [state](Self::state), and then its changes until the channel is closed or
    /// dropped.
    ///
    /// Each new connection appears as a [`ChannelState::Connected`], also if it has ended before it is read,
    /// or if the channel has other connections. A slow reader can miss other brief states.
    pub fn states(&self) -> Events<ChannelState> {
        let (inner, deliveries) = (
            Arc::downgrade(&self.inner),
            Arc::downgrade(&self.deliveries),
        );
        let current = move || {
            Some(
                Self {
                    inner: inner.upgrade()?,
                    deliveries: deliveries.upgrade()?,
                    sizes: None,
                    flush_on_drop: None,
                    is_plain: false,
                }
                .state(),
            )
        };
        let interval = self.destination().is_none().then_some(STATE_INTERVAL);
        self.deliveries.destination().states(interval, current)
    }

    /// Calls [`Dispatch::dispatch_owned`] on the erased dispatch.
    pub(crate) fn owned(&self, request: Request) -> BoxFuture<'static, Result<Response>> {
        match self.deliveries.admit(request.state.delivery()) {
            Ok(()) => Arc::clone(&self.inner).owned_erased(request),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }
}

impl Dispatch for Channel {
    #[inline]
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.dispatch_boxed(request)
    }

    #[inline]
    fn dispatch_boxed(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        match self.deliveries.admit(request.state.delivery()) {
            Ok(()) => self.inner.dispatch_erased(request),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    fn dispatch_owned(self: &Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response>> {
        self.owned(request)
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for Channel {
    #[inline]
    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.inner.terminal_erased().codec(service)
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        self.inner.terminal_erased().resolve(path)
    }

    fn channel_state(&self) -> ChannelState {
        self.state()
    }

    #[inline]
    fn size_limits(&self) -> SizeLimits {
        Self::size_limits(self)
    }

    fn destination(&self) -> Option<Destination> {
        self.inner.terminal_erased().destination()
    }

    fn close_channel(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async {
            self.deliveries.close().await;
            self.inner.terminal_erased().close_channel().await
        })
    }
}

impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").finish_non_exhaustive()
    }
}

/// Interval at which the state is sampled behind a layer that does not forward its destination.
const STATE_INTERVAL: Duration = Duration::from_millis(100);

/// A boxed future that can move between threads.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

trait Erased: Send + Sync {
    fn dispatch_erased(&self, request: Request) -> BoxFuture<'_, Result<Response>>;
    fn owned_erased(self: Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response>>;
    fn terminal_erased(&self) -> &dyn Terminal;
}

impl<D: Dispatch> Erased for D {
    fn dispatch_erased(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        self.dispatch_boxed(request)
    }

    fn owned_erased(self: Arc<Self>, request: Request) -> BoxFuture<'static, Result<Response>> {
        self.dispatch_owned(request)
    }

    fn terminal_erased(&self) -> &dyn Terminal {
        self.terminal()
    }
}

/// Applies limits to calls by path. Typed clients ask for the limits, and add their own options.
struct Limited(Arc<dyn Erased>, SizeLimits);

impl Dispatch for Limited {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.dispatch_boxed(request)
    }

    fn dispatch_boxed(&self, mut request: Request) -> BoxFuture<'_, Result<Response>> {
        // An outer channel, or the server that forwards the call, takes precedence.
        if request.sizes == SizeLimits::new() {
            request.sizes = self.1;
        }
        self.0.dispatch_erased(request)
    }

    fn terminal(&self) -> &dyn Terminal {
        self.0.terminal_erased()
    }
}
