//! [`Router`]: combines several services into one [`Dispatch`].

use std::{collections::BTreeMap, fmt, future::ready, sync::Arc};

use super::{
    checked::Checked,
    conflicts::{Provide, Tolerate},
    entrance::Foreign,
    lookup::{is_plain, no_such_service, not_a_path, resolve, service_of},
    question::{above_layers, below_layers},
    service::{Server, Service},
};
use crate::size_limits::SizeLimits;
use crate::{
    agreement::{Claimed, Verdicts},
    call::{Codec, Encoding, Extensions, Method, Peer, Request, Response, Shutdown, Standing},
    connection::ChannelState,
    dispatch::{BoxFuture, Channel, Dispatch, Layer, LayerState, lowest},
    metadata::HEALTH_PROBE,
    method::{MethodDescriptor, ServiceDescriptor},
    peers::{Activity, ConnectedPeers, Roles, ServerId, Session},
    status::Result,
    text::warn,
};
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::{call::Hook, peers::Presence};

/// Combines several services into one [`Dispatch`], which transports serve and clients can call in memory.
///
/// A clone is cheap and shares the same services. A [`layer`](Self::layer) receives all calls of all shapes, including calls to unknown
/// methods.
///
/// # Examples
/// ```
/// # use blixard_rpc::{Result, iroh_service};
/// # #[iroh_service(package = "demo.v1")]
/// # trait Greeter { async fn greet(&self, name: String) -> Result<String>; }
/// # struct MyGreeter;
/// # impl Greeter for MyGreeter { async fn greet(&self, name: String) -> Result<String> { Ok(format!("Hello, {name}!")) } }
/// use std::time::Duration;
/// use blixard_rpc::{Router, middleware::Deadline};
///
/// let router = Router::new()
///     .add(GreeterServer::new(MyGreeter))
///     .layer(Deadline::at_most(Duration::from_secs(30)));
/// assert!(router.services().any(|service| service.name == "demo.v1.Greeter"));
/// ```
#[derive(Clone, Default)]
pub struct Router {
    services: Services,
    layers: Vec<Arc<dyn ErasedLayer>>,
    /// The services inside their layers. `None` if there are no layers.
    layered: Option<Channel>,
    /// The [`Shutdown`] of the server and the session of a connection. Requests share this list, so
    /// that they allocate nothing.
    pub(crate) extensions: Extensions,
    pub(crate) peers: Option<ConnectedPeers>,
    pub(crate) encoding: Option<Encoding>,
    pub(crate) max_silence: Option<std::time::Duration>,
    sizes: SizeLimits,
    /// Set by a server that has several addresses.
    pub(crate) identity: Option<ServerId>,
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) admit: Option<Hook<Session>>,
    /// Adds the service of [`inspect`](Self::inspect) for the current list of peers.
    pub(crate) add_inspection: Option<Arc<dyn Fn(Self) -> Self + Send + Sync>>,
    /// Set in the router of an inspected connection.
    activity: Option<Arc<Activity>>,
}

