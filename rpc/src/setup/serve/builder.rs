//! [`serve`]: binds, serves, and shuts down on a signal.

use std::{
    fmt,
    io::{self, Write as _},
    time::Duration,
};

#[cfg(feature = "grpc")]
use tokio_util::sync::CancellationToken;

use super::{plan::ServerPlan, serving::Serving};
use crate::platform::is_simulated;
#[cfg(feature = "iroh")]
use crate::setup::endpoint::Identity;
#[cfg(feature = "grpc")]
use crate::setup::migration::Mode;
#[cfg(feature = "iroh")]
use crate::transport::iroh::{
    Endpoint, IrohServer, NetworkConfig, Reach, SecretKey, address_lookup::AddressLookupBuilder,
};
#[cfg(feature = "grpc")]
use crate::transport::{grpc::GrpcServer, stream::byte_stream};
use crate::{
    call::BoxFuture,
    message::{Result, SizeLimits},
    middleware::Authorizer,
    platform::Signals,
    server::{Router, peers::Session},
    setup::migration::Migration,
};

/// Serves a generated server or a [`Router`] over iroh, over gRPC, [within the machine](crate::guide::local), or on several of these.
///
/// Awaiting the result prints the ticket to standard output, and serves until Ctrl-C or SIGTERM. Calls in flight then have five seconds to
/// complete; a second signal ends the wait. [`Serve::spawn`] serves in the background instead, without the ticket and without signals.
///
/// Only clients that have the ticket can call over iroh. If the server has a [rule](crate::guide::middleware), the rule decides instead.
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
    crate::call::oneway::notice_thread();
    Serve {
        plan: ServerPlan::new(services.into()),
        #[cfg(feature = "monitor")]
        monitor: None,
    }
}

