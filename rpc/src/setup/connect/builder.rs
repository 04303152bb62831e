//! [`connect`]: a pooled channel from the text of a ticket, a key or a URL.

use std::sync::Arc;

use futures_util::future::select;
#[cfg(feature = "grpc")]
use tokio::io::{AsyncRead, AsyncWrite};

#[cfg(feature = "iroh")]
use super::iroh::LocalServer;
use super::{
    address::{Address, Ready},
    group::Group,
    members::Members,
    settings::{Fallback, Settings},
    target::{Target, split, trimmed},
};
#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::ClientTls;
#[cfg(feature = "grpc")]
use crate::transport::{grpc::GrpcConnector, local::LocalTarget, stream::byte_stream};
use crate::{
    call::{
        BoxFuture, Channel, Connect as _, Hook, Layer,
        oneway::{FlushOnDrop, notice_thread},
    },
    client::pool::{Pool, PoolConfig, RESTART_TIME},
    message::{Result, SizeLimits, Status},
    platform::{Process, shared_runtime},
    setup::migration::{DualChannel, Prefer},
};
#[cfg(feature = "iroh")]
use crate::{
    server::Router,
    setup::endpoint::Identity,
    transport::{
        Dial,
        iroh::{
            Endpoint, IrohPeer, IrohServer, NetworkConfig, Offer, Reach, SecretKey,
            address_lookup::AddressLookupBuilder,
        },
        link::LivenessConfig,
    },
};

/// Connects to a server. Awaiting the result returns a channel that [reconnects and retries](crate::Pool) on its own.
///
/// | `target` | transport | feature |
/// |---|---|---|
/// | a ticket, `endpoint..` | iroh, to the addresses and the relay in the ticket | `iroh` |
/// | a key, 64 hexadecimal digits | iroh, with a [`reach`](Connecting) that has relays, or with an address lookup | `iroh` |
/// | an `IrohPeer` | iroh, like its ticket, or like its key if it has no addresses | `iroh` |
/// | `http://host:port`, `unix:path` | gRPC | `grpc` |
/// | `local:name` | gRPC over a [local socket](crate::guide::local) | `grpc` |
/// | any name, with [`child` or `stream`](Connecting) | gRPC to a child process, or over a byte stream | `grpc` |
/// | `https://host:port` | gRPC with TLS, which trusts the root certificates of the system | `grpc-tls` |
/// | `dns:///host:port` | like `https://`; without [`tls`](Connecting), like `http://` for a host on loopback and a port other than 443 | `grpc-tls` |
/// | several of these, separated by commas or lines | each call goes to one member of this [`Group`] | |
///
/// Connections to relays and over gRPC follow `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
///
/// After the server has closed a working connection, calls wait up to eight seconds for its restart.
/// [`Channel::close`] ends the channel without losing one-way calls.
///
/// Each call of this function opens sockets of its own. Connect once, and clone the channel for all clients of the same server.
///
/// # Errors
/// The future returns `INVALID_ARGUMENT` if the target is malformed, needs another feature, or is a key that nothing can find. It returns
/// `UNAVAILABLE` with the reason if the server cannot be reached. If the server refuses the client, as for a revoked key, either the future or the calls return that error.
///
/// # Examples
/// ```
/// # #[cfg(not(feature = "iroh"))] fn main() {}
/// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
/// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
/// # let router = blixard_rpc::Router::new();
/// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
/// let channel = connect(server.ticket()).await?;
/// let mut client = ReflectionClient::new(channel.clone()); // or a generated client
/// assert!(client.services().await.is_ok());
/// channel.close().await?;
/// # Ok(()) }
/// ```
pub fn connect(target: impl Target) -> Connecting {
    Connecting::new(split(&target.to_target()), Wrap::Channel(|channel| channel))
}