impl Router {
    /// Creates a router without services.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a service.
    ///
    /// # Panics
    /// Panics if the router already has a service with the same name.
    #[must_use]
    #[track_caller]
    #[allow(
        clippy::should_implement_trait,
        reason = "the method adds a service and is not an operator"
    )]
    pub fn add<S: Service<T>, T: Send + Sync + 'static>(mut self, server: Server<S, T>) -> Self {
        self.table()
            .inline
            .extend(S::INLINE.iter().map(|it| S::descriptor().methods[*it].path));
        self.add_channel(S::descriptor(), Channel::new(server))
    }

    /// Adds a service whose calls are answered by any [`Dispatch`], such as a channel to another server.
    ///
    /// # Panics
    /// Panics if the router already has a service with the same name.
    #[must_use]
    #[track_caller]
    pub fn add_dispatch(
        self,
        descriptor: &'static ServiceDescriptor,
        dispatch: impl Dispatch,
    ) -> Self {
        // The dispatch may create a server for each call, which would compare the schemas each time.
        let dispatch = Provide(Arc::<Verdicts>::default()).layer(dispatch);
        self.add_channel(descriptor, Channel::new(Foreign(Checked(dispatch))))
    }

    #[track_caller]
    fn add_channel(mut self, descriptor: &'static ServiceDescriptor, dispatch: Channel) -> Self {
        self.assert_free(descriptor.name);
        if let Some(advice) = descriptor.misnamed() {
            warn(&advice);
        }
        let entry = Entry {
            descriptor,
            dispatch,
        };
        let table = self.table();
        table.by_address.insert(address(descriptor), entry.clone());
        table.by_name.insert(descriptor.name, entry);
        for method in descriptor.methods {
            if service_of(method.path) == Some(descriptor.name) {
                table.methods.entry(method.path).or_insert(method);
            }
        }
        self.rebuild()
    }

    /// Adds a service without a descriptor.
    #[cfg(feature = "grpc")]
    #[track_caller]
    pub(crate) fn add_by_name(mut self, name: &'static str, channel: Channel) -> Self {
        self.assert_free(name);
        let by_path = Arc::make_mut(self.services.by_path.get_or_insert_default());
        by_path.named.insert(name, Channel::new(Foreign(channel)));
        self.rebuild()
    }

    /// Withdraws a service of tonic, and returns it, also if it was withdrawn before.
    pub(crate) fn withdraw(&mut self, name: &'static str) -> Option<Channel> {
        let by_path = Arc::make_mut(self.services.by_path.as_mut()?);
        by_path.withdrawn.extend(by_path.named.remove_entry(name));
        by_path.withdrawn.get(name).cloned()
    }

    #[track_caller]
    fn assert_free(&self, name: &str) {
        let is_free = self.services.find(name).is_none() && self.undescribed().all(|it| it != name);
        assert!(is_free, "the router has a service named {name:?} already");
    }

    fn undescribed(&self) -> impl Iterator<Item = &'static str> {
        self.services
            .by_path
            .iter()
            .flat_map(|it| it.named.keys().copied())
    }

    /// Returns the names of all services, including those without a descriptor.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.services().map(|it| it.name).chain(self.undescribed())
    }

    /// Returns the service without a descriptor that receives this path.
    pub(crate) fn undescribed_at(&self, path: &str) -> Option<&'static str> {
        let name = service_of(path)?;
        self.undescribed().find(|it| *it == name)
    }

    /// Passes the calls of all services that the router does not have to `dispatch`, such as a [`Relay`](crate::Relay). The layers of the
    /// router receive these calls too.
    #[must_use]
    pub fn fallback(mut self, dispatch: impl Dispatch) -> Self {
        let by_path = Arc::make_mut(self.services.by_path.get_or_insert_default());
        by_path.forwards = !matches!(dispatch.channel_state(), ChannelState::Unknown);
        by_path.fallback = Some(Channel::new(Foreign(Checked(dispatch))));
        self.rebuild()
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn has_fallback(&self) -> bool {
        self.services
            .by_path
            .as_ref()
            .is_some_and(|it| it.fallback.is_some())
    }

    /// Compresses the responses for clients that accept it: over iroh those with [`Channel::compress`], and most
    /// gRPC clients. A handler can exempt a response with [`compress_response`](crate::Context::compress_response).
    #[cfg(feature = "compression")]
    #[must_use]
    pub const fn compress(mut self, encoding: Encoding) -> Self {
        self.encoding = Some(encoding);
        self
    }

    /// Sets the time for which calls survive a silent client, on iroh and on gRPC. The default is 75 seconds.
    /// A longer time must also be set on the clients. `IrohServer::max_silence` and a `KeepAlive` that differs
    /// from that of `GrpcConfig::default` take precedence.
    #[must_use]
    pub const fn max_silence(mut self, limit: std::time::Duration) -> Self {
        self.max_silence = Some(limit);
        self
    }

    /// Sets the limits for messages and metadata with which all transports serve this router. The default is 10 MiB for a message and 8
    /// KiB for metadata.
    #[must_use]
    pub const fn limits(mut self, sizes: SizeLimits) -> Self {
        self.sizes = sizes;
        self
    }

    /// Runs calls whose client and server could misread each other's values, and only logs a warning. By
    /// default, such calls fail with `FAILED_PRECONDITION`.
    ///
    /// The setting belongs on the router to which the service was added. It does not pass a relay or a service of tonic.
    /// The metric and inspection still show the conflicts. The [guide](crate::guide::upgrading) explains them.
    #[must_use]
    pub fn tolerate_schema_conflicts(self) -> Self {
        self.layer(Provide(Tolerate))
    }

    /// Lists the connections on which iroh and gRPC serve this router in `peers`.
    #[must_use]
    pub fn peers(mut self, peers: &ConnectedPeers) -> Self {
        self.peers = Some(peers.clone());
        match self.add_inspection.clone() {
            Some(add) => add(self),
            None => self,
        }
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn add_admission<F>(
        &mut self,
        hook: impl FnOnce(Session) -> F + Clone + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<()>> + Send,
    {
        self.admit = Some(Hook::after(self.admit.take(), "hook `admit`", hook));
    }

    /// Creates the session of a new connection, and the router that passes it to the handlers.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn for_connection(
        &self,
        peer: Peer,
        transport: &'static str,
        standing: Option<Standing>,
    ) -> (Presence, Self) {
        let roles = match standing {
            None => None,
            // The connection of an unknown peer is about to end, also if the peer gains a role.
            Some(Standing::Unknown) => Some(Arc::new(move |_: &Peer| standing) as Roles),
            Some(_) => self.roles(&peer),
        };
        let presence = Presence::new(peer, transport, roles, self.peers.as_ref());
        let mut router = self.clone();
        router.extensions.insert(presence.session.clone());
        router.activity = presence.session.activity().cloned();
        (presence, router)
    }

    /// Returns the source of the standings, if a layer distinguishes this peer.
    pub(crate) fn roles(&self, peer: &Peer) -> Option<Roles> {
        let layers = self.standing(peer).map(|_| self.layers.clone())?;
        Some(Arc::new(move |peer| {
            lowest(layers.iter().map(|it| it.standing_erased(peer)))
        }))
    }

    /// Tells inspection about a connection that was refused before it had a session.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn refused(&self, peer: &Peer, transport: &'static str, reason: &str) {
        if let Some(journal) = self.peers.as_ref().and_then(ConnectedPeers::journal) {
            journal.refusals.add(peer, transport, reason);
        }
    }

    /// Passes the shutdown signal of a server to the handlers.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn with_shutdown(mut self, shutdown: Shutdown) -> Self {
        self.extensions.insert(shutdown);
        self.peers.iter().for_each(|it| it.set_limits(self.sizes));
        self
    }

    /// Applies the limits and the metrics of this router to the calls to a connected peer.
    pub(crate) fn reverse(&self, channel: Channel) -> Channel {
        let sizes = Some(channel.size_limits()).filter(|it| *it != SizeLimits::new());
        self.layers
            .iter()
            .fold(channel, |channel, layer| layer.reverse_erased(channel))
            .limits(sizes.unwrap_or(self.sizes))
    }

    /// Removes the service with this descriptor, if the router has it.
    pub(crate) fn without(mut self, service: &'static ServiceDescriptor) -> Self {
        let table = self.table();
        if table.by_address.remove(&address(service)).is_some() {
            table.by_name.remove(service.name);
            table
                .methods
                .retain(|path, _| service_of(path) != Some(service.name));
        }
        self.rebuild()
    }

    /// Passes all calls through `layer`. The new layer is outside the existing layers: the layer that was added last receives a call first.
    ///
    /// Methods are resolved before the layers run. A layer receives [`Method::Known`] for each method that exists and [`Method::Path`] for
    /// all others. If the layer passes on a call to an unknown method, the call is answered with `UNIMPLEMENTED`.
    #[must_use]
    pub fn layer(mut self, layer: impl Layer) -> Self {
        self.layers.push(Arc::new((layer, LayerState::default())));
        self.rebuild()
    }

    /// Returns the services, ordered by name. A server sends this list to the client at the start of a connection.
    pub fn services(&self) -> impl ExactSizeIterator<Item = &'static ServiceDescriptor> + '_ {
        self.services
            .table
            .by_name
            .values()
            .map(|entry| entry.descriptor)
    }

    /// Returns the rank of a peer, as reported by the [layers](Layer::standing). Returns `None` if no layer distinguishes callers.
    #[must_use]
    pub fn standing(&self, peer: &Peer) -> Option<Standing> {
        lowest(self.layers.iter().map(|layer| layer.standing_erased(peer)))
    }

    /// Returns whether all layers [permit](Layer::permits) a peer to call the method with this path.
    #[must_use]
    pub fn permits(&self, peer: &Peer, path: &str) -> bool {
        let mut layers = self.layers.iter();
        layers.all(|layer| layer.permits_erased(peer, path))
    }

    /// Returns the table for a change. The layers are dropped first, because a table that they share would have to be copied.
    fn table(&mut self) -> &mut Table {
        self.layered = None;
        Arc::make_mut(&mut self.services.table)
    }

    fn rebuild(mut self) -> Self {
        self.layered = None;
        for (at, layer) in self.layers.iter().enumerate() {
            let inner = self
                .layered
                .take()
                .unwrap_or_else(|| Channel::new(self.services.clone()));
            self.layered = Some(layer.layer_erased(inner, at + 1 == self.layers.len()));
        }
        self
    }
}

