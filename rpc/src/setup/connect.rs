//! [`connect`]: a pooled channel from the text of a ticket, a key or a URL.

use std::fmt;

use futures_util::future::select;

#[cfg(feature = "iroh")]
use super::endpoint::{Identity, Sockets, bind};
#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::ClientTls;
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcConnector, GrpcPeer};
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::{dispatch::Connect, pool::Pool};
use crate::{
    dispatch::{BoxFuture, Channel},
    pool::{PoolConfig, RESTART_TIME},
    runner::{DualChannel, Prefer},
    status::{Result, Status},
};
#[cfg(feature = "iroh")]
use crate::{
    link::LivenessConfig,
    transport::iroh::{
        Endpoint, EndpointHandle, IrohConnector, IrohPeer, NetworkConfig, Reach, SecretKey,
    },
};

/// Connects to a server. Awaiting the result returns a channel that [reconnects and retries](crate::Pool) on its own.
///
/// | `target` | transport | feature |
/// |---|---|---|
/// | a ticket, `endpoint..` | iroh, to the addresses and the relay in the ticket | `iroh` |
/// | a key, 64 hexadecimal digits | iroh, after a lookup at the public service of n0 | `iroh` |
/// | `http://host:port`, `unix:path` | gRPC | `grpc` |
/// | `https://host:port` | gRPC with TLS, which trusts the root certificates of the system | `grpc-tls` |
/// | `dns:///host:port` | gRPC, with TLS on port 443 or with [`tls`](Connecting) | `grpc` |
///
/// Connections to relays and over gRPC follow `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
///
/// After the server has closed a working connection, calls wait up to three seconds for its restart.
/// [`Channel::close`] ends the channel without losing one-way calls.
///
/// Each call of this function opens sockets of its own. Connect once, and clone the channel for all clients of the same server.
///
/// # Errors
/// The future returns `INVALID_ARGUMENT` if the target is malformed or needs another feature, and `UNAVAILABLE` with the reason if the
/// server cannot be reached.
pub fn connect(target: impl fmt::Display) -> Connecting {
    Connecting::new(&target, |channel| channel)
}

/// Adds `connect` to generated clients: `GreeterClient::connect(ticket).await?`.
///
/// The module that declares a service imports this trait on its own. Other modules need `use blixard_rpc::ConnectClient`. If a service has a
/// method named `connect`, write `GreeterClient::new(connect(ticket).await?)`.
// A trait, so that programs can keep a function `connect` of their own.
pub trait ConnectClient: Sized {
    /// Connects to a server like [`connect`], and returns a client.
    fn connect(target: impl fmt::Display) -> Connecting<Self> {
        Connecting::new(&target, Self::from_connected)
    }

    #[doc(hidden)]
    fn from_connected(channel: Channel) -> Self;
}

/// Settings of [`connect`]. Await this value to connect. Settings of the transport that the target does not use are ignored.
#[derive(Debug)]
#[must_use = "nothing happens until this value is awaited"]
pub struct Connecting<T = Channel> {
    settings: Settings,
    wrap: fn(Channel) -> T,
}

/// The part of [`Connecting`] that does not depend on the client.
#[derive(Debug)]
struct Settings {
    target: String,
    other: Option<String>,
    is_lazy: bool,
    pool: Option<PoolConfig>,
    #[cfg(feature = "iroh")]
    identity: Identity,
    #[cfg(feature = "iroh")]
    reach: Option<Reach>,
    #[cfg(feature = "iroh")]
    network: Option<NetworkConfig>,
    #[cfg(feature = "iroh")]
    endpoint: Option<Endpoint>,
    #[cfg(feature = "iroh")]
    liveness: Option<LivenessConfig>,
    #[cfg(feature = "iroh")]
    server: Option<LocalServer>,
    #[cfg(feature = "grpc")]
    grpc: Option<GrpcConnector>,
    #[cfg(feature = "grpc-tls")]
    tls: Option<ClientTls>,
}

/// Server in this process whose endpoint makes the calls.
#[cfg(feature = "iroh")]
#[derive(Clone, Debug)]
pub(super) struct LocalServer {
    pub(super) endpoint: EndpointHandle,
    pub(super) memory: crate::transport::Memory<Channel>,
    pub(super) pool: Pool<IrohConnector>,
    pub(super) connector: IrohConnector,
    pub(super) network: NetworkConfig,
}

impl<T> Connecting<T> {
    fn new(target: &dyn fmt::Display, wrap: fn(Channel) -> T) -> Self {
        let settings = Settings {
            target: trimmed(target),
            other: None,
            pool: None,
            is_lazy: false,
            #[cfg(feature = "iroh")]
            identity: Identity::New,
            #[cfg(feature = "iroh")]
            reach: None,
            #[cfg(feature = "iroh")]
            network: None,
            #[cfg(feature = "iroh")]
            endpoint: None,
            #[cfg(feature = "iroh")]
            liveness: None,
            #[cfg(feature = "iroh")]
            server: None,
            #[cfg(feature = "grpc")]
            grpc: None,
            #[cfg(feature = "grpc-tls")]
            tls: None,
        };
        Self { settings, wrap }
    }

