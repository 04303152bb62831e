//! [`GrpcServer`]: accepts connections and serves a [`Router`] on them. The modules `handshake` and `http2` handle each connection.

use std::{
    collections::HashMap, convert::Infallible, future::pending, io, net::SocketAddr, pin::pin,
    sync::Arc, time::Duration,
};

use tokio::{
    net::ToSocketAddrs,
    sync::oneshot,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tonic::{body::Body as TonicBody, server::NamedService};

#[cfg(feature = "grpc-connect")]
use super::connect::ConnectProtocol;
#[cfg(feature = "grpc-web")]
use super::web::Origins;
use super::{
    call::MessageOptions,
    handshake::{Security, accept},
    listener::{self, Listener},
    mounted::MountedServer,
    shutdown::MaxAge,
    state::{ServerState, TonicService},
};
use crate::platform;
use crate::transport::grpc::config::KeepAlive;
#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::tls::ServerTls;
use crate::{
    admission::Quota,
    observe::LogLimiter,
    server::Router,
    status::OneLine,
    transport::grpc::{
        config::{GrpcConfig, MAX_UNREAD_BYTES, MIN_RESERVED_BYTES},
        protocol::encoding::Encoding,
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
    tonic_services: HashMap<&'static str, Box<dyn TonicService>>,
    max_age: MaxAge,
    max_unread_bytes: usize,
    #[cfg(feature = "grpc-tls")]
    tls: Option<ServerTls>,
    #[cfg(feature = "grpc-web")]
    web: Option<Origins>,
    #[cfg(feature = "grpc-connect")]
    connect: Option<ConnectProtocol>,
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
        if config.keep_alive == GrpcConfig::default().keep_alive {
            config.keep_alive = router
                .max_silence
                .map(KeepAlive::within)
                .or(config.keep_alive);
        }
        Self {
            router,
            config,
            accept: Encoding::ALL.to_vec(),
            send,
            tonic_services: HashMap::new(),
            max_age: MaxAge::default(),
            max_unread_bytes: MAX_UNREAD_BYTES,
            #[cfg(feature = "grpc-tls")]
            tls: None,
            #[cfg(feature = "grpc-web")]
            web: None,
            #[cfg(feature = "grpc-connect")]
            connect: None,
        }
    }

    /// Encrypts all connections with TLS.
    #[cfg(feature = "grpc-tls")]
    #[must_use]
    pub fn tls(mut self, tls: ServerTls) -> Self {
        self.tls = Some(tls);
        self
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
    /// All methods of the router are available, with POST. Bidirectional calls need HTTP/2. Unknown fields in JSON are ignored, as in
    /// protobuf. Web pages may call only if [`web`](Self::web) allows their origin.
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
        F: Future<Output = crate::status::Result<prost_reflect::DescriptorPool>> + Send + 'static,
    {
        self.connect = Some(ConnectProtocol::new(forwarded));
        self.web.get_or_insert_with(|| Origins::only([""; 0]));
        self
    }

    /// Enables gRPC reflection, so that clients can list the services. Prefer [`Router::reflection`], which applies to all transports.
    ///
    /// # Errors
    /// Returns an error if two types of a package have the same name, or if the descriptor set of a service does not match the service.
    ///
    /// # Panics
    /// Panics if the server has another implementation of reflection.
    #[track_caller]
    pub fn reflection(mut self) -> Result<Self, crate::proto::SchemaError> {
        self.router = self.router.reflection()?;
        for name in self.tonic_services.keys() {
            self.check_free(name, false);
        }
        Ok(self)
    }

    /// Sets the encodings in which compressed requests are accepted. The default is [`Encoding::ALL`].
    #[must_use]
    pub fn accept_compressed(mut self, encodings: &[Encoding]) -> Self {
        self.accept = encodings.to_vec();
        self
    }

    /// Compresses responses with the first of these encodings that the client accepts. Prefer
    /// [`router.compress(..)`](crate::guide::messages#compression), which applies to all transports.
    ///
    /// By default, responses are not compressed.
    #[must_use]
    pub fn send_compressed(mut self, encodings: &[Encoding]) -> Self {
        self.send = encodings.to_vec();
        self
    }

    /// Serves a tonic service beside the router. Prefer [`Router::add_tonic`], which serves it on all transports.
    ///
    /// The layers of the router do not apply to its calls. Their deadlines are enforced, and a panic ends only the call that caused it. A
    /// reflection service takes the place of the router's reflection.
    ///
    /// # Panics
    /// Panics if the server already has a service with the same name.
    #[must_use]
    #[track_caller]
    pub fn add_service<S>(mut self, service: S) -> Self
    where
        S: tower_service::Service<
                http::Request<TonicBody>,
                Response = http::Response<TonicBody>,
                Error = Infallible,
            > + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send,
    {
        let before = self.tonic_services.insert(S::NAME, Box::new(service));
        // `serve` adds reflection to the router without being asked.
        if before.is_some() || !S::NAME.starts_with("grpc.reflection.") {
            self.check_free(S::NAME, before.is_some());
        }
        self
    }

    #[track_caller]
    fn check_free(&self, name: &str, is_tonic_service: bool) {
        assert!(
            !is_tonic_service && self.router.services().all(|known| known.name != name),
            "the server has a service named {name:?} already"
        );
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

    /// Sets the maximum number of bytes that the server holds for responses whose clients do not read, over all connections. Beyond the
    /// limit, the server resets the streams of such responses, and clients receive `RESOURCE_EXHAUSTED`. The default is 1000 MiB.
    ///
    /// A response counts once its client has read nothing for a second. Responses that make progress are not affected.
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
    /// Returns an error if the address cannot be bound.
    pub async fn bind(self, address: impl ToSocketAddrs) -> io::Result<GrpcHandle> {
        Ok(self.spawn(listener::bind(address).await?))
    }

    /// Serves the connections of a listener until [`GrpcHandle::shutdown`]. Prefer [`serve`](crate::serve), unless the program opens its
    /// own listener.
    ///
    /// # Panics
    /// Panics if it is called outside of a tokio runtime.
    #[must_use]
    pub fn spawn(self, listener: impl Listener) -> GrpcHandle {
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

    /// Returns a tower service for another HTTP server, such as an axum application:
    /// `app.fallback_service(GrpcServer::new(router).connect_protocol().into_service())`. For gRPC,
    /// axum needs its feature `http2`.
    ///
    /// The protocols, the services and the limits of messages apply. The other server is responsible
    /// for connections, the number of calls, unread responses and the shutdown, so calls have no
    /// [`Session`](crate::peers::Session). Handlers read the values of its layers with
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
        let max_message_bytes = self.config.max_message_bytes;
        let max_inbound_bytes = self.config.max_inbound_bytes;
        let options =
            MessageOptions::new(self.accept, self.send, max_message_bytes, max_inbound_bytes);
        let mut shared = ServerState::new(self.router, options, self.tonic_services, self.config);
        shared.max_age = self.max_age;
        shared.admission.quotas.unread_bytes =
            Quota::new(self.max_unread_bytes, MIN_RESERVED_BYTES);
        #[cfg(feature = "grpc-web")]
        {
            shared.web = self.web;
        }
        #[cfg(feature = "grpc-connect")]
        {
            shared.connect = self.connect;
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
                Ok((io, peer)) => {
                    platform::spawn(accept(shared.open(), security.clone(), io, peer));
                }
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
            Ok(Ok((io, peer))) => {
                platform::spawn(accept(shared.open(), security.clone(), io, peer));
            }
            Ok(Err(error)) if is_of_one_connection(&error) => {}
            Ok(Err(_)) | Err(_) => break,
        }
    }
    listener.resume();
    drop(listener);
    shared.admission.drain(until);
}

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