impl Router {
    #[inline]
    fn answer<'a>(
        &self,
        request: Request,
        call: impl FnOnce(Request) -> BoxFuture<'a, Result<Response>>,
    ) -> BoxFuture<'a, Result<Response>> {
        let identity = self.identity.as_ref();
        match &self.activity {
            None => ServerId::answer(identity, request, call),
            Some(activity) => activity.incoming(request, |it| ServerId::answer(identity, it, call)),
        }
    }

    /// Returns whether a service behind layers may ask for the outline of this request.
    #[inline]
    fn may_ask(&self, request: &Request) -> bool {
        request.claimed == Claimed::Other && self.layered.is_some()
    }

    /// Returns the channel for the request: the outermost layer, or the service if there are no layers.
    fn route(&self, request: &mut Request) -> Result<&Channel> {
        if !self.extensions.is_empty() {
            if request.extensions.is_empty() {
                request.extensions = self.extensions.clone();
            } else if !request.extensions.follows(&self.extensions)
                && let Some(shutdown) = self.extensions.get::<Shutdown>()
            {
                request.set_extension(shutdown.clone());
                if let Some(session) = self.extensions.get::<Session>() {
                    request.set_extension(session.clone());
                }
            }
        }
        if let Some(compression) = &request.compression {
            compression.responses.set_encoding(self.encoding);
        }
        let Some(layered) = &self.layered else {
            return self.services.route(request);
        };
        match self.services.lookup(request) {
            Ok((_, method)) => request.resolve_to(method),
            Err(status) if status.is_wrong_codec() => return Err(status),
            // The program has neither made this call nor serves it, so its layers must not count it.
            Err(status)
                if request.metadata.get(HEALTH_PROBE).is_some()
                    && request.method.path() == "/grpc.health.v1.Health/Check"
                    && self.services.fallback_for(request).is_none() =>
            {
                return Err(status);
            }
            // A client in this process may have sent its own descriptor of a method that this router does not have. Layers must not take
            // such a method for a known one.
            Err(_) => unknown(request),
        }
        Ok(layered)
    }
}