/// Adds `connect` to generated clients: `GreeterClient::connect(ticket).await?`.
///
/// The module that declares a service imports this trait on its own. Other modules need `use blixard_rpc::ConnectClient`. If a service has a
/// method named `connect`, write `GreeterClient::new(connect(ticket).await?)`.
///
/// # Examples
/// ```
/// # #[cfg(not(feature = "iroh"))] fn main() {}
/// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
/// # use blixard_rpc::serve;
/// # let router = blixard_rpc::Router::new();
/// use blixard_rpc::{ConnectClient, inspect::{Inspect, InspectClient, Query}};
///
/// # fn everyone(_: &blixard_rpc::middleware::Caller<'_>) -> blixard_rpc::Result<()> { Ok(()) }
/// # let server = serve(router).inspect(everyone).bind("127.0.0.1:0").spawn().await?;
/// // `InspectClient` is the generated client of the trait `Inspect`.
/// let client = InspectClient::connect(server.ticket()).await?;
/// assert_eq!(client.connections(Query::default()).await?.total, 1);
/// # Ok(()) }
/// ```
// A trait, so that programs can keep a function `connect` of their own.
pub trait ConnectClient: Sized {
    /// Connects to a server like [`connect`], and returns a client.
    fn connect(target: impl Target) -> Connecting<Self> {
        let wrap = Wrap::Channel(Self::from_connected);
        Connecting::new(split(&target.to_target()), wrap)
    }

    #[doc(hidden)]
    fn from_connected(channel: Channel) -> Self;
}

/// Settings of [`connect`]. Await this value to connect. Settings of the transport that the target does not use are ignored.
///
/// In the examples, `server` is the handle of a running server. Most examples call the server with a
/// [`ReflectionClient`](crate::reflection::ReflectionClient), where a program would use its generated client.
#[derive(Debug)]
#[must_use = "nothing happens until this value is awaited"]
pub struct Connecting<T = Channel> {
    settings: Settings,
    wrap: Wrap<T>,
}

#[derive(Debug)]
enum Wrap<T> {
    Channel(fn(Channel) -> T),
    Group(fn(Group) -> T),
}

impl Group {
    /// Connects to several servers, with the targets and the settings of [`connect`]. Connecting
    /// succeeds as soon as one member answers.
    ///
    /// The first members determine the relays of the client. Set a `reach` if later members may
    /// need others.
    ///
    /// # Errors
    /// The future returns the errors of [`set`](Self::set) and of [`connect`]. A group may be empty
    /// only if it is [`lazy`](Connecting::lazy).
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Group, serve};
    /// # let router = blixard_rpc::Router::new();
    /// # let first = serve(router.clone()).bind("127.0.0.1:0").spawn().await?;
    /// # let second = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let group = Group::connect([first.ticket(), second.ticket()]).await?;
    /// assert_eq!(group.members().len(), 2);
    /// # Ok(()) }
    /// ```
    pub fn connect(targets: impl IntoIterator<Item: Target>) -> Connecting<Self> {
        let targets = targets.into_iter().map(|target| target.to_target());
        Connecting::new(targets.collect(), Wrap::Group(|group| group))
    }
}

impl<T> Connecting<T> {
    fn new(targets: Vec<String>, wrap: Wrap<T>) -> Self {
        Self {
            settings: Settings {
                targets,
                ..Settings::default()
            },
            wrap,
        }
    }

    /// Leaves the connection to the first call, so that a client can start before its server.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).lazy().await?;
    /// assert!(server.peers().is_empty());
    /// assert!(ReflectionClient::new(channel).services().await.is_ok()); // connects now
    /// # Ok(()) }
    /// ```
    pub fn lazy(mut self) -> Self {
        self.settings.is_lazy = true;
        self
    }

    /// Connects from synchronous code. Make the calls with [`block_on`](crate::block_on), from any thread.
    ///
    /// The connection lives on a background thread, which runs until the process ends. From now on,
    /// `block_on` uses the runtime of that thread, so tasks that it spawns outlive it.
    ///
    /// # Errors
    /// Returns the errors of [`connect`].
    ///
    /// # Panics
    /// Panics if it is called in an async task.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let runtime = tokio::runtime::Runtime::new()?;
    /// # let server = runtime.block_on(serve(router).bind("127.0.0.1:0").spawn())?;
    /// let mut client = ReflectionClient::new(connect(server.ticket()).blocking()?);
    /// assert!(blixard_rpc::block_on(client.services()).is_ok());
    /// # Ok(()) }
    /// ```
    pub fn blocking(self) -> Result<T>
    where
        T: 'static,
    {
        shared_runtime().block_on(self.into_future())
    }