/// Settings of [`serve`].
///
/// In the examples, `router` is a [`Router`] with your services. Most examples call the server with a
/// [`ReflectionClient`](crate::reflection::ReflectionClient), where a program would use its generated client.
#[must_use = "nothing is served until this value is awaited or spawned"]
pub struct Serve {
    plan: ServerPlan,
    #[cfg(feature = "monitor")]
    monitor: Option<crate::setup::serve::monitor::Monitor>,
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
        self.plan.grace = Some(grace);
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
        self.plan.max_silence = Some(limit);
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
        self.plan.router = self.plan.router.limits(sizes);
        self
    }

    /// Sets the total memory that callers can make the server hold for their requests. See [`Router::max_inbound_bytes`].
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).max_inbound_bytes(200 << 20).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn max_inbound_bytes(mut self, max: usize) -> Self {
        self.plan.router.shared.set_inbound_bytes(max);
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
        self.plan.router = self.plan.router.tolerate_schema_conflicts();
        self
    }

    /// Runs `hook` for each new connection over iroh or gRPC, before the connection is listed or served.
    /// The hook is a [rule](crate::guide::middleware): it decides who may call, and the server asks for no ticket.
    ///
    /// The hook can fill the session. Its error answers the client's calls, with the same codes as an error
    /// of [`on_connect`](crate::setup::Connecting::on_connect).
    ///
    /// If the hook panics or takes more than 4 seconds, this connection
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
    /// use blixard_rpc::{Peer, Status, peers::{PeerEvent, Session}, transport::iroh::SecretKey};
    ///
    /// struct Tenant(&'static str);
    ///
    /// let key = SecretKey::generate();
    /// let customer = Peer::from(key.public());
    /// let server = serve(router).admit(async move |session: Session| {
    ///     if *session.peer() != customer {
    ///         return Err(Status::permission_denied("this key has no tenant"));
    ///     }
    ///     session.set(Tenant("blue"));
    ///     Ok(())
    /// });
    /// let server = server.bind("127.0.0.1:0").spawn().await?;
    ///
    /// let channel = connect(server.ticket()).key(key).await?;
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
        self.plan.router.add_admission(hook);
        self
    }

    /// Admits every caller that can reach the server, also without the ticket. See [`Router::allow_everyone`].
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient, transport::iroh::IrohPeer};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).allow_everyone().bind("127.0.0.1:0").spawn().await?;
    /// let key_and_address = IrohPeer::from(server.endpoint().addr());
    /// let channel = connect(key_and_address.ticket()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn allow_everyone(mut self) -> Self {
        self.plan.router = self.plan.router.allow_everyone();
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
        self.plan.router = self.plan.router.inspect(rule);
        self
    }

    /// Adds no reflection. Tools then need the `.proto` files of the services. Admitted clients over iroh still learn the names of the services.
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
        self.plan.reflection = Some(false);
        self
    }

    /// Serves gRPC, without TLS, on a TCP address such as `"127.0.0.1:50051"`.
    ///
    /// The server then serves iroh only if it also has a [`migration`](Self::migration) or a setting of iroh, such as `bind`, `key_file` or
    /// `reach`. An address beyond loopback needs TLS or [`plaintext`](Self::plaintext), and a rule or
    /// [`allow_everyone`](Self::allow_everyone).
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).grpc("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.grpc_url().unwrap()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "grpc")]
    pub fn grpc(mut self, address: impl fmt::Display) -> Self {
        // A second address replaces the first together with its settings.
        if self
            .plan
            .grpc
            .address
            .replace(address.to_string())
            .is_some()
        {
            self.plan.grpc.server = Box::new(GrpcServer::new);
        }
        self
    }

    /// Like [`grpc`](Self::grpc), but `server` creates the server, and can set TLS, gRPC-Web and limits.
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
    /// let server = serve(router).grpc_with("127.0.0.1:0", limited).spawn().await?;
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

    /// Passes each HTTP request that is no call to a tower service, such as an axum router, on the port of [`grpc`](Self::grpc). Also
    /// turns on [calls with JSON](GrpcServer::connect_protocol). A second service replaces the first.
    ///
    /// The routes share the TLS, the limits and the shutdown of the server. Its layers decide about each request, under the path
    /// [`WEB_ROUTES`](crate::middleware::WEB_ROUTES). The extensions of a request contain the [`Peer`](crate::Peer) and the [`Session`].
    /// The [guide](crate::guide::applications) has the details, and an example.
    #[cfg(feature = "grpc-connect")]
    pub fn routes<S, B>(mut self, service: S) -> Self
    where
        S: tower::Service<http::Request<tonic::body::Body>, Response = http::Response<B>>,
        S: Clone + Send + Sync + 'static,
        S::Error: Into<tower::BoxError>,
        S::Future: Send,
        B: http_body::Body<Data = bytes::Bytes, Error: Into<tower::BoxError>> + Send + 'static,
    {
        self.plan.grpc.routes = Some(crate::transport::web::Routes::new(service));
        self
    }

    /// Serves `/livez`, `/readyz` and Prometheus' `/metrics` over HTTP, on an address of its own, without TLS and without a login.
    ///
    /// Readiness follows the health service if the router has one, and fails as soon as the shutdown begins. The
    /// [guide](crate::guide::applications) has an example.
    #[cfg(feature = "monitor")]
    pub fn monitor(mut self, monitor: impl Into<crate::setup::serve::monitor::Monitor>) -> Self {
        self.monitor = Some(monitor.into());
        self
    }

    /// Serves gRPC beyond loopback without TLS. Use it only if the network is trusted, or if a proxy or a mesh encrypts the connections.
    ///
    /// # Examples
    /// ```no_run
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::serve;
    /// # let router = blixard_rpc::Router::new();
    /// // A proxy in front of this server encrypts, and checks the callers.
    /// serve(router).grpc("0.0.0.0:50051").plaintext().allow_everyone().await?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "grpc")]
    pub fn plaintext(mut self) -> Self {
        self.plan.grpc.is_plaintext = true;
        self
    }

    /// Serves only gRPC, and opens no UDP socket, even if the server has settings of iroh or a migration. The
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
        self.plan.mode = Some(Mode::Grpc);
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
        self.plan.migration = Some(migration);
        self
    }

    /// Starts the server in the background. Returns as soon as its ticket works, which includes waiting for a relay if relays are used.
    /// If no relay can be used, the server warns, serves its direct addresses, and keeps trying.
    ///
    /// # Errors
    /// Fails if the key file cannot be used, if an address is malformed or in use, if the settings leave a service without a transport, or
    /// if gRPC would listen beyond loopback without the settings that this needs.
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

    #[cfg_attr(
        not(feature = "monitor"),
        allow(unused_mut, reason = "only a monitor adds a layer")
    )]
    async fn start(mut self) -> Result<Serving> {
        #[cfg(feature = "monitor")]
        if let Some(monitor) = self.monitor.as_mut().filter(|it| it.metrics.is_none()) {
            let measure =
                crate::middleware::Measure::server(monitor.metrics.insert(Default::default()));
            self.plan.router = self.plan.router.layer(measure);
        }
        #[cfg(feature = "grpc")]
        let starting = self
            .plan
            .grpc
            .stdio
            .clone()
            .map(CancellationToken::drop_guard);
        let runner = self.plan.bind().await.map_err(|error| error.status)?;
        let serving = runner.start()?.0;
        #[cfg(feature = "monitor")]
        if let Some(monitor) = self.monitor {
            serving
                .monitor(monitor)
                .inspect_err(|_| serving.stop.cancel())?;
        }
        #[cfg(feature = "iroh")]
        if let Some(iroh) = &serving.iroh {
            // The servers already run, so they must stop if the caller gives up while the relays are joined.
            let joining = serving.stop.clone().drop_guard();
            iroh.join_relays().await;
            joining.disarm();
        }
        #[cfg(feature = "grpc")]
        if let Some(starting) = starting {
            starting.disarm();
        }
        Ok(serving)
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
        self.plan.grpc.sockets.push((name.into(), false));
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
        self.plan.grpc.sockets.push((path.into(), true));
        self
    }

    /// Serves the program that has started this process with [`child`](crate::setup::Connecting::child), on standard input and output. The
    /// server shuts down when that connection ends. If the process still runs five seconds after the [`grace`](Self::grace)
    /// period, it exits with status 1. A program that must outlive its client uses [`stream`](Self::stream) instead.
    ///
    /// The process ignores Ctrl-C, which a terminal also sends to its parent. SIGTERM still stops the server.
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
        self.plan.grpc.stdio = Some(CancellationToken::new());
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
        self.plan.grpc.streams.push(byte_stream(io));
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
        self.plan.grpc.server = Box::new(server);
        self
    }
}