/// Creates a router with one service.
impl<S: Service<T>, T: Send + Sync + 'static> From<Server<S, T>> for Router {
    fn from(server: Server<S, T>) -> Self {
        Self::new().add(server)
    }
}

impl Dispatch for Router {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.dispatch_boxed(request)
    }

    fn dispatch_boxed(&self, mut request: Request) -> BoxFuture<'_, Result<Response>> {
        match self.route(&mut request) {
            Ok(channel) if self.may_ask(&request) => self.answer(request, |it| {
                above_layers(it, |it| channel.dispatch_boxed(it))
            }),
            Ok(channel) => self.answer(request, |it| channel.dispatch_boxed(it)),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    fn dispatch_owned(
        self: &Arc<Self>,
        mut request: Request,
    ) -> BoxFuture<'static, Result<Response>> {
        match self.route(&mut request) {
            Ok(channel) if self.may_ask(&request) => {
                self.answer(request, |it| above_layers(it, |it| channel.owned(it)))
            }
            Ok(channel) => self.answer(request, |it| channel.owned(it)),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.services.codec(service)
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        self.services.resolve(path)
    }

    #[inline]
    fn is_inline(&self, path: &str) -> bool {
        let Services { table, by_path } = &self.services;
        let is_forwarded = |it: &ByPath| {
            let method = it.fallback.as_ref().and_then(|it| it.resolve(path));
            method.map_or(it.forwards, |it| it.oneway)
                && service_of(path).is_some_and(|name| {
                    !it.named.contains_key(name) && !table.by_name.contains_key(name)
                })
        };
        table.inline.contains(path) || by_path.as_deref().is_some_and(is_forwarded)
    }

    #[inline]
    fn size_limits(&self) -> SizeLimits {
        self.sizes
    }
}

impl fmt::Debug for Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router")
            .field("services", &self.names().collect::<Vec<_>>())
            .field("layers", &self.layers.len())
            .finish()
    }
}

/// Extension of a request that passes the layers, and then fails with `INVALID_ARGUMENT` instead of reaching a service.
#[cfg(feature = "grpc-connect")]
pub(crate) struct DryRun;

