//! [`GrpcServer`]: accepts connections and serves a [`Router`] on them. The modules `handshake` and `http2` handle each connection.

use std::{
    fmt::Display,
    future::pending,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use tokio::{
    net::ToSocketAddrs,
    sync::oneshot,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

#[cfg(feature = "grpc-connect")]
use super::connect::ConnectProtocol;
use super::{
    call::MessageOptions,
    handshake::{Security, accept},
    listener::{self, Place},
    mounted::MountedServer,
    shutdown::MaxAge,
    state::ServerState,
};
#[cfg(unix)]
use crate::middleware::Authorize;
#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::tls::ServerTls;
#[cfg(feature = "grpc-web")]
use crate::transport::web::Origins;
#[cfg(feature = "grpc-connect")]
use crate::transport::web::Routes;
use crate::{
    call::Peer,
    message::{MAX_MESSAGE_BYTES, Result, Status},
    platform::{
        self, StateFile,
        text::{LogLimiter, OneLine},
    },
    server::Router,
    transport::{
        grpc::{
            config::{GrpcConfig, KeepAlive, MAX_INBOUND_BYTES, MAX_UNREAD_BYTES},
            protocol::encoding::Encoding,
        },
        stream::Listener,
    },
};

/// Serves a [`Router`] over gRPC. Prefer [`serve`](crate::serve) to start the server, with
/// [`grpc_with`](crate::setup::Serve::grpc_with) for these settings.
///
/// ```no_run
/// # async fn run() -> std::io::Result<()> {
/// use blixard_rpc::{Router, transport::grpc::GrpcServer};
///
/// let server = GrpcServer::new(Router::new()).bind("127.0.0.1:50051").await?;
/// println!("serving at {:?}", server.local_addr());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct GrpcServer {
    router: Router,
    config: GrpcConfig,
    accept: Vec<Encoding>,
    send: Vec<Encoding>,
    allows_plaintext: bool,
    max_age: MaxAge,
    max_unread_bytes: usize,
    /// `None` if the limits of the router apply.
    max_request_bytes: Option<usize>,
    #[cfg(feature = "grpc-tls")]
    tls: Option<ServerTls>,
    #[cfg(feature = "grpc-web")]
    web: Option<Origins>,
    #[cfg(feature = "grpc-connect")]
    connect: Option<ConnectProtocol>,
    #[cfg(feature = "grpc-connect")]
    ignores_unknown_json: bool,
    #[cfg(feature = "grpc-connect")]
    routes: Option<Routes>,
}

impl GrpcServer {
    /// Creates a server with the default limits.
    #[must_use]
    pub fn new(router: Router) -> Self {
        Self::with_config(router, GrpcConfig::default())
    }

    /// Creates a server with the given limits.
    #[must_use]
    pub fn with_config(router: Router, mut config: GrpcConfig) -> Self {
        let send = router
            .encoding
            .iter()
            .flat_map(|first| [first].into_iter().chain(Encoding::ALL))
            .copied()
            .collect();
        if config.max_inbound_bytes != MAX_INBOUND_BYTES {
            let total = &router.shared.memory.total;
            total.set(config.max_inbound_bytes, "GrpcConfig::max_inbound_bytes");
        }
        if config.keep_alive == GrpcConfig::default().keep_alive {
            config.keep_alive = Some(KeepAlive::of_server(router.max_silence));
        }
        Self {
            router,
            config,
            accept: Encoding::ALL.to_vec(),
            send,
            allows_plaintext: false,
            max_age: MaxAge::default(),
            max_unread_bytes: MAX_UNREAD_BYTES,
            max_request_bytes: Some(config.max_message_bytes)
                .filter(|max| *max != MAX_MESSAGE_BYTES),
            #[cfg(feature = "grpc-tls")]
            tls: None,
            #[cfg(feature = "grpc-web")]
            web: None,
            #[cfg(feature = "grpc-connect")]
            connect: None,
            #[cfg(feature = "grpc-connect")]
            ignores_unknown_json: false,
            #[cfg(feature = "grpc-connect")]
            routes: None,
        }
    }

    /// Sets [`GrpcConfig::max_message_bytes`], also if the value equals the default.
    #[cfg(feature = "config")]
    pub(crate) const fn max_request_bytes(mut self, max: usize) -> Self {
        self.max_request_bytes = Some(max);
        self
    }

    /// Sets [`GrpcConfig::keep_alive`], also if the value equals the default.
    #[cfg(feature = "config")]
    pub(crate) const fn keep_alive(mut self, pings: KeepAlive) -> Self {
        self.config.keep_alive = Some(pings);
        self
    }

    /// Encrypts all connections with TLS.
    #[cfg(feature = "grpc-tls")]
    #[must_use]
    pub fn tls(mut self, tls: ServerTls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Serves without TLS on an address that other hosts can reach. Use it only if the network is trusted, or if a proxy or a mesh
    /// encrypts the connections. On loopback, the setting is not needed.
    #[must_use]
    pub const fn plaintext(mut self) -> Self {
        self.allows_plaintext = true;
        self
    }

    /// Checks what the places expose, and finds the file of the revocations, unless they have one: by the key of the certificate or
    /// the path of that key, or else by the places at which clients find the server again after a restart.
    pub(crate) fn prepare(&self, places: &[&Place]) -> Result<()> {
        for place in places {
            if let Some(address) = place.address {
                self.check_exposure(address, place.reports_addresses)?;
            }
        }
        #[cfg(feature = "grpc-tls")]
        self.store_revocations(self.tls.iter().flat_map(ServerTls::key_names))?;
        let lasting = places.iter().filter_map(|it| it.lasting_name.as_ref());
        self.store_revocations(lasting.map(StateFile::name_of))
    }

    /// A file that exists applies in any case, so that its revocations stay when the server gets a key.
    fn store_revocations(&self, names: impl Iterator<Item: Display>) -> Result<()> {
        let Some(peers) = &self.router.peers else {
            return Ok(());
        };
        let needs_file = !peers.is_stored();
        names
            .map(|name| StateFile::of_key(name, None, "revoked"))
            .filter(|file| needs_file || file.existing().is_some())
            .try_for_each(|file| peers.store_in(file))
    }

    /// Checks that the author has asked for everything that listening on `address` exposes.
    pub(crate) fn check_exposure(
        &self,
        address: SocketAddr,
        reports_addresses: bool,
    ) -> Result<()> {
        if address.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        let checks_certificates = self.checks_certificates();
        if !checks_certificates {
            self.router.check_rule(UNKNOWN_HOST)?;
            if !reports_addresses {
                self.router.check_rule(Peer::Unknown)?;
            }
        }
        let mut missing = Vec::new();
        if !self.has_tls() && !self.allows_plaintext {
            missing.push("it has no TLS: set up TLS, or add `.plaintext()` (in TOML: `plaintext = true` in `[grpc]`)");
        }
        if !checks_certificates && !self.router.names_its_callers() {
            missing.push(
                "nothing says who may call: add `Authorize`, `admit` or `ServerTls::mutual`, or `.allow_everyone()` (in TOML: `allow_everyone = true`)",
            );
        }
        if missing.is_empty() {
            return Ok(());
        }
        Err(Status::invalid_argument(format!(
            "other hosts can reach gRPC on {address}, but {}; or listen on 127.0.0.1",
            missing.join("; and ")
        )))
    }

    #[allow(clippy::unused_self, reason = "TLS is a feature")]
    fn checks_certificates(&self) -> bool {
        #[cfg(feature = "grpc-tls")]
        return self.tls.as_ref().is_some_and(ServerTls::is_mutual);
        #[cfg(not(feature = "grpc-tls"))]
        false
    }

    #[allow(clippy::unused_self, reason = "TLS is a feature")]
    pub(crate) const fn has_tls(&self) -> bool {
        #[cfg(feature = "grpc-tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "grpc-tls"))]
        false
    }

    /// Accepts calls from web pages of the given origins, over HTTP/1.1 and HTTP/2. Browsers use
    /// [gRPC-Web](https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-WEB.md), in its binary or its text format. All methods are
    /// available except those with a stream of requests.
    #[cfg(feature = "grpc-web")]
    #[must_use]
    pub fn web(mut self, origins: Origins) -> Self {
        self.web = Some(origins);
        self
    }

    /// Also answers the [Connect protocol](https://connectrpc.com/docs/protocol), with JSON or protobuf over HTTP/1.1 and HTTP/2:
    ///
    /// ```sh
    /// curl -H 'content-type: application/json' -d '{"name": "Ada"}' http://127.0.0.1:50051/demo.v1.Greeter/Greet
    /// ```
    ///
    /// All methods of the router are available, with POST. Bidirectional calls need HTTP/2. JSON with an unknown field or enum
    /// value is refused with the nearest known name. Web pages may call only if [`web`](Self::web) allows their origin.
    #[cfg(feature = "grpc-connect")]
    #[must_use]
    pub fn connect_protocol(self) -> Self {
        self.connect_protocol_with(async || Ok(prost_reflect::DescriptorPool::new()))
    }

    /// Like [`connect_protocol`](Self::connect_protocol), and converts JSON also for the services that the
    /// [`fallback`](Router::fallback) of the router answers.
    ///
    /// `forwarded` returns their descriptors. It runs for each such call, before the layers, and should cache its result.
    #[cfg(feature = "grpc-connect")]
    #[must_use]
    pub fn connect_protocol_with<F>(
        mut self,
        forwarded: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<prost_reflect::DescriptorPool>> + Send + 'static,
    {
        self.connect = Some(ConnectProtocol::new(forwarded));
        self.web.get_or_insert(Origins::NONE);
        self
    }

    #[cfg(feature = "grpc-connect")]
    pub(crate) fn routes(mut self, routes: Routes) -> Self {
        self.routes = Some(routes);
        if self.connect.is_some() {
            return self;
        }
        self.connect_protocol()
    }

    /// Sets whether the Connect protocol ignores unknown fields and enum values in JSON. The default is `false`.
    ///
    /// Clients of a newer version can then call. However, a handler also runs with a default in place of a misspelt name.
    #[cfg(feature = "grpc-connect")]
    #[must_use]
    pub fn ignore_unknown_json(mut self, ignore: bool) -> Self {
        self.ignores_unknown_json = ignore;
        self
    }

    /// Sets the encodings in which compressed requests are accepted. The default is [`Encoding::ALL`].
    #[must_use]
    pub fn accept_compressed(mut self, encodings: &[Encoding]) -> Self {
        self.accept = encodings.to_vec();
        self
    }

    /// Compresses responses only with `encoding`, as the key `grpc.compression` of a configuration file asks.
    #[cfg(all(feature = "config", feature = "grpc-compression"))]
    pub(crate) fn send_only(mut self, encoding: Encoding) -> Self {
        self.send = vec![encoding];
        self
    }

    /// Sets the maximum age of connections. The server asks clients of older connections to reconnect, and completes the calls in flight.
    /// Long-lived clients then notice changes of load balancers and DNS names. By default, connections have no maximum age.
    ///
    /// The age of each connection varies randomly by up to 10 %, so that connections that were opened together are not all replaced at the
    /// same time. Standard input and output and other single streams have no maximum age, because their clients cannot reconnect.
    #[must_use]
    pub const fn max_connection_age(mut self, age: Duration) -> Self {
        self.max_age.age = Some(age);
        self
    }

    /// Sets the time for which calls may continue after their connection has reached its [maximum age](Self::max_connection_age). Then they
    /// end with `UNAVAILABLE`. By default, there is no limit.
    #[must_use]
    pub const fn max_connection_age_grace(mut self, grace: Duration) -> Self {
        self.max_age.grace = Some(grace);
        self
    }

    /// Sets the bytes of responses that may wait to be sent, over all connections. The default is 1000 MiB, and two thirds of
    /// [`Router::max_inbound_bytes`] apply if that is less.
    ///
    /// At the limit, the handlers of methods with large responses wait until earlier responses have been sent. A response fails with
    /// `RESOURCE_EXHAUSTED` only if its client reads nothing for five seconds while the server has no room.
    #[must_use]
    pub const fn max_unread_bytes(mut self, max: usize) -> Self {
        self.max_unread_bytes = max;
        self
    }

    /// Binds a TCP address and serves connections until [`GrpcHandle::shutdown`]. Prefer
    /// [`Serve::grpc_with`](crate::setup::Serve::grpc_with).
    ///
    /// Port 0 selects a free port.
    ///
    /// # Errors
    /// Returns an error if the address cannot be bound. Beyond loopback, the server also needs TLS or [`plaintext`](Self::plaintext), and a
    /// rule or [`Router::allow_everyone`].
    pub async fn bind(self, address: impl ToSocketAddrs) -> io::Result<GrpcHandle> {
        let (listener, place) = listener::bind(address).await?;
        self.prepare(&[&place])?;
        Ok(self.start(listener))
    }

    /// Serves the connections of a listener until [`GrpcHandle::shutdown`]. Prefer [`serve`](crate::serve), unless the program opens its
    /// own listener.
    ///
    /// On a Unix socket that all users can open, a server admits only its own user and root, unless it has a rule that refuses strangers, or
    /// [`Router::allow_everyone`].
    ///
    /// # Panics
    /// Panics if it is called outside of a tokio runtime, if [`bind`](Self::bind) would refuse the address of the listener, or if the stored
    /// revocations cannot be read.
    #[must_use]
    #[track_caller]
    pub fn spawn(self, listener: impl Listener) -> GrpcHandle {
        if let Err(refusal) = self.prepare(&[&Place::of(&listener)]) {
            panic!("{}", refusal.message());
        }
        self.start(listener)
    }

    /// Serves a listener for which the server was [prepared](Self::prepare).
    pub(crate) fn start(self, listener: impl Listener) -> GrpcHandle {
        #[cfg(unix)]
        if listener::is_open_to_all_users(&listener)
            && !self.checks_certificates()
            && (!self.router.names_its_callers() || self.router.check_rule(UNKNOWN_USER).is_err())
        {
            let router = self.router.layer(Authorize::new(listener::only_the_owner));
            return Self { router, ..self }.start(listener);
        }
        let security = Security {
            #[cfg(all(feature = "grpc-tls", not(feature = "grpc-web")))]
            tls: self.tls.clone(),
            #[cfg(all(feature = "grpc-tls", feature = "grpc-web"))]
            tls: match self.web {
                Some(_) => self.tls.clone().map(ServerTls::with_http1),
                None => self.tls.clone(),
            },
        };
        let mut handle = GrpcHandle {
            local_addr: listener.local_addr(),
            ..self.without_listener()
        };
        handle.add(listener, security);
        handle
    }

    pub(crate) fn without_listener(self) -> GrpcHandle {
        GrpcHandle {
            shared: self.into_state(),
            local_addr: None,
            accepting: Vec::new(),
            stops: Vec::new(),
        }
    }

    /// Returns a tower service for another HTTP server. Prefer `Serve::routes`, unless the program must keep that server. For axum:
    /// `app.fallback_service(GrpcServer::new(router).connect_protocol().into_service())`. For gRPC,
    /// axum needs its feature `http2`.
    ///
    /// The protocols, the services, the limits of messages and the total of memory apply. The other server is responsible
    /// for connections, the number of calls and unread responses, so calls have no
    /// [`Session`](crate::peers::Session). Call [`MountedServer::shut_down`] when it begins to stop. Handlers read the values of its layers with
    /// [`Context::http_extension`](crate::Context::http_extension). A [`Peer`](crate::Peer) among these
    /// values becomes the caller.
    ///
    /// # Panics
    /// Panics if TLS is set, because nothing would check the certificates of clients.
    #[must_use]
    #[track_caller]
    pub fn into_service(self) -> MountedServer {
        assert!(
            !self.has_tls(),
            "a mounted server has no connections; set up TLS in the server around it"
        );
        MountedServer(self.into_state())
    }

    fn into_state(self) -> Arc<ServerState> {
        #[cfg(feature = "grpc-connect")]
        let has_tls = self.has_tls();
        if let Some(peers) = &self.router.peers {
            peers.expect_file();
        }
        let options = MessageOptions::new(self.accept, self.send, self.max_request_bytes);
        let mut shared = ServerState::new(self.router, options, self.config, self.max_unread_bytes);
        shared.max_age = self.max_age;
        #[cfg(feature = "grpc-web")]
        {
            shared.web = self.web;
        }
        #[cfg(feature = "grpc-connect")]
        {
            (shared.routes, shared.has_tls) = (self.routes, has_tls);
            shared.connect = self
                .connect
                .map(|it| it.ignore_unknown(self.ignores_unknown_json));
        }
        let shared = Arc::new(shared);
        shared.add_gauges();
        shared
    }
}

/// A running server. Dropping the handle does not stop the server.
#[derive(Debug)]
pub struct GrpcHandle {
    shared: Arc<ServerState>,
    local_addr: Option<SocketAddr>,
    accepting: Vec<JoinHandle<()>>,
    /// Each sender stops one listener. The value is the time at which calls in flight are aborted.
    stops: Vec<oneshot::Sender<Instant>>,
}

impl GrpcHandle {
    /// Returns the address of the listener, if it is a network address.
    #[must_use]
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.local_addr
    }

    /// Returns the number of open connections, including connections without a call.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.shared.admission.connections()
    }

    /// Shuts the server down gracefully.
    ///
    /// The server accepts the connections in the backlog and closes the listener. Then it asks all clients to use another connection, as
    /// described in [RFC 9113](https://www.rfc-editor.org/rfc/rfc9113#section-6.8), and completes the calls that they have already sent.
    /// When the grace period is over, the calls in flight end with `UNAVAILABLE` and all connections are closed.
    ///
    /// # Cancel safety
    /// The shutdown continues if the future is dropped.
    pub async fn shutdown(self, grace: Duration) {
        let until = platform::after(Instant::now(), grace);
        for stop in self.stops {
            // Fails only if the task has panicked in the user's [`Listener`].
            let _ = stop.send(until);
        }
        for accepting in self.accepting {
            let _ = accepting.await;
        }
        self.shared.admission.drain(until);
        self.shared.admission.all_closed().await;
    }

    /// Serves a further listener within the same limits.
    pub(crate) fn add_without_tls(&mut self, listener: impl Listener) {
        self.add(listener, Security::default());
    }

    fn add(&mut self, listener: impl Listener, security: Security) {
        let (stop, stopped) = oneshot::channel();
        let accepting = accept_all(Arc::clone(&self.shared), security, listener, stopped);
        self.accepting.push(platform::spawn(accepting));
        self.stops.push(stop);
    }
}

/// Accepts connections until the server shuts down, and then drains all connections.
async fn accept_all<L: Listener>(
    shared: Arc<ServerState>,
    security: Security,
    mut listener: L,
    stopped: oneshot::Receiver<Instant>,
) {
    let mut stopped = pin!(async {
        match stopped.await {
            Ok(until) => until,
            // The handle was dropped, so no shutdown can begin.
            Err(_) => pending().await,
        }
    });
    let failed: LogLimiter = LogLimiter::new();
    let until = loop {
        select! {
            accepted = listener.accept() => match accepted {
                Ok((io, peer)) => accept(&shared, &security, io, peer),
                Err(error) if is_of_one_connection(&error) => {}
                Err(error) => {
                    if let Some(left_out) = failed.permit() {
                        tracing::warn!(error = %OneLine(&error), left_out, "cannot accept connections");
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            until = &mut stopped => break until,
        }
    };
    listener.pause();
    // Accept the backlog before asking any client to reconnect. If another server shares the port, a reconnecting client must not reach
    // this socket again.
    let enough = Instant::now() + LONGEST_PAUSE;
    while Instant::now() < enough {
        match timeout(LAST_ACCEPT, listener.accept()).await {
            Ok(Ok((io, peer))) => accept(&shared, &security, io, peer),
            Ok(Err(error)) if is_of_one_connection(&error) => {}
            Ok(Err(_)) | Err(_) => break,
        }
    }
    listener.resume();
    drop(listener);
    shared.admission.drain(until);
}

/// A caller that no rule knows. The address is reserved for documentation.
const UNKNOWN_HOST: Peer = Peer::Address(SocketAddr::new(
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 201)),
    49152,
));

/// A local caller that no rule knows.
#[cfg(unix)]
const UNKNOWN_USER: Peer = Peer::Local {
    user: Some(u32::MAX),
    process: Some(u32::MAX),
};

/// Pause after a failed accept. The usual cause is a lack of file descriptors, which an immediate retry would not solve.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Time without a new connection after which a paused listener is closed. Clients with a longer round-trip time may be reset if they
/// connect at the moment of a shutdown.
const LAST_ACCEPT: Duration = Duration::from_millis(100);

/// Maximum time for accepting connections from a paused listener.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Returns whether the error concerns a single connection, which was lost before it was accepted, rather than the listener.
fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
    )
}
