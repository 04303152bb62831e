//! [`serve`]: binds, serves, and shuts down on a signal.

use std::{
    fmt,
    io::{self, Write as _},
    time::Duration,
};

use tokio_util::sync::CancellationToken;

#[cfg(feature = "grpc")]
use super::over_grpc::OverGrpc;
use super::serving::Serving;
#[cfg(feature = "iroh")]
use super::{endpoint::Identity, over_iroh::OverIroh};
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcServer, byte_stream};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{
    Endpoint, IrohServer, NetworkConfig, Reach, SecretKey, address_lookup::AddressLookupBuilder,
};
use crate::{
    call::GRACE,
    dispatch::BoxFuture,
    middleware::Authorizer,
    peers::Session,
    runner::{Migration, Mode, ServiceRunner},
    server::Router,
    status::{Result, Status},
};
use crate::{
    platform::{Signals, spawn},
    size_limits::SizeLimits,
};

/// Serves a generated server or a [`Router`] over iroh, over gRPC, [within the machine](crate::guide::local), or on several of these.
///
/// Awaiting the result prints the ticket to standard output, and serves until Ctrl-C or SIGTERM. Calls in flight then have five seconds to
/// complete; a second signal ends the wait. [`Serve::spawn`] serves in the background instead, without the ticket and without signals.
///
/// Every client that has the ticket can call. Add [`Authorize`](crate::middleware::Authorize) to the router to restrict the callers.
///
/// The server also offers [reflection](Router::reflection), so that `blixard list` and `blixard call` work with its ticket. The layers of the
/// router apply to reflection too. A router with a [`fallback`](Router::fallback) leaves reflection to the fallback.
///
/// # Errors
/// The future returns the errors of [`Serve::spawn`].
///
/// # Examples
/// ```no_run
/// # async fn run(router: blixard_rpc::Router) -> blixard_rpc::Result<()> {
/// blixard_rpc::serve(router).await
/// # }
/// ```
///
/// A server in the background, and a client that lists its services:
/// ```
/// # #[cfg(not(feature = "iroh"))] fn main() {}
/// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
/// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
/// # let router = blixard_rpc::Router::new();
/// let server = serve(router).bind("127.0.0.1:0").spawn().await?;
///
/// let channel = connect(server.ticket()).await?;
/// let services = ReflectionClient::new(channel).services().await?;
/// assert!(services.contains(&"grpc.reflection.v1.ServerReflection".to_owned()));
/// # Ok(()) }
/// ```
pub fn serve(services: impl Into<Router>) -> Serve {
    Serve {
        router: services.into(),
        grace: GRACE,
        has_reflection: true,
        has_iroh: cfg!(feature = "iroh"),
        migration: None,
        #[cfg(feature = "iroh")]
        iroh: OverIroh::new(),
        #[cfg(feature = "grpc")]
        grpc: OverGrpc::new(),
    }
}

/// Settings of [`serve`].
///
/// In the examples, `router` is a [`Router`] with your services. Most examples call the server with a
/// [`ReflectionClient`](crate::reflection::ReflectionClient), where a program would use its generated client.
#[must_use = "nothing is served until this value is awaited or spawned"]
pub struct Serve {
    router: Router,
    grace: Duration,
    has_reflection: bool,
    has_iroh: bool,
    migration: Option<Migration>,
    #[cfg(feature = "iroh")]
    iroh: OverIroh,
    #[cfg(feature = "grpc")]
    grpc: OverGrpc,
}