/// The services without layers.
#[derive(Clone, Default)]
struct Services {
    table: Arc<Table>,
    by_path: Option<Arc<ByPath>>,
}

/// The receivers of calls whose methods have no descriptor.
#[derive(Clone, Default)]
struct ByPath {
    named: BTreeMap<&'static str, Channel>,
    withdrawn: BTreeMap<&'static str, Channel>,
    fallback: Option<Channel>,
    /// Whether the fallback only forwards calls. They then keep their order, since any may be one-way.
    forwards: bool,
}

#[derive(Clone, Default)]
struct Table {
    by_name: BTreeMap<&'static str, Entry>,
    /// By the address of the descriptor. A call that refers to its method by descriptor is routed without comparing names.
    by_address: BTreeMap<usize, Entry>,
    /// By their paths, which a gRPC server resolves several times for each call.
    methods: rustc_hash::FxHashMap<&'static str, &'static MethodDescriptor>,
    /// Paths of the methods with `#[rpc(inline)]`.
    inline: std::collections::BTreeSet<&'static str>,
}

#[derive(Clone)]
struct Entry {
    descriptor: &'static ServiceDescriptor,
    dispatch: Channel,
}

impl Services {
    /// Returns the entry whose descriptor is identical to `service`.
    fn known(&self, service: &'static ServiceDescriptor) -> Option<&Entry> {
        self.table.by_address.get(&address(service))
    }

    fn find(&self, name: &str) -> Option<&Entry> {
        self.table.by_name.get(name)
    }

    fn lookup(&self, request: &Request) -> Result<(&Entry, &'static MethodDescriptor)> {
        if let Method::Known(method) = &request.method
            && let Some(entry) = self.known(method.service())
        {
            return Ok((entry, method));
        }
        let path = request.method.path();
        let name = match &request.method {
            Method::Known(method) => method.service().name,
            Method::Path(_) => service_of(path).ok_or_else(|| not_a_path(path))?,
        };
        let entry = self.find(name).ok_or_else(|| no_such_service(name))?;
        let method = resolve(entry.descriptor, &request.method, request.codec)?;
        Ok((entry, method))
    }

    /// Returns the receiver of a request whose service has no entry.
    #[inline]
    fn fallback_for(&self, request: &Request) -> Option<&Channel> {
        let by_path = self.by_path.as_ref()?;
        let path = request.method.path();
        let name = service_of(path).filter(|name| is_plain(path) && self.find(name).is_none())?;
        by_path.named.get(name).or(by_path.fallback.as_ref())
    }

    /// Returns the channel of the service, and resolves the method of the request.
    fn route(&self, request: &mut Request) -> Result<&Channel> {
        #[cfg(feature = "grpc-connect")]
        if request.extension::<DryRun>().is_some() {
            return Err(crate::status::Status::invalid_argument(
                "the content type does not suit the method",
            ));
        }
        if let Some(fallback) = self.fallback_for(request) {
            return Ok(fallback);
        }
        let (entry, method) = self.lookup(request)?;
        request.resolve_to(method);
        Ok(&entry.dispatch)
    }
}

impl Dispatch for Services {
    fn dispatch(&self, request: Request) -> impl Future<Output = Result<Response>> + Send {
        self.dispatch_boxed(request)
    }

    fn dispatch_boxed(&self, mut request: Request) -> BoxFuture<'_, Result<Response>> {
        match self.route(&mut request) {
            Ok(channel) if request.claimed == Claimed::Other => {
                below_layers(request, |it| channel.dispatch_boxed(it))
            }
            Ok(channel) => channel.dispatch_boxed(request),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        match self.known(service).or_else(|| self.find(service.name)) {
            Some(entry) => entry.dispatch.codec(service),
            None => Codec::Protobuf,
        }
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        self.table.methods.get(path).copied()
    }
}

/// Type-erased [`Layer`].
trait ErasedLayer: Send + Sync {
    fn layer_erased(&self, inner: Channel, is_outermost: bool) -> Channel;
    fn standing_erased(&self, peer: &Peer) -> Option<Standing>;
    fn permits_erased(&self, peer: &Peer, path: &str) -> bool;
    fn reverse_erased(&self, channel: Channel) -> Channel;
}

impl<L: Layer> ErasedLayer for (L, LayerState) {
    fn layer_erased(&self, inner: Channel, is_outermost: bool) -> Channel {
        let layered = self.0.layer_shared(inner, &self.1);
        if is_outermost {
            Channel::new(Checked(layered))
        } else {
            Channel::new(layered)
        }
    }