    /// Adds the address of the same server on the other transport: a URL for a ticket, or a ticket for a URL.
    ///
    /// The channel is a [`DualChannel`] that prefers the first target. It uses the second while the first is away, and follows services
    /// that the server moves. Connecting succeeds if one of the two answers.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(all(feature = "iroh", feature = "grpc")))] fn main() {}
    /// # #[cfg(all(feature = "iroh", feature = "grpc"))] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// let server = serve(router).grpc("127.0.0.1:0").bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).or(server.grpc_url().unwrap()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn or(mut self, other: impl Target) -> Self {
        self.settings.other = Some(Fallback {
            target: trimmed(&other.to_target()),
            join: |prefer, iroh, grpc| {
                let dual = DualChannel::preferring(prefer, iroh, grpc);
                Channel::new(dual.waiting_for_restarts(RESTART_TIME))
            },
        });
        self
    }

    /// Sets the limits for messages and metadata. Offered services have the limits of their router. The default is 10 MiB for a message
    /// and 8 KiB for metadata.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{SizeLimits, connect, serve};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let limits = SizeLimits::new().max_message_bytes(1 << 20);
    /// let channel = connect(server.ticket()).limits(limits).await?;
    /// assert_eq!(channel.size_limits(), limits);
    /// # Ok(()) }
    /// ```
    pub fn limits(mut self, sizes: SizeLimits) -> Self {
        self.settings.sizes = sizes;
        self
    }

    /// Runs `hook` on each new connection before any other call uses it, for example to log in. The
    /// hook must call through the channel that it receives. Several hooks run in order. The server can
    /// already call offered services, whose own calls to the server wait for the hook. The login must
    /// therefore not depend on such a call.
    ///
    /// The calls of the hook pass the [layers](Self::layer) of the channel, which can [recognise](crate::call::Request::is_hook) them.
    /// They belong to the
    /// connection: a subscription that the hook has begun ends with `FAILED_PRECONDITION` when the hook fails, when it runs on the next
    /// connection, or when the channel is closed or dropped.
    ///
    /// If the hook fails, panics or exceeds [`PoolConfig::connect_timeout`], the connection is closed. Calls
    /// then fail with its message until the back-off has passed. They keep the codes `UNAUTHENTICATED`,
    /// `PERMISSION_DENIED`, `FAILED_PRECONDITION`, `INVALID_ARGUMENT` and `RESOURCE_EXHAUSTED`. All other
    /// codes become `UNAVAILABLE`, after which subscriptions resume.
    ///
    /// With [`or`](Self::or), the server must keep the service of the login on both transports. The
    /// [guide](crate::guide::fleets) has an example.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Channel, Code, Status, connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let connecting = connect(server.ticket()).on_connect(async |channel: Channel| {
    ///     let services = ReflectionClient::new(channel).services().await?;
    ///     if !services.contains(&"demo.v1.Billing".to_owned()) {
    ///         return Err(Status::failed_precondition("this server has no billing service"));
    ///     }
    ///     Ok(())
    /// });
    /// assert_eq!(connecting.await.unwrap_err().code(), Code::FailedPrecondition);
    /// # Ok(()) }
    /// ```
    pub fn on_connect<F>(
        mut self,
        hook: impl FnOnce(Channel) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<()>> + Send,
    {
        self.settings.login = Some(Hook::after(self.settings.login, "hook `on_connect`", hook));
        self
    }

    /// Sets the limits, the timeouts and the back-off of the channel. `max_connections` applies to each address, so that a group
    /// reaches all its members.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use std::time::Duration;
    /// # use blixard_rpc::{PoolConfig, connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let stay_open = PoolConfig { idle_timeout: Duration::MAX, ..PoolConfig::default() };
    /// let channel = connect(server.ticket()).pool(stay_open).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn pool(mut self, config: PoolConfig) -> Self {
        self.settings.pool = Some(config);
        self
    }

    /// Adds middleware, such as a [`CallPolicy`](crate::middleware::CallPolicy). Calls pass the last layer first.
    /// That includes the calls of [`on_connect`](Self::on_connect), and the health checks of a group.
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use std::time::Duration;
    /// # use blixard_rpc::{Code, Result, Router, connect, iroh_service, serve};
    /// # #[iroh_service(package = "demo.v1")]
    /// # trait Jobs { async fn wait_forever(&self) -> Result<()>; }
    /// # struct MyJobs;
    /// # impl Jobs for MyJobs { async fn wait_forever(&self) -> Result<()> { std::future::pending().await } }
    /// # let router = Router::new().add(JobsServer::new(MyJobs));
    /// use blixard_rpc::middleware::Deadline;
    ///
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let deadline = Deadline::default_of(Duration::from_millis(200));
    /// let channel = connect(server.ticket()).layer(deadline).await?;
    ///
    /// let status = JobsClient::new(channel).wait_forever().await.unwrap_err();
    /// assert_eq!(status.code(), Code::DeadlineExceeded);
    /// # Ok(()) }
    /// ```
    pub fn layer(mut self, layer: impl Layer) -> Self {
        self.settings
            .layers
            .push(move |it, state| Channel::new(layer.layer_shared(it, state)));
        self
    }

    /// Enables compression. See [`Channel::compress`].
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::call::Encoding;
    ///
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).compress(Encoding::Zstd).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "compression")]
    pub fn compress(mut self, encoding: crate::call::Encoding) -> Self {
        self.settings
            .layers
            .push(move |it, _| it.compress(encoding));
        self
    }

    /// Lets the server call `services` over the same connection, as the [guide](crate::guide::peers)
    /// describes. gRPC has no such calls.
    ///
    /// The channel connects at once, also if it is [`lazy`](Self::lazy). It reconnects on its own
    /// until it is closed or dropped. Calls of the server then have five seconds to complete.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Router, connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::peers::PeerEvent;
    ///
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let services = Router::new().partial_reflection();
    /// let channel = connect(server.ticket()).offer(services).await?; // keep the channel
    ///
    /// // The server calls its client.
    /// let Some(PeerEvent::Connected(session)) = server.peers().events().next().await else { panic!() };
    /// assert!(ReflectionClient::new(session.channel()).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn offer(self, services: impl Into<Router>) -> Self {
        self.offer_with(IrohServer::new(services.into()))
    }

    /// [Offers](Self::offer) the services of `server`, with its limits on calls and memory.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Router, connect, serve};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::{peers::PeerEvent, transport::iroh::IrohServer};
    ///
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// # let services = Router::new().partial_reflection();
    /// let limited = IrohServer::new(services).max_calls(100);
    /// let channel = connect(server.ticket()).offer_with(limited).await?;
    ///
    /// let Some(PeerEvent::Connected(session)) = server.peers().events().next().await else { panic!() };
    /// assert!(session.is_callable());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn offer_with(mut self, server: IrohServer) -> Self {
        self.settings.iroh.offers.push(Offer::new(server));
        self
    }

    /// Finds the addresses of keys with `lookup`. If the lookup
    /// returns relays, also set a [`reach`](Self::reach) with relays.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::iroh::address_lookup::MemoryLookup;
    ///
    /// // A key has no secret of a ticket, so the server needs a rule or this setting.
    /// let server = serve(router).allow_everyone().bind("127.0.0.1:0").spawn().await?;
    /// let lookup = MemoryLookup::from_endpoint_info([server.endpoint().addr()]);
    /// let channel = connect(server.id()).address_lookup(lookup).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn address_lookup(mut self, lookup: impl AddressLookupBuilder) -> Self {
        self.settings.iroh.lookups.push(|_| Ok(lookup));
        self
    }

    /// Finds the addresses of keys among the servers that [announce](crate::setup::Serve::announce)
    /// themselves on the local network.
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
    pub fn local_network(mut self) -> Self {
        self.settings
            .iroh
            .lookups
            .push(|key| crate::setup::discovery::Lookup::new(key, None));
        self
    }

    /// Calls from an existing endpoint, which determines the key and the relays. The channel does not close the endpoint.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use blixard_rpc::{Reach, connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let builder = Reach::Direct.endpoint().clear_ip_transports();
    /// let endpoint = builder.bind_addr("127.0.0.1:0")?.bind().await?;
    /// let channel = connect(server.ticket()).endpoint(endpoint.clone()).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// endpoint.close().await;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn endpoint(mut self, endpoint: Endpoint) -> Self {
        self.settings.iroh.endpoint = Some(endpoint);
        self
    }

    /// Sets the time for which calls survive a silent server, on both transports. The default is 75 seconds.
    /// A longer time must also be [set on the server](super::super::Serve::max_silence).
    ///
    /// # Examples
    /// ```
    /// # #[cfg(not(feature = "iroh"))] fn main() {}
    /// # #[cfg(feature = "iroh")] #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use std::time::Duration;
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).max_silence(Duration::from_secs(20)).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn max_silence(mut self, limit: std::time::Duration) -> Self {
        self.settings.max_silence = Some(limit);
        self
    }

    /// Sets the interval of the pings on iroh, together with [`max_silence`](Self::max_silence). The default is an interval of 1 second
    /// and a timeout of 75 seconds.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use std::time::Duration;
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::iroh::LivenessConfig;
    ///
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let fewer_pings = LivenessConfig { interval: Duration::from_secs(5), ..LivenessConfig::default() };
    /// let channel = connect(server.ticket()).liveness(fewer_pings).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn liveness(mut self, liveness: LivenessConfig) -> Self {
        self.settings.iroh.liveness = Some(liveness);
        self
    }

    /// Sets the keep-alive, the compression and the connect timeout of gRPC.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::grpc::{GrpcConnector, KeepAlive};
    ///
    /// # let server = serve(router).grpc("127.0.0.1:0").without_iroh().spawn().await?;
    /// let connector = GrpcConnector::new().keep_alive(KeepAlive::default());
    /// let channel = connect(server.grpc_url().unwrap()).grpc(connector).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "grpc")]
    pub fn grpc(mut self, connector: GrpcConnector) -> Self {
        self.settings.grpc.connector = Some(connector);
        self
    }

    /// Reads the secret key from a file, which is created if it does not exist. See [`load_or_create_key`](crate::setup::load_or_create_key).
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// # let path = std::env::temp_dir().join(format!("client-{}.key", std::process::id()));
    /// let channel = connect(server.ticket()).key_file(&path).await?;
    /// assert!(path.exists()); // the next run has the same key
    /// # std::fs::remove_file(path)?;
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn key_file(mut self, path: impl Into<std::path::PathBuf>) -> Self {
        self.settings.iroh.identity = Identity::File(path.into());
        self
    }

    /// Sets the secret key. By default, a new key is generated.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::{middleware::{Allow, Authorize}, transport::iroh::SecretKey};
    ///
    /// let key = SecretKey::generate();
    /// let router = router.layer(Authorize::new(Allow::peers([key.public()])));
    /// let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    ///
    /// let channel = connect(server.ticket()).key(key).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn key(mut self, key: SecretKey) -> Self {
        self.settings.iroh.identity = Identity::Key(Box::new(key));
        self
    }

    /// Sets how the server is found. By default, the client uses only the addresses and the relays in the ticket.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{Reach, connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let channel = connect(server.ticket()).reach(Reach::Direct).await?; // uses only IP addresses
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn reach(mut self, reach: Reach) -> Self {
        self.settings.iroh.reach = Some(reach);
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
    /// # let server = serve(router).bind("127.0.0.1:0").spawn().await?;
    /// let network = NetworkConfig::new().congestion(Congestion::Bbr);
    /// let channel = connect(server.ticket()).network(network).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "iroh")]
    pub fn network(mut self, network: NetworkConfig) -> Self {
        self.settings.iroh.network = Some(network);
        self
    }

    /// Sets the trusted root certificates and the client certificate for an `https` target. The client then sends no plain text:
    /// an `http` target, a local socket or a byte stream fails with `INVALID_ARGUMENT`.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// use blixard_rpc::transport::grpc::ClientTls;
    ///
    /// # use blixard_rpc::transport::grpc::{GrpcServer, ServerTls};
    /// # let signed = rcgen::generate_simple_self_signed(["api.example.org".to_owned()])?;
    /// # let authority_pem = signed.cert.pem().into_bytes();
    /// # let tls = ServerTls::new(&authority_pem, signed.signing_key.serialize_pem().as_bytes())?;
    /// # let server = serve(router).grpc_with("127.0.0.1:0", move |it| GrpcServer::new(it).tls(tls));
    /// # let server = server.without_iroh().spawn().await?;
    /// let tls = ClientTls::new(&authority_pem)?.server_name("api.example.org")?;
    /// let channel = connect(server.grpc_url().unwrap()).tls(tls).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    #[cfg(feature = "grpc-tls")]
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.settings.grpc.tls = Some(tls);
        self
    }

    #[cfg(feature = "iroh")]
    pub(crate) fn through(mut self, server: Option<LocalServer>) -> Self {
        self.settings.iroh.server = server;
        self
    }
}