impl Serve {
    /// Sets the time in which calls in flight can complete during a shutdown. The default is 5 seconds.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use std::time::Duration;
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).grace(Duration::from_secs(30)).bind("127.0.0.1:0").spawn().await?;
    /// server.shutdown().await; // waits only while calls are in flight
    /// # Ok(()) }
    /// ```
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Sets the time for which calls survive a silent client. The default is 75 seconds. See [`Router::max_silence`].
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use std::time::Duration;
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let limit = Duration::from_secs(300);
    /// let server = serve(router).max_silence(limit).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).max_silence(limit).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn max_silence(mut self, limit: Duration) -> Self {
        self.router = self.router.max_silence(limit);
        self
    }

    /// Sets the limits for messages and metadata. The default is 10 MiB for a message and 8 KiB for metadata.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Result, Router, SizeLimits, connect, iroh_service, serve};
    /// # #[iroh_service(package = "demo.v1")]
    /// # trait Notes { async fn save(&self, text: String) -> Result<u64>; }
    /// # struct MyNotes;
    /// # impl Notes for MyNotes { async fn save(&self, text: String) -> Result<u64> { Ok(text.len() as u64) } }
    /// # let router = Router::new().add(NotesServer::new(MyNotes));
    /// let limits = SizeLimits::new().max_message_bytes(64 << 20);
    /// let server = serve(router).limits(limits).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).limits(limits).await?; // both sides need the higher limit
    ///
    /// let text = "a".repeat(11 << 20); // above the default limit
    /// assert!(NotesClient::new(channel).save(text).await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn limits(mut self, sizes: SizeLimits) -> Self {
        self.router = self.router.limits(sizes);
        self
    }

    /// Only warns of calls whose client could misread a value. See [`Router::tolerate_schema_conflicts`].
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).tolerate_schema_conflicts().bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn tolerate_schema_conflicts(mut self) -> Self {
        self.router = self.router.tolerate_schema_conflicts();
        self
    }

    /// Runs `hook` for each new connection over iroh or gRPC, before the connection is listed or served.
    /// The hook can fill the session. Its error answers the client's calls, with the same codes as an error
    /// of [`on_connect`](super::Connecting::on_connect).
    ///
    /// If the hook panics or takes more than [4 seconds](crate::peers::ADMISSION_TIMEOUT), this connection
    /// is refused with `UNAVAILABLE`. The hook cannot call the client. It does not see the calls of the
    /// server to itself, or other protocols on its endpoint. Several hooks run in order. The
    /// [guide](crate::guide::fleets) has an example.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::peers::{PeerEvent, Session};
    ///
    /// struct Tenant(&'static str);
    ///
    /// let server = serve(router).admit(async |session: Session| {
    ///     session.set(Tenant("blue")); // or return an error to refuse `session.peer()`
    ///     Ok(())
    /// });
    /// let server = server.bind("127.0.0.1:0").spawn().await?;
    ///
    /// let channel = connect(server.ticket()).await?;
    /// # ReflectionClient::new(channel.clone()).services().await?;
    /// let Some(PeerEvent::Connected(session)) = server.peers().events().next().await else { panic!() };
    /// assert_eq!(session.get::<Tenant>().unwrap().0, "blue");
    /// # Ok(()) }
    /// ```
    pub fn admit<F>(
        mut self,
        hook: impl FnOnce(Session) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<()>> + Send,
    {
        self.router.add_admission(hook);
        self
    }

    /// Answers `blixard inspect` for the callers that `rule` permits. See [`Router::inspect`].
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::inspect::{Inspect, InspectClient, Query};
    /// use blixard_rpc::{ConnectClient, middleware::Allow, transport::iroh::SecretKey};
    ///
    /// let operator = SecretKey::generate();
    /// let rule = Allow::peers([operator.public()]);
    /// let server = serve(router).inspect(rule).bind("127.0.0.1:0").spawn().await?;
    ///
    /// let client = InspectClient::connect(server.ticket()).key(operator).await?;
    /// assert_eq!(client.connections(Query::default()).await?.total, 1);
    /// # Ok(()) }
    /// ```
    pub fn inspect(mut self, rule: impl Authorizer) -> Self {
        self.router = self.router.inspect(rule);
        self
    }

    /// Adds no reflection. Tools then need the `.proto` files of the services. Clients over iroh still learn the names of the services.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Code, connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).without_reflection().bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).await?;
    /// let status = ReflectionClient::new(channel).services().await.unwrap_err();
    /// assert_eq!(status.code(), Code::Unimplemented);
    /// # Ok(()) }
    /// ```
    pub fn without_reflection(mut self) -> Self {
        self.has_reflection = false;
        self
    }

    /// Also serves gRPC, without TLS, on a TCP address such as `"127.0.0.1:50051"`.
    ///
    /// Neither this address nor TLS restricts iroh, which listens on all addresses by default. See [`without_iroh`](Self::without_iroh).
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).grpc("127.0.0.1:0").bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.grpc_url().unwrap()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "grpc")]
    pub fn grpc(mut self, address: impl fmt::Display) -> Self {
        // A second address replaces the first together with its settings.
        if self.grpc.address.replace(address.to_string()).is_some() {
            self.grpc.server = Box::new(GrpcServer::new);
        }
        self
    }

    /// Also serves gRPC on a TCP address. `server` creates the server, and can set TLS, gRPC-Web and limits.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::grpc::{GrpcConfig, GrpcServer};
    ///
    /// let config = GrpcConfig { max_connections: 100, ..GrpcConfig::default() };
    /// let limited = move |router| GrpcServer::with_config(router, config);
    /// let server = serve(router).grpc_with("127.0.0.1:0", limited).without_iroh().spawn().await?;
    /// assert!(server.grpc_addr().is_some());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "grpc")]
    pub fn grpc_with(
        self,
        address: impl fmt::Display,
        server: impl FnOnce(Router) -> GrpcServer + Send + 'static,
    ) -> Self {
        self.grpc(address).grpc_server(server)
    }

    /// Serves only gRPC, and opens no UDP socket. The settings of iroh are ignored, and the
    /// [ticket](Serving::ticket) is the URL of the server.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).grpc("127.0.0.1:0").without_iroh().spawn().await?;
    /// assert!(server.ticket().starts_with("http://127.0.0.1:"));
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "grpc")]
    pub fn without_iroh(mut self) -> Self {
        self.has_iroh = false;
        self
    }

    /// Accepts calls only on the transports that `migration` names for their service, and redirects
    /// the others. [`Serving::apply`] moves services while the server runs.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(all(feature = "iroh", feature = "grpc")))] fn main() {}
    /// # #[cfg(all(feature = "iroh", feature = "grpc"))] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::runner::{Carry, Migration, MigrationStrategy};
    ///
    /// let server = serve(router).bind("127.0.0.1:0").grpc("127.0.0.1:0");
    /// let server = server.migration(Migration::default()).spawn().await?;
    /// let channel = connect(server.ticket()).or(server.grpc_url().unwrap()).await?;
    ///
    /// server.apply(MigrationStrategy::new(Carry::Grpc))?; // the client follows
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn migration(mut self, migration: Migration) -> Self {
        self.migration = Some(migration);
        self
    }

    /// Starts the server in the background. Returns as soon as its ticket works, which includes waiting for a relay if relays are used.
    /// If no relay can be used, the server warns, serves its direct addresses, and keeps trying.
    ///
    /// # Errors
    /// Fails if the key file cannot be used, if an address is malformed or in use, or if the settings leave a service without a transport.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// server.shutdown().await;
    /// # Ok(()) }
    /// ```
    pub async fn spawn(self) -> Result<Serving> {
        self.start_boxed().await
    }

    /// Each crate that awaits an `async` function compiles its body again. The box prevents that.
    fn start_boxed(self) -> BoxFuture<'static, Result<Serving>> {
        Box::pin(self.start())
    }

    async fn start(mut self) -> Result<Serving> {
        if self.has_reflection && !self.router.has_fallback() && !self.router.has_reflection() {
            self.router = self.router.partial_reflection();
        }

        self.router.identity = Some(Default::default());
        #[cfg(feature = "iroh")]
        if let Some(network) = &self.iroh.network {
            self.router.max_silence = self.router.max_silence.or_else(|| network.max_silence());
        }
        // A program that names only local transports must not appear on the network, whichever crate has enabled the feature `iroh`.
        #[cfg(all(feature = "iroh", feature = "grpc"))]
        if self.grpc.has_local() && self.grpc.address.is_none() && !self.iroh.is_configured() {
            self.has_iroh = false;
        }
        let (mode, stop) = (self.mode()?, CancellationToken::new());
        let mut runner = ServiceRunner::new(self.router, mode)
            .migration(self.migration.clone().unwrap_or_default());
        runner.gates.is_enforced = self.migration.is_some();
        runner.gates.check()?;
        #[cfg(feature = "grpc")]
        let (local_target, starting);
        #[cfg(feature = "grpc")]
        {
            let failed = CancellationToken::new();
            starting = failed.clone().drop_guard();
            (runner, local_target) = self
                .grpc
                .add_to(runner, self.has_iroh, self.grace, &stop, failed)
                .await?;
        }
        #[cfg(all(feature = "iroh", feature = "grpc"))]
        let is_open_to_all = self.has_iroh && self.iroh.is_on_all_addresses();
        #[cfg(feature = "iroh")]
        let mut opened = None;
        #[cfg(feature = "iroh")]
        if self.has_iroh {
            (runner, opened) = self
                .iroh
                .add_to(runner)
                .await
                .map(|(runner, it)| (runner, Some(it)))?;
        }
        let running = runner.start()?;
        #[cfg(feature = "grpc")]
        if running.grpc_addr().is_none() && running.grpc.as_ref().is_some_and(|it| it.1) {
            running.shutdown(Duration::ZERO).await;
            return Err(Status::invalid_argument(
                "local sockets and byte streams have no TLS; remove it, or add a TCP address with `.grpc(..)`",
            ));
        }
        #[cfg(feature = "grpc")]
        let tcp = running
            .grpc_addr()
            .inspect(|tcp| tracing::info!(?tcp, "serving gRPC"))
            .zip(running.grpc.as_ref().map(|it| it.1));
        #[cfg(all(feature = "iroh", feature = "grpc"))]
        if let Some(reason) = tcp.filter(|_| is_open_to_all).and_then(iroh_warning) {
            crate::text::warn(&reason);
        }
        #[cfg(feature = "iroh")]
        let dialler = opened.as_ref().map(|it| it.dialler.clone());
        #[cfg(feature = "iroh")]
        let opened = opened.zip(running.iroh.as_ref().map(|it| it.server().clone()));
        let (gates, stopped, grace) = (
            running.gates.clone(),
            stop.clone().cancelled_owned(),
            self.grace,
        );
        let task = spawn(async move {
            stopped.await;
            tracing::info!(?grace, "shutting down; waiting for calls in flight");
            running.shutdown(grace).await;
            // The dialler has kept the endpoint open, also after the program has dropped its handle of the server.
            #[cfg(feature = "iroh")]
            drop(dialler);
        });
        // The servers already run, so they must stop if the caller gives up while the relays are joined.
        let guard = stop.clone().drop_guard();
        #[cfg(feature = "iroh")]
        let local = match opened {
            Some((it, server)) => Some(it.ready(&gates.router, &server, &stop).await),
            None => None,
        };
        guard.disarm();
        #[cfg(feature = "grpc")]
        starting.disarm();
        Ok(Serving {
            #[cfg(feature = "iroh")]
            local,
            #[cfg(feature = "grpc")]
            tcp,
            #[cfg(feature = "grpc")]
            local_target,
            gates,
            stop,
            task,
        })
    }

    fn mode(&self) -> Result<Mode> {
        #[cfg(feature = "grpc")]
        let has_grpc = self.grpc.address.is_some() || self.grpc.has_local();
        #[cfg(not(feature = "grpc"))]
        let has_grpc = false;
        match (self.has_iroh, has_grpc) {
            (true, true) => Ok(Mode::Dual),
            (true, false) => Ok(Mode::Iroh),
            (false, true) => Ok(Mode::Grpc),
            (false, false) => Err(Status::invalid_argument(
                "a server without iroh needs an address for gRPC: add `.grpc(\"127.0.0.1:50051\")`",
            )),
        }
    }
}