    fn standing_erased(&self, peer: &Peer) -> Option<Standing> {
        self.0.standing(peer)
    }

    fn permits_erased(&self, peer: &Peer, path: &str) -> bool {
        self.0.permits(peer, path)
    }

    fn reverse_erased(&self, channel: Channel) -> Channel {
        self.0.reverse(channel)
    }
}

fn address(service: &'static ServiceDescriptor) -> usize {
    std::ptr::from_ref(service).addr()
}

fn unknown(request: &mut Request) {
    if let Method::Known(known) = request.method {
        request.replace_method(Method::Path(known.path.into()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Code,
        call::Body,
        client::Client,
        fixture::{EchoServer, QuickServer, Same, Script, Text, echo},
        iroh_service,
    };

    fn router() -> Router {
        Router::new()
            .add(QuickServer::new(Same))
            .add(EchoServer::new(Script::default()))
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_methods_are_named_and_not_accepted() {
        let router = router();
        let long = format!("/test.v1.Echo/{}", "ü".repeat(500));
        for (path, says) in [
            ("/test.v1.Nobody/Unary", "\"test.v1.Nobody\""),
            (
                "/test.v1.Echo/Nothing",
                "test.v1.Echo has no method \"Nothing\"",
            ),
            ("/test.v1.Echo/Unary/", "has no method"),
            ("test.v1.Echo/Unary", "is not a path"),
            ("", "is not a path"),
            (&long, "üüü"),
        ] {
            assert!(router.resolve(path).is_none(), "{path}");
            let method = &echo().methods[0];
            let mut request = Request::new(method, Codec::Protobuf, Body::empty());
            request.method = Method::Path(path.into());
            let status = router.dispatch(request).await.unwrap_err();
            assert_eq!(status.code(), Code::Unimplemented);
            assert!(status.message().contains(says), "{status}");
            assert!(status.message().len() < 300 && !status.was_accepted());
        }
    }

    #[test]
    fn services_are_found_by_name_and_paths_by_service() {
        let router = router();
        let names: Vec<_> = router.services().map(|service| service.name).collect();
        assert_eq!(names, ["test.v1.Echo", "test.v1.Quick"]);
        for method in router.services().flat_map(|service| service.methods) {
            let found = router.resolve(method.path).unwrap();
            assert!(std::ptr::eq(found, method));
        }
    }

    #[test]
    #[should_panic(expected = "named \"test.v1.Quick\" already")]
    fn duplicate_service_names_panic() {
        let _ = router().add(QuickServer::new(Same));
    }

    /// Another version of the service `test.v1.Echo`: a method was added, most methods were removed, and the remaining one has another
    /// index.
    #[iroh_service(package = "test.v1", name = "Echo")]
    trait Newer {
        async fn added(&self, ask: Text) -> Result<Text>;
        async fn idempotent(&self, ask: Text) -> Result<Text>;
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_of_another_version_is_answered_in_protobuf() {
        let router = router();
        assert_eq!(router.codec(echo()), Codec::Postcard);
        assert_eq!(router.codec(NewerService::descriptor()), Codec::Protobuf);
        let client = NewerClient::new(Channel::new(router));
        let answer = client.idempotent("hello".into()).await.unwrap();
        assert_eq!(answer, "hello".into());
        let status = client.added("hello".into()).await.unwrap_err();
        assert_eq!(status.code(), Code::Unimplemented);
        assert!(status.message().contains("\"Added\""), "{status}");
    }

    #[tokio::test(start_paused = true)]
    async fn postcard_of_another_version_is_rejected() {
        let layered = router().layer(crate::middleware::Limit::new("test", 1));
        for router in [router(), layered] {
            let method = &NewerService::descriptor().methods[1];
            let body = Body::one("\u{1}hello".into());
            let request = Request::new(method, Codec::Postcard, body);
            let status = router.dispatch(request).await.unwrap_err();
            assert!(status.is_wrong_codec() && !status.was_accepted());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn another_dispatch_may_answer_for_a_service() {
        let behind = Channel::new(router());
        let front = Router::new().add_dispatch(echo(), behind);
        let client = Client::new(front);
        let answer: Result<Text> = client
            .unary(&echo().methods[crate::fixture::SMALL], Text::from("hello"))
            .await;
        assert_eq!(answer.unwrap(), "hello".into());
    }
}
