//! [`Router`]: combines several services into one [`Dispatch`].

use std::{collections::BTreeMap, fmt, future::ready, sync::Arc};

#[cfg(any(feature = "iroh", feature = "grpc"))]
use super::peers::{Presence, Session};
use super::{
    checked::Checked,
    lookup::{is_plain, no_such_service, not_a_path, resolve, service_of},
    outline_request::{above_layers, below_layers},
    peers::{Activity, ConnectedPeers, Rights, Rule, ServerId},
    precheck::Foreign,
    service::{Server, Service},
};
#[cfg(feature = "grpc-connect")]
use crate::call::Purpose;
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::call::{Hook, Shutdown};
use crate::{
    call::{
        Arrival, BoxFuture, Channel, Dispatch, Encoding, Layer, LayerState, Lineage, Method, Peer,
        Request, Response, Standing, Terminal, connection::ChannelState, lowest,
    },
    message::{
        Codec, HEALTH_PROBE, MethodDescriptor, Result, ServiceDescriptor, SizeLimits, Status,
        agreement::Claimed,
    },
    platform::text::warn,
};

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
    /// The `Authorize` layers alone.
    authorizers: Option<Channel>,
    /// Set in the router of a server or a connection. Its requests share the value, so that they allocate nothing.
    pub(crate) arrival: Option<Arc<Arrival>>,
    /// The total for the memory of requests. Clones share it, so that it covers all transports.
    pub(crate) shared: crate::server::admission::SharedLimits,
    /// Whether this is the router of a connection, which a revocation closes.
    owns_connection: bool,
    allows_everyone: bool,
    /// The services that peers with a known key may call without a ticket.
    known_peers: Vec<(&'static str, Knows)>,
    tolerates_conflicts: bool,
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

type Knows = Arc<dyn Fn(&Peer) -> bool + Send + Sync>;

/// Returns whether a service only describes or checks its server. The permission to use it does not make a caller a peer, and
/// its refusal protects no other service.
fn is_tool(service: &str) -> bool {
    ["grpc.", "blixard.inspect."]
        .iter()
        .any(|prefix| service.starts_with(prefix))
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
        if let Some(knows) = server.knows {
            let target = Arc::clone(server.target());
            self.known_peers
                .push((S::NAME, Arc::new(move |peer| knows(&target, peer))));
        }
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
        let dispatch = Foreign::new(Checked(dispatch), Some(Arc::default()));
        self.add_channel(descriptor, Channel::new(dispatch))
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
        by_path
            .named
            .insert(name, Channel::new(Foreign::new(channel, None)));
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
        by_path.forwards = !matches!(dispatch.terminal().channel_state(), ChannelState::Unknown);
        by_path.fallback = Some(Channel::new(Foreign::new(Checked(dispatch), None)));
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
    /// default, such calls fail with `FAILED_PRECONDITION`. The server then also skips the unknown fields of serde values, without a warning.
    ///
    /// The setting belongs on the router to which the service was added. It does not pass a relay or a service of tonic.
    /// The metric and inspection still show the conflicts. The [guide](crate::guide::upgrading) explains them.
    #[must_use]
    pub const fn tolerate_schema_conflicts(mut self) -> Self {
        self.tolerates_conflicts = true;
        self
    }

    /// Admits every caller that can reach the server. Use it for a public service. Every caller then is a
    /// [peer](crate::peers::ConnectedPeers) of the server; to admit the callers that have a token, use [`Authorize`](crate::middleware::Authorize).
    ///
    /// Without this setting and without a [rule](crate::guide::middleware), a caller over iroh needs the ticket of the server, and gRPC
    /// listens only on loopback. Rules and revocations apply with this setting too.
    #[must_use]
    pub const fn allow_everyone(mut self) -> Self {
        self.allows_everyone = true;
        self
    }

    /// Returns whether the author has said who may call: with a rule, or by admitting everyone.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn names_its_callers(&self) -> bool {
        self.allows_everyone || self.has_rule()
    }

    /// Checks that the rule refuses something to a stranger. A rule that only logs or counts would otherwise open a closed server.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn check_rule(&self, stranger: Peer) -> Result<()> {
        // The methods of these services are unknown, so one path stands for each service.
        let other_paths = self
            .undescribed()
            .filter(|name| !is_tool(name))
            .chain(self.has_fallback().then_some("unknown.v1.Forwarded"))
            .map(|name| format!("/{name}/Unknown").into());
        let Rights { roles, rule } = self.rights(&stranger);
        let stranger = Session::without_values(stranger);
        if self.allows_everyone
            || self.admit.is_some()
            || roles.is_some()
            || !rule.is_some_and(|it| it.permits_everything(&stranger, other_paths))
        {
            return Ok(());
        }
        Err(Status::invalid_argument(
            "the rule of `Authorize` permits all methods to a stranger, so everyone could call: refuse unknown callers in it, \
             move a check that only logs or limits calls to `from_fn`, or add `.allow_everyone()` (in TOML: `allow_everyone = true`)",
        ))
    }

    #[cfg(feature = "grpc-connect")]
    pub(crate) const fn has_layers(&self) -> bool {
        self.layered.is_some()
    }

    #[cfg(feature = "grpc-connect")]
    pub(crate) fn has_service_at(&self, path: &str) -> bool {
        service_of(path).is_some_and(|name| self.names().any(|known| known == name))
    }

    /// Returns the services alone, for questions of the server itself.
    #[cfg(feature = "monitor")]
    pub(crate) fn without_layers(&self) -> Self {
        Self {
            services: self.services.clone(),
            ..Self::default()
        }
    }

    /// Checks that the methods exist that the layers have read from files.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn check_paths(&self) -> Result<()> {
        let is_foreign = |path: &str| {
            let name = service_of(path).filter(|name| self.services.find(name).is_none());
            name.is_some() && (self.has_fallback() || self.undescribed_at(path).is_some())
        };
        let exists = |path: &str| {
            self.resolve(path).is_some()
                || [crate::message::WEB_ROUTES, crate::server::peers::JOIN_PATH].contains(&path)
                || is_foreign(path)
        };
        self.layers
            .iter()
            .try_for_each(|layer| layer.check_paths_erased(&exists))
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn has_rule(&self) -> bool {
        self.admit.is_some() || self.layers.iter().any(|layer| layer.is_rule_erased())
    }

    /// Returns a copy of the facts that the requests of this router get.
    pub(crate) fn arrival(&self) -> Arrival {
        self.arrival.as_deref().cloned().unwrap_or_default()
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
        let mut rights = self.rights(&peer);
        // The connection of an unknown peer is about to end, also if the peer gains a role.
        if standing == Some(Standing::Unknown) {
            rights.roles = Some(Arc::new(move |_: &Peer| standing));
        }
        let presence = Presence::new(peer, transport, rights, self.peers.as_ref());
        let mut router = self.clone();
        router.arrival = Some(presence.session.arrival(self.arrival()));
        router.owns_connection = true;
        router.activity = presence.session.activity().cloned();
        (presence, router)
    }

    /// Returns what decides whether this peer is listed and called.
    pub(crate) fn rights(&self, peer: &Peer) -> Rights {
        let layers = self.standing(peer).map(|_| self.layers.clone());
        Rights {
            roles: layers.map(|layers| {
                Arc::new(move |peer: &Peer| {
                    lowest(layers.iter().map(|layer| layer.standing_erased(peer)))
                }) as _
            }),
            rule: self.authorizers.clone().map(|authorizers| Rule {
                authorizers,
                methods: self
                    .services()
                    .filter(|service| !is_tool(service.name))
                    .flat_map(|service| service.methods)
                    .collect(),
            }),
        }
    }

    /// Tells inspection about a connection that was refused before it had a session.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn refused(&self, peer: &Peer, transport: &'static str, reason: &str) {
        if let Some(journal) = self.peers.as_ref().and_then(ConnectedPeers::journal) {
            journal.refusals.add(peer, transport, reason);
        }
    }

    /// Describes the connection to the calls that do not describe it themselves.
    #[cfg(feature = "grpc")]
    pub(crate) fn with_arrival(mut self, arrival: Arc<Arrival>) -> Self {
        self.arrival = Some(arrival);
        self
    }

    /// Passes the shutdown signal of a server to the handlers.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn with_shutdown(mut self, shutdown: Shutdown) -> Self {
        self.arrival = Some(Arc::new(Arrival {
            shutdown: Some(shutdown),
            ..self.arrival()
        }));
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
        self.authorizers = layer.authorizers(self.authorizers.take());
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

    /// Returns the names of the services that this peer may call without a ticket.
    #[cfg(feature = "iroh")]
    pub(crate) fn services_that_know(&self, peer: &Peer) -> Vec<&'static str> {
        let known = self.known_peers.iter().filter(|(_, knows)| knows(peer));
        known.map(|(name, _)| *name).collect()
    }

    /// Returns the services that a hello may offer in postcard. The schema of a server behind a channel can differ, or change.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn local_services(&self) -> impl Iterator<Item = &'static ServiceDescriptor> + '_ {
        let entries = self.services.table.by_name.values();
        entries
            .filter(|entry| entry.dispatch.state() == ChannelState::Unknown)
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
    /// Returns whether the request needs nothing but its service. Each further step would copy the request.
    #[inline]
    fn is_direct(&self, request: &Request) -> bool {
        self.activity.is_none()
            && (self.owns_connection || self.peers.is_none())
            && !self.may_ask(request)
            && (self.identity.is_none() || request.metadata.is_empty())
    }

    #[inline(never)]
    fn answer<'a>(
        &self,
        request: Request,
        call: impl FnOnce(Request) -> BoxFuture<'a, Result<Response>>,
    ) -> BoxFuture<'a, Result<Response>> {
        let (identity, may_ask) = (self.identity.as_ref(), self.may_ask(&request));
        let call = move |request| {
            if may_ask {
                above_layers(request, call)
            } else {
                call(request)
            }
        };
        let call = |request| ServerId::answer(identity, request, call);
        match (&self.activity, &self.peers) {
            (Some(activity), _) => activity.incoming(request, call),
            (None, Some(peers)) if !self.owns_connection => {
                peers.revocable(request.peer.clone()).call(request, call)
            }
            (None, _) => call(request),
        }
    }

    /// Returns whether a service behind layers may ask for the outline of this request.
    #[inline]
    fn may_ask(&self, request: &Request) -> bool {
        request.claimed == Claimed::Other && self.layered.is_some()
    }

    /// Returns the channel for the request: the outermost layer, or the service if there are no layers.
    #[inline]
    fn route(&self, request: &mut Request) -> Result<&Channel> {
        if request.state.arrival.is_none()
            && let Some(arrival) = &self.arrival
        {
            request.arrive(Arc::clone(arrival));
        }
        if self.tolerates_conflicts {
            request.state.rare_mut().schema.tolerates_conflicts = true;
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
        request.lineage = Lineage::Routed;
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
            Ok(channel) if self.is_direct(&request) => channel.dispatch_boxed(request),
            Ok(channel) => self.answer(request, |it| channel.dispatch_boxed(it)),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    fn dispatch_owned(
        self: &Arc<Self>,
        mut request: Request,
    ) -> BoxFuture<'static, Result<Response>> {
        match self.route(&mut request) {
            Ok(channel) if self.is_direct(&request) => channel.owned(request),
            Ok(channel) => self.answer(request, |it| channel.owned(it)),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for Router {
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

    #[inline]
    fn lookup(&self, request: &Request) -> Result<(&Entry, &'static MethodDescriptor)> {
        if let Method::Known(method) = &request.method
            && let Some(entry) = self.known(method.service())
        {
            return Ok((entry, method));
        }
        self.lookup_by_name(request)
    }

    fn lookup_by_name(&self, request: &Request) -> Result<(&Entry, &'static MethodDescriptor)> {
        let path = request.method.path();
        let name = match &request.method {
            Method::Known(method) => method.service().name,
            Method::Path(_) => service_of(path).ok_or_else(|| not_a_path(path))?,
        };
        let entry = self.find(name).ok_or_else(|| {
            if is_plain(path) {
                no_such_service(name)
            } else {
                not_a_path(path)
            }
        })?;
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
    #[inline]
    fn route(&self, request: &mut Request) -> Result<&Channel> {
        #[cfg(feature = "grpc-connect")]
        if request.state.purpose() == Purpose::DryRun {
            static PERMITTED: std::sync::LazyLock<Channel> =
                std::sync::LazyLock::new(|| Channel::new(crate::call::Permitted));
            if request.is_for_route() {
                return Ok(&PERMITTED);
            }
            return Err(Status::invalid_argument(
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
        if request.lineage != Lineage::Routed {
            return Box::pin(ready(Err(rebuilt(&request))));
        }
        match self.route(&mut request) {
            Ok(channel) if request.claimed == Claimed::Other => {
                below_layers(request, |it| channel.dispatch_boxed(it))
            }
            Ok(channel) => channel.dispatch_boxed(request),
            Err(status) => Box::pin(ready(Err(status))),
        }
    }

    #[inline]
    fn terminal(&self) -> &dyn Terminal {
        self
    }
}

impl Terminal for Services {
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
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    fn is_rule_erased(&self) -> bool;
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    fn check_paths_erased(&self, exists: &dyn Fn(&str) -> bool) -> Result<()>;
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

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    fn is_rule_erased(&self) -> bool {
        self.0.is_rule()
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    fn check_paths_erased(&self, exists: &dyn Fn(&str) -> bool) -> Result<()> {
        self.0.check_paths(exists)
    }
}

/// Returns the refusal of a request that has lost its caller and its claim, so that neither could be checked.
#[cold]
fn rebuilt(request: &Request) -> Status {
    Status::internal(format!(
        "{:?}: a layer of the server has built a new `Request`, which lacks the connection and the schema of the caller; change the \
         fields of the request that the layer has received, or write the layer with `from_fn`",
        request.method
    ))
    .with_not_accepted()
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