/// Servers without an address. With these methods, the target of [`connect`] only names the server in errors. The channel has one
/// connection, which stays open while it is idle. The [guide](crate::guide::local) has examples.
#[cfg(feature = "grpc")]
impl<T> Connecting<T> {
    /// Starts a program that serves on its [standard input and output](crate::setup::Serve::stdio), directly or through `ssh`.
    ///
    /// If the child dies, all calls fail with `UNAVAILABLE`. When the channel is closed or dropped, the input of the child ends. A child
    /// that still runs five seconds later is killed. [`Channel::close`] waits for the exit, and fails unless the status is 0.
    ///
    /// The child shares the standard error of this process, unless `command` sets another. Do not use `Stdio::piped` for it, because
    /// nothing reads that pipe.
    ///
    /// # Examples
    /// ```no_run
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::connect;
    /// let mut command = std::process::Command::new("ssh");
    /// command.args(["-T", "build-host", "./agent"]);
    /// let channel = connect("the build agent").child(command).await?;
    /// # Ok(()) }
    /// ```
    pub fn child(mut self, command: std::process::Command) -> Self {
        self.settings.grpc.stream = Some(LocalTarget::child(self.settings.name(), command, false));
        self
    }

    /// Same as [`child`](Self::child), for a program without state: after its end, the next call starts it again, and runs
    /// [`on_connect`](Self::on_connect) again.
    pub fn restarting_child(mut self, command: std::process::Command) -> Self {
        self.settings.grpc.stream = Some(LocalTarget::child(self.settings.name(), command, true));
        self
    }