#[cfg(feature = "iroh")]
impl Serve {
    /// Reads the secret key from a file, which is created if it does not exist. See [`load_or_create_key`](crate::setup::load_or_create_key).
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
        self.plan.iroh.identity = Identity::File(path.into());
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
        self.plan.iroh.identity = Identity::Key(Box::new(key));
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
        self.plan.iroh.address = Some(address.to_string());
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
        self.plan.iroh.reach = Some(reach);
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
        self.plan.iroh.network = Some(network);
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
    /// # let other = serve(router.clone()).allow_everyone().bind("127.0.0.1:0").spawn().await?;
    /// let lookup = MemoryLookup::from_endpoint_info([other.endpoint().addr()]);
    /// let server = serve(router).address_lookup(lookup).bind("127.0.0.1:0").spawn().await?;
    /// let channel = server.connect(other.id()).await?; // the key is enough
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn address_lookup(mut self, lookup: impl AddressLookupBuilder) -> Self {
        self.plan.iroh.lookups.push(|_| Ok(lookup));
        self
    }

    /// Announces the key, the addresses and the names of the services to every host of the local
    /// network. See [`discovery`](crate::discovery). The secret of the ticket is not announced, so a client that has only
    /// the key needs a rule that permits it, or [`allow_everyone`](Self::allow_everyone).
    ///
    /// # Examples
    /// ```no_run
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).announce().allow_everyone().spawn().await?;
    /// let channel = connect(server.id()).local_network().await?; // on any host of the network
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "mdns")]
    pub fn announce(mut self) -> Self {
        let router = self.plan.router.clone();
        self.plan
            .iroh
            .lookups
            .push(move |key| crate::setup::discovery::Lookup::new(key, Some(&router)));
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
        self.plan.iroh.server = Some(Box::new(server));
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
        self.plan.iroh.endpoint = Some(endpoint);
        self
    }
}

impl IntoFuture for Serve {
    type Output = Result<()>;
    type IntoFuture = BoxFuture<'static, Result<()>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            #[cfg(feature = "grpc")]
            let has_stdio = self.plan.grpc.stdio.is_some();
            #[cfg(not(feature = "grpc"))]
            let has_stdio = false;
            let server = self.spawn().await?;
            // Dropping this future stops the server.
            let _stop = server.stop.clone().drop_guard();
            if is_simulated() {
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
        fields.field("router", &self.plan.router);
        #[cfg(feature = "iroh")]
        fields.field("reach", &self.plan.iroh.reach);
        fields.finish_non_exhaustive()
    }
}