/// Transports within one machine. The [guide](crate::guide::local) has examples.
///
/// A server with one of these stays off the network, unless it also has a [TCP address](Self::grpc) or a setting of iroh, such as
/// `key_file`, `bind` or `reach`.
#[cfg(feature = "grpc")]
impl Serve {
    /// Serves gRPC on a Unix socket, or on a named pipe on Windows. Clients connect to `local:NAME`.
    ///
    /// A name such as `"notes"` belongs to the current user, and a name with a slash is a path. Only this user and the administrator
    /// can connect. The socket of a server that has died is replaced. If another server listens there, or a file of another kind has
    /// the name, the start fails.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let name = format!("notes-{}", std::process::id());
    /// let server = serve(router).local(&name).spawn().await?;
    /// let channel = connect(format!("local:{name}")).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # server.shutdown().await;
    /// # Ok(()) }
    /// ```
    pub fn local(mut self, name: impl Into<std::path::PathBuf>) -> Self {
        self.grpc.sockets.push((name.into(), false));
        self
    }

    /// Like [`local`](Self::local), but every user who can reach `path` can connect. Restrict the callers with
    /// [`Peer::user`](crate::Peer::user), or on Unix with the permissions of the folder.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Peer, connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::middleware::{Allow, Authorize};
    ///
    /// # let path = std::env::temp_dir().join(format!("all-{}.sock", std::process::id()));
    /// let callers = Allow::peers([Peer::user(0), Peer::process(std::process::id())]);
    /// let server = serve(router.layer(Authorize::new(callers))).local_for_all_users(path).spawn().await?;
    /// let channel = connect(server.local_target().unwrap()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # server.shutdown().await;
    /// # Ok(()) }
    /// ```
    pub fn local_for_all_users(mut self, path: impl Into<std::path::PathBuf>) -> Self {
        self.grpc.sockets.push((path.into(), true));
        self
    }