    /// Leaves the connection to the first call, so that a client can start before its server.
    pub fn lazy(mut self) -> Self {
        self.settings.is_lazy = true;
        self
    }

    /// Adds the address of the same server on the other transport: a URL for a ticket, or a ticket for a URL.
    ///
    /// The channel is a [`DualChannel`] that prefers the first target. It uses the second while the first is away, and follows services
    /// that the server moves. Connecting succeeds if one of the two answers.
    pub fn or(mut self, other: impl fmt::Display) -> Self {
        self.settings.other = Some(trimmed(&other));
        self
    }

    /// Sets the limits, the retries and the back-off of the channel.
    pub fn pool(mut self, config: PoolConfig) -> Self {
        self.settings.pool = Some(config);
        self
    }

    /// Calls from an existing endpoint, which determines the key and the relays. The channel does not close the endpoint.
    #[cfg(feature = "iroh")]
    pub fn endpoint(mut self, endpoint: Endpoint) -> Self {
        self.settings.endpoint = Some(endpoint);
        self
    }

    /// Sets when a silent server counts as lost on iroh.
    #[cfg(feature = "iroh")]
    pub fn liveness(mut self, liveness: LivenessConfig) -> Self {
        self.settings.liveness = Some(liveness);
        self
    }

    /// Sets the keep-alive, the compression and the connect timeout of gRPC.
    #[cfg(feature = "grpc")]
    pub fn grpc(mut self, connector: GrpcConnector) -> Self {
        self.settings.grpc = Some(connector);
        self
    }

    /// Reads the secret key from a file, which is created if it does not exist. See [`load_or_create_key`](super::load_or_create_key).
    #[cfg(feature = "iroh")]
    pub fn key_file(mut self, path: impl Into<std::path::PathBuf>) -> Self {
        self.settings.identity = Identity::File(path.into());
        self
    }

    /// Sets the secret key. By default, a new key is generated.
    #[cfg(feature = "iroh")]
    pub fn key(mut self, key: SecretKey) -> Self {
        self.settings.identity = Identity::Key(Box::new(key));
        self
    }

    /// Sets how the server is found. By default, the client uses relays and the lookup only if the target needs them.
    #[cfg(feature = "iroh")]
    pub fn reach(mut self, reach: Reach) -> Self {
        self.settings.reach = Some(reach);
        self
    }

    /// Sets the certificates and the token for relays, and the congestion control.
    #[cfg(feature = "iroh")]
    pub fn network(mut self, network: NetworkConfig) -> Self {
        self.settings.network = Some(network);
        self
    }

    /// Sets the trusted root certificates and the client certificate for an `https` target.
    #[cfg(feature = "grpc-tls")]
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.settings.tls = Some(tls);
        self
    }

    #[cfg(feature = "iroh")]
    pub(super) fn through(mut self, server: Option<LocalServer>) -> Self {
        self.settings.server = server;
        self
    }
}