    /// Calls over an open byte stream, such as vsock or a serial line. After its end, all calls fail with `UNAVAILABLE`.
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
    pub fn stream(self, io: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let io = std::sync::Mutex::new(Some(io));
        let ended = || {
            std::io::Error::other("its stream has ended; use `stream_with` to open further streams")
        };
        self.stream_with(move || {
            std::future::ready(crate::platform::lock(&io).take().ok_or_else(ended))
        })
    }

    /// Like [`stream`](Self::stream), but calls `open` for each connection, so that the channel can reconnect.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main] async fn main() -> blixard_rpc::Result<()> {
    /// # use blixard_rpc::{connect, serve, reflection::ReflectionClient};
    /// # let router = blixard_rpc::Router::new();
    /// # let server = serve(router).grpc("127.0.0.1:0").without_iroh().spawn().await?;
    /// # let address = server.grpc_addr().unwrap();
    /// let open = move || tokio::net::TcpStream::connect(address);
    /// let channel = connect("the guest").stream_with(open).await?;
    /// assert!(ReflectionClient::new(channel).services().await.is_ok());
    /// # Ok(()) }
    /// ```
    pub fn stream_with<F, I>(mut self, open: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = std::io::Result<I>> + Send + 'static,
        I: AsyncRead + AsyncWrite + Send + 'static,
    {
        let open = move |_| -> BoxFuture<'static, _> {
            let opened = open();
            Box::pin(async { byte_stream(opened.await?) })
        };
        let name = self.settings.name();
        self.settings.grpc.stream = Some(LocalTarget::stream(name, Box::new(open)));
        self
    }
}