    /// Serves the program that has started this process with [`child`](super::Connecting::child), on standard input and output. The
    /// server shuts down when that connection ends. If the process still runs five seconds after the [`grace`](Self::grace)
    /// period, it exits with status 1. A program that must outlive its client uses [`stream`](Self::stream) instead.
    ///
    /// On Unix, whatever the process prints from then on goes to standard error. On Windows, it must not print to standard output.
    ///
    /// # Examples
    /// ```no_run
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// serve(router).stdio().await?; // returns when the parent has gone
    /// # Ok(()) }
    /// ```
    pub fn stdio(mut self) -> Self {
        self.grpc.has_stdio = true;
        self
    }

    /// Serves one client on an open byte stream, such as vsock or a serial line. The server waits for the client without a time
    /// limit. A server that has only streams shuts down when all have ended.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let (host_end, guest_end) = tokio::io::duplex(4096);
    /// let server = serve(router).stream(guest_end).spawn().await?;
    /// let channel = connect("the guest").stream(host_end).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn stream(
        mut self,
        io: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + 'static,
    ) -> Self {
        self.grpc.streams.push(byte_stream(io));
        self
    }

    /// Creates the gRPC server with `server`, which can set limits and protocols. TCP, local sockets and byte streams share this
    /// server, but only TCP uses its TLS.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::grpc::GrpcServer;
    ///
    /// let (host_end, guest_end) = tokio::io::duplex(4096);
    /// let limited = |router| GrpcServer::new(router).max_unread_bytes(64 << 20);
    /// let server = serve(router).stream(guest_end).grpc_server(limited).spawn().await?;
    /// let channel = connect("the guest").stream(host_end).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn grpc_server(
        mut self,
        server: impl FnOnce(Router) -> GrpcServer + Send + 'static,
    ) -> Self {
        self.grpc.server = Box::new(server);
        self
    }
}