impl Settings {
    /// Neither generic nor `async`, because each crate that connects would then compile the clients
    /// of both transports again.
    fn connect(self) -> BoxFuture<'static, Result<Channel>> {
        Box::pin(async move { self.channel().await })
    }

    async fn channel(&self) -> Result<Channel> {
        let Some(other) = &self.other else {
            let (channel, ready) = self.open(&self.target).await?;
            if !self.is_lazy {
                ready.await?;
            }
            return Ok(channel);
        };
        let (first, first_ready) = self.open(&self.target).await?;
        let (second, second_ready) = self.open(other).await?;
        let dual = match (self.target.contains(':'), other.contains(':')) {
            (false, true) => DualChannel::preferring(Prefer::Iroh, first, second),
            (true, false) => DualChannel::preferring(Prefer::Grpc, second, first),
            _ => {
                return Err(Status::invalid_argument(
                    "`or` joins two transports: give one ticket or key, and one URL",
                ));
            }
        };
        if !self.is_lazy {
            either(first_ready, second_ready).await?;
        }
        Ok(Channel::new(dual.waiting_for_restarts(RESTART_TIME)))
    }

    #[cfg_attr(
        not(any(feature = "iroh", feature = "grpc")),
        allow(unused_variables, reason = "there is no transport")
    )]
    async fn open(&self, target: &str) -> Result<(Channel, Ready)> {
        let scheme = target
            .split_once("://")
            .map(|(scheme, _)| scheme.to_ascii_lowercase());
        match scheme.as_deref().or_else(|| {
            ["unix", "dns"].into_iter().find(|it| {
                target
                    .split_once(':')
                    .is_some_and(|(start, _)| start == *it)
            })
        }) {
            #[cfg(not(feature = "grpc-tls"))]
            Some("https") => Err(needs_feature("an https address", "grpc-tls")),
            #[cfg(not(feature = "grpc"))]
            Some("http" | "dns") => Err(needs_feature("an http address", "grpc")),
            #[cfg(not(feature = "grpc"))]
            Some("unix") => Err(needs_feature("a Unix socket", "grpc")),
            #[cfg(feature = "grpc-tls")]
            Some("dns")
                if self.tls.is_some() || self.grpc.as_ref().is_some_and(GrpcConnector::has_tls) =>
            {
                self.over_grpc(target.parse::<GrpcPeer>()?.with_tls(true))
            }
            #[cfg(feature = "grpc")]
            Some(_) => self.over_grpc(target.parse()?),
            #[cfg(feature = "iroh")]
            None if !target.contains(':') => {
                let peer = target.parse().map_err(|_| malformed(target))?;
                self.over_iroh(peer).await
            }
            #[cfg(not(feature = "iroh"))]
            None if !target.contains(':') => Err(needs_feature("a ticket or a key", "iroh")),
            _ => Err(malformed(target)),
        }
    }

    #[cfg(feature = "iroh")]
    async fn over_iroh(&self, peer: IrohPeer) -> Result<(Channel, Ready)> {
        let is_default = self.other.is_none() && self.pool.is_none() && self.liveness.is_none();
        let connector = match (&self.server, &self.endpoint, &self.identity, &self.reach) {
            (Some(server), None, Identity::New, _) if server.endpoint.id() == peer.id() => {
                let memory = Channel::new(server.memory.clone());
                return Ok((memory, Box::pin(async { Ok(()) })));
            }
            (Some(server), None, Identity::New, None) if self.network.is_none() => {
                if is_default {
                    return Ok(pooled(&server.pool, peer));
                }
                server.connector.clone()
            }
            (Some(_), ..) => {
                return Err(Status::invalid_argument(
                    "a server calls with its own key and relays; use `blixard_rpc::connect` to set others",
                ));
            }
            (None, Some(endpoint), Identity::New, None) => {
                let connector = IrohConnector::new(endpoint.clone());
                let network = self.network.clone();
                network.into_iter().fold(connector, IrohConnector::network)
            }
            (None, Some(_), ..) => {
                return Err(Status::invalid_argument(
                    "an existing endpoint has its own key and relays; remove `key`, `key_file` and `reach`",
                ));
            }
            (None, None, identity, reach) => {
                let mut network = self.network.clone().unwrap_or_default();
                let reach = reach.clone().or(network.reach);
                network.reach = reach.or_else(|| Some(Reach::of(peer.address())));
                network.liveness = self.liveness.or(network.liveness);
                let endpoint = bind(identity.key()?, &network, Sockets::Port(0)).await?;
                IrohConnector::with_handle(endpoint).network(network)
            }
        };
        let connector = self
            .liveness
            .into_iter()
            .fold(connector, IrohConnector::liveness);
        Ok(pooled(&self.new_pool(connector), peer))
    }

    #[cfg(feature = "grpc")]
    fn over_grpc(&self, peer: GrpcPeer) -> Result<(Channel, Ready)> {
        let connector = self.grpc.clone().unwrap_or_default();
        #[cfg(feature = "grpc-tls")]
        let connector = match &self.tls {
            Some(tls) => connector.tls(tls.clone()),
            None if peer.is_tls() && !connector.has_tls() => {
                connector.tls(ClientTls::system_roots()?)
            }
            None => connector,
        };
        Ok(pooled(&self.new_pool(connector), peer))
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    fn new_pool<C: Connect>(&self, connector: C) -> Pool<C> {
        let config = self.pool.unwrap_or_default();
        // A dual channel tries its other side first, and waits for a restart itself.
        if self.other.is_none() {
            Pool::waiting_for_restarts(connector, config)
        } else {
            Pool::with_config(connector, config)
        }
    }
}

/// Connects a channel when it is awaited.
type Ready = BoxFuture<'static, Result<()>>;

#[cfg(any(feature = "iroh", feature = "grpc"))]
fn pooled<C: Connect>(pool: &Pool<C>, peer: C::Peer) -> (Channel, Ready) {
    let pooled = pool.channel(peer);
    let channel = Channel::new(pooled.clone());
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

fn trimmed(target: &dyn fmt::Display) -> String {
    let is_padding = |c: char| c.is_whitespace() || c == '\u{feff}';
    target.to_string().trim_matches(is_padding).to_owned()
}

fn malformed(target: &str) -> Status {
    // Removes credentials, so that no password appears in logs.
    let target = target.rsplit('@').next().unwrap_or_default();
    Status::invalid_argument(if target.starts_with("endpoint") {
        "the ticket is incomplete or was changed; copy the whole line that the server prints"
            .to_owned()
    } else {
        format!("{target:?} is not a ticket, a key, or a URL such as http://localhost:50051")
    })
}

impl<T: 'static> IntoFuture for Connecting<T> {
    type Output = Result<T>;
    type IntoFuture = BoxFuture<'static, Result<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.settings.connect().await.map(self.wrap) })
    }
}

#[cfg(not(all(feature = "iroh", feature = "grpc-tls")))]
fn needs_feature(what: &str, feature: &str) -> Status {
    Status::invalid_argument(format!(
        "{what} needs the feature `{feature}`: run `cargo add blixard-rpc --features {feature}`"
    ))
}