impl Settings {
    /// Neither generic nor `async`, because each crate that connects would then compile the clients
    /// of both transports again.
    fn connect(self) -> BoxFuture<'static, Result<Channel>> {
        Box::pin(async move {
            #[cfg(feature = "grpc")]
            if let Some(target) = &self.grpc.stream {
                return Ok(self.around(self.over_stream(target).await?));
            }
            match &self.targets[..] {
                // Only the pool of a group can run the login of a server at itself.
                #[cfg(feature = "iroh")]
                [_] if self.login.is_some() && self.own_targets().next().is_some() => {
                    Ok(Group::open(Self {
                        targets: self.own_targets().cloned().collect(),
                        other: None,
                        ..self
                    })
                    .await?
                    .channel())
                }
                [target] => Ok(self.around(self.channel(target).await?)),
                _ => Ok(Group::open(self).await?.channel()),
            }
        })
    }

    async fn channel(&self, target: &str) -> Result<Channel> {
        let Some(other) = &self.other else {
            let (channel, ready) = self.open(target).await?;
            if !self.is_lazy {
                ready.await?;
            }
            return Ok(channel);
        };
        let (first, first_ready) = self.open(target).await?;
        let (second, second_ready) = self.open(&other.target).await?;
        let dual = match (target.contains(':'), other.target.contains(':')) {
            (false, true) => (other.join)(Prefer::Iroh, first, second),
            (true, false) => (other.join)(Prefer::Grpc, second, first),
            _ => {
                return Err(Status::invalid_argument(
                    "`or` joins two transports: give one ticket or key, and one URL",
                ));
            }
        };
        if !self.is_lazy {
            either(first_ready, second_ready).await?;
        }
        Ok(dual)
    }

    async fn open(&self, target: &str) -> Result<(Channel, Ready)> {
        match self.parse(target)? {
            #[cfg(feature = "iroh")]
            Address::Iroh(peer) => {
                if let Some(memory) = self.iroh.in_memory(&peer) {
                    return Ok((memory, Box::pin(async { Ok(()) })));
                }
                let dialler = self.iroh_connector(&[&peer]).await?;
                Ok(match self.server_with_pool() {
                    Some(server) => (server.connect_to_peer)(peer),
                    None => self.own_pool(
                        Members::over_iroh(dialler, self.has_offer()),
                        Address::Iroh(peer),
                    ),
                })
            }
            #[cfg(feature = "grpc")]
            Address::Grpc(peer) => {
                let connector = Members::over_grpc(self.grpc_connector(&peer)?);
                Ok(self.own_pool(connector, Address::Grpc(peer)))
            }
            Address::Group => Err(Status::internal("a single target is no group")),
        }
    }

    /// Opens a channel with a pool of its own.
    fn own_pool(&self, connector: Arc<Members>, peer: Address) -> (Channel, Ready) {
        let has_offer = connector.stays_connected();
        let config = self.pool.unwrap_or_default();
        // A dual channel tries its other side first, and waits for a restart itself.
        let pool = if self.other.is_none() {
            Pool::waiting_for_restarts(connector, config)
        } else {
            Pool::with_config(connector, config)
        };
        let channel = pool.channel(peer.clone()).with_hooks(self.hooks());
        if has_offer {
            channel.dial();
        }
        pooled(&pool, peer)
    }
}