#[cfg(feature = "iroh")]
impl Serve {
    /// Reads the secret key from a file, which is created if it does not exist. See [`load_or_create_key`](super::load_or_create_key).
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::setup::load_or_create_key;
    ///
    /// # let path = std::env::temp_dir().join(format!("server-{}.key", std::process::id()));
    /// let server = serve(router).key_file(&path).bind("127.0.0.1:0").spawn().await?;
    /// assert_eq!(server.id(), load_or_create_key(&path)?.public());
    /// # std::fs::remove_file(path)?;
    /// # Ok(()) }
    /// ```
    pub fn key_file(mut self, path: impl Into<std::path::PathBuf>) -> Self {
        self.iroh.identity = Identity::File(path.into());
        self
    }

    /// Sets the secret key. By default, a new key is generated.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::iroh::SecretKey;
    ///
    /// let key = SecretKey::generate();
    /// let server = serve(router).key(key.clone()).bind("127.0.0.1:0").spawn().await?;
    /// assert_eq!(server.id(), key.public());
    /// # Ok(()) }
    /// ```
    pub fn key(mut self, key: SecretKey) -> Self {
        self.iroh.identity = Identity::Key(Box::new(key));
        self
    }

    /// Sets the UDP address for iroh, such as `"0.0.0.0:4919"` or `"127.0.0.1:0"`.
    ///
    /// By default, the server listens on all addresses. A server with a [`key_file`](Self::key_file) or a [`key`](Self::key) derives its
    /// port (16384 to 24575) from the key, so that its ticket stays valid after a restart. Other servers use any free port.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// assert!(server.endpoint().bound_sockets()[0].ip().is_loopback());
    /// # Ok(()) }
    /// ```
    pub fn bind(mut self, address: impl fmt::Display) -> Self {
        self.iroh.address = Some(address.to_string());
        self
    }

    /// Sets how clients reach the server. The default is [`Reach::Direct`].
    ///
    /// # Examples
    /// ```no_run
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Reach, serve};
    /// # let router = blixard_rpc::Router::new();
    /// // Clients reach this server behind NAT, through the public relays.
    /// serve(router).key_file("server.key").reach(Reach::Internet).await?;
    /// # Ok(()) }
    /// ```
    pub fn reach(mut self, reach: Reach) -> Self {
        self.iroh.reach = Some(reach);
        self
    }

    /// Sets the certificates and the token for relays, and the congestion control.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{NetworkConfig, connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::iroh::Congestion;
    ///
    /// let network = NetworkConfig::new().congestion(Congestion::Bbr);
    /// let server = serve(router).network(network).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn network(mut self, network: NetworkConfig) -> Self {
        self.iroh.network = Some(network);
        self
    }

    /// Publishes the addresses of the server with `lookup`, and finds the peers that it calls there.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::iroh::address_lookup::MemoryLookup;
    ///
    /// # let other = serve(router.clone()).bind("127.0.0.1:0").spawn().await?;
    /// let lookup = MemoryLookup::from_endpoint_info([other.endpoint().addr()]);
    /// let server = serve(router).address_lookup(lookup).bind("127.0.0.1:0").spawn().await?;
    /// let channel = server.connect(other.id()).await?; // the key is enough
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn address_lookup(mut self, lookup: impl AddressLookupBuilder) -> Self {
        self.iroh.lookups.push(|_| Ok(lookup));
        self
    }

    /// Announces the key, the addresses and the names of the services to every host of the local
    /// network. See [`discovery`](crate::discovery). All of these hosts can then call, unless a layer
    /// restricts the callers.
    ///
    /// # Examples
    /// ```no_run
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).announce().spawn().await?;
    /// let channel = connect(server.id()).local_network().await?; // on any host of the network
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "mdns")]
    pub fn announce(mut self) -> Self {
        let router = self.router.clone();
        self.iroh
            .lookups
            .push(move |key| crate::discovery::Lookup::new(key, Some(&router)));
        self
    }

    /// Creates the iroh server with `server`, which can set limits and add other protocols.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::iroh::IrohServer;
    ///
    /// let limited = |router| IrohServer::new(router).max_calls(1000);
    /// let server = serve(router).iroh_with(limited).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn iroh_with(mut self, server: impl FnOnce(Router) -> IrohServer + Send + 'static) -> Self {
        self.iroh.server = Some(Box::new(server));
        self
    }

    /// Serves on an existing endpoint, which determines the key, the sockets and the relays. The
    /// server accepts all connections of the endpoint, and closes it at its shutdown. Add other
    /// protocols with [`iroh_with`](Self::iroh_with) and [`IrohServer::beside`].
    ///
    /// Create the endpoint with [`Reach::endpoint`], which has the QUIC settings for calls.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use blixard_rpc::{Reach, serve};
    /// # let router = blixard_rpc::Router::new();
    /// let builder = Reach::Direct.endpoint().clear_ip_transports();
    /// let endpoint = builder.bind_addr("127.0.0.1:0")?.bind().await?;
    /// let server = serve(router).endpoint(endpoint.clone()).spawn().await?;
    /// assert_eq!(server.id(), endpoint.id());
    /// # Ok(()) }
    /// ```
    pub fn endpoint(mut self, endpoint: Endpoint) -> Self {
        self.iroh.endpoint = Some(endpoint);
        self
    }
}

/// Returns a warning if the settings of gRPC suggest that the program wants to restrict its callers.
#[cfg(all(feature = "iroh", feature = "grpc"))]
fn iroh_warning((address, has_tls): (std::net::SocketAddr, bool)) -> Option<String> {
    let restriction = if address.ip().is_loopback() {
        "listens only on loopback"
    } else if has_tls {
        "uses TLS"
    } else {
        return None;
    };
    Some(format!(
        "gRPC {restriction}, but iroh serves the same services on all addresses, without \
         certificates; add `.without_iroh()` to turn it off, or `.bind(..)` to choose its address"
    ))
}

impl IntoFuture for Serve {
    type Output = Result<()>;
    type IntoFuture = BoxFuture<'static, Result<()>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            #[cfg(feature = "grpc")]
            let has_stdio = self.grpc.has_stdio;
            #[cfg(not(feature = "grpc"))]
            let has_stdio = false;
            let server = self.spawn().await?;
            // Dropping this future stops the server.
            let _stop = server.stop.clone().drop_guard();
            #[cfg(feature = "testing")]
            if crate::platform::simulated::Process::current().is_some() {
                // A simulated host has no signals and no standard output.
                return std::future::pending().await;
            }
            // The reader of the ticket may send a signal immediately.
            let signals = Signals::new()?;
            let _ = match server.ticket() {
                ticket if ticket.is_empty() => Ok(()),
                ticket if has_stdio => writeln!(io::stderr(), "{ticket}"),
                ticket => writeln!(io::stdout(), "{ticket}"),
            };
            server.until(signals).await;
            Ok(())
        })
    }
}

impl fmt::Debug for Serve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Serve");
        fields.field("router", &self.router);
        #[cfg(feature = "iroh")]
        fields.field("reach", &self.iroh.reach);
        fields.finish_non_exhaustive()
    }
}