/// Returns a function that opens the channels of one pool.
#[cfg(feature = "iroh")]
pub(crate) fn shared_pool(
    dialler: Arc<dyn Dial>,
) -> Arc<dyn Fn(IrohPeer) -> (Channel, Ready) + Send + Sync> {
    let pool =
        Pool::waiting_for_restarts(Members::over_iroh(dialler, false), PoolConfig::default());
    Arc::new(move |peer| pooled(&pool, Address::Iroh(peer)))
}

fn pooled(pool: &Pool<Arc<Members>>, peer: Address) -> (Channel, Ready) {
    let pooled = pool.channel(peer);
    let mut channel = Channel::new(pooled.clone());
    channel.is_plain = true;
    (channel, Box::pin(async move { pooled.ready().await }))
}

/// Waits until one side is connected. If both fail, the error has both reasons.
async fn either(first: Ready, second: Ready) -> Result<()> {
    let (Err(one), other) = select(first, second).await.factor_first() else {
        return Ok(());
    };
    other.await.map_err(|other| {
        let message = format!("{}; {}", one.message(), other.message());
        Status::new(other.code(), message).with_source(other)
    })
}

impl<T: 'static> IntoFuture for Connecting<T> {
    type Output = Result<T>;
    type IntoFuture = BoxFuture<'static, Result<T>>;

    fn into_future(self) -> Self::IntoFuture {
        notice_thread();
        Box::pin(async move {
            let settings = Settings {
                process: Process::current(),
                ..self.settings
            };
            match self.wrap {
                Wrap::Channel(wrap) => {
                    let mut channel = settings.connect().await?;
                    channel.flush_on_drop = FlushOnDrop::new(channel.deliveries.destination());
                    Ok(wrap(channel))
                }
                Wrap::Group(wrap) => Ok(wrap(Group::open(settings).await?.flushing_on_drop())),
            }
        })
    }
}
