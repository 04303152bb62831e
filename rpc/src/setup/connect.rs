//! [`connect`]: a pooled channel from the text of a ticket, a key or a URL.

use std::fmt;

#[cfg(feature = "iroh")]
use super::endpoint::{Identity, Reach, Sockets, bind};
#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::ClientTls;
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcConnector, GrpcPeer};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{EndpointId, IrohConnector, IrohPeer, SecretKey};
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::{dispatch::Connect, pool::Pool};
use crate::{
    dispatch::{BoxFuture, Channel},
    status::{Result, Status},
};

/// Connects to a server. Awaiting the result returns a channel that [reconnects and retries](crate::Pool) on its own.
///
/// | `target` | transport | feature |
/// |---|---|---|
/// | a ticket, `endpoint..` | iroh, to the addresses and the relay in the ticket | `iroh` |
/// | a key, 64 hexadecimal digits | iroh, after a lookup at the public service of n0 | `iroh` |
/// | `http://host:port`, `unix:path` | gRPC | `grpc` |
/// | `https://host:port` | gRPC with TLS, which trusts the root certificates of the system | `grpc-tls` |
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
    target: String,
    wrap: fn(Channel) -> T,
    is_lazy: bool,
    #[cfg(feature = "iroh")]
    identity: Identity,
    #[cfg(feature = "iroh")]
    reach: Option<Reach>,
    #[cfg(feature = "iroh")]
    pub(super) server: Option<LocalServer>,
    #[cfg(feature = "grpc-tls")]
    tls: Option<ClientTls>,
}

/// Server in this process whose endpoint makes the calls.
#[cfg(feature = "iroh")]
#[derive(Clone, Debug)]
pub(super) struct LocalServer {
    pub(super) id: EndpointId,
    pub(super) memory: crate::transport::Memory<Channel>,
    pub(super) pool: Pool<IrohConnector>,
}

impl<T> Connecting<T> {
    fn new(target: &dyn fmt::Display, wrap: fn(Channel) -> T) -> Self {
        let is_padding = |c: char| c.is_whitespace() || c == '\u{feff}';
        Self {
            target: target.to_string().trim_matches(is_padding).to_owned(),
            wrap,
            is_lazy: false,
            #[cfg(feature = "iroh")]
            identity: Identity::New,
            #[cfg(feature = "iroh")]
            reach: None,
            #[cfg(feature = "iroh")]
            server: None,
            #[cfg(feature = "grpc-tls")]
            tls: None,
        }
    }

    /// Leaves the connection to the first call, so that a client can start before its server.
    pub fn lazy(mut self) -> Self {
        self.is_lazy = true;
        self
    }

    /// Reads the secret key from a file, which is created if it does not exist. See [`load_or_create_key`](super::load_or_create_key).
    #[cfg(feature = "iroh")]
    pub fn key_file(mut self, path: impl Into<std::path::PathBuf>) -> Self {
        self.identity = Identity::File(path.into());
        self
    }

    /// Sets the secret key. By default, a new key is generated.
    #[cfg(feature = "iroh")]
    pub fn key(mut self, key: SecretKey) -> Self {
        self.identity = Identity::Key(Box::new(key));
        self
    }

    /// Sets how the server is found. By default, the client uses relays and the lookup only if the target needs them.
    #[cfg(feature = "iroh")]
    pub fn reach(mut self, reach: Reach) -> Self {
        self.reach = Some(reach);
        self
    }

    /// Sets the trusted root certificates and the client certificate for an `https` target.
    #[cfg(feature = "grpc-tls")]
    pub fn tls(mut self, tls: ClientTls) -> Self {
        self.tls = Some(tls);
        self
    }

    async fn channel(&self) -> Result<Channel> {
        let scheme = self
            .target
            .split_once("://")
            .map(|(scheme, _)| scheme.to_ascii_lowercase());
        match scheme
            .as_deref()
            .or_else(|| self.target.starts_with("unix:").then_some("unix"))
        {
            #[cfg(not(feature = "grpc-tls"))]
            Some("https") => Err(needs_feature("an https address", "grpc-tls")),
            #[cfg(not(feature = "grpc"))]
            Some("http") => Err(needs_feature("an http address", "grpc")),
            #[cfg(not(feature = "grpc"))]
            Some("unix") => Err(needs_feature("a Unix socket", "grpc")),
            #[cfg(feature = "grpc")]
            Some(_) => self.over_grpc(self.target.parse()?).await,
            #[cfg(feature = "iroh")]
            None if !self.target.contains(':') => {
                self.over_iroh(self.target.parse().map_err(|_| self.malformed())?)
                    .await
            }
            #[cfg(not(feature = "iroh"))]
            None if !self.target.contains(':') => Err(needs_feature("a ticket or a key", "iroh")),
            _ => Err(self.malformed()),
        }
    }

    #[cfg(feature = "iroh")]
    async fn over_iroh(&self, peer: IrohPeer) -> Result<Channel> {
        match (&self.server, &self.identity, &self.reach) {
            (Some(server), Identity::New, _) if server.id == peer.id() => {
                Ok(Channel::new(server.memory.clone()))
            }
            (Some(server), Identity::New, None) => self.pooled(&server.pool, peer).await,
            (Some(_), ..) => Err(Status::invalid_argument(
                "a server calls with its own key and relays; use `blixard_rpc::connect` to set others",
            )),
            (None, identity, reach) => {
                let reach = reach.clone().unwrap_or_else(|| Reach::of(peer.address()));
                let endpoint = bind(identity.key()?, &reach, Sockets::Port(0)).await?;
                self.pooled(
                    &Pool::waiting_for_restarts(IrohConnector::with_handle(endpoint)),
                    peer,
                )
                .await
            }
        }
    }

    #[cfg(feature = "grpc")]
    async fn over_grpc(&self, peer: GrpcPeer) -> Result<Channel> {
        let connector = GrpcConnector::new();
        #[cfg(feature = "grpc-tls")]
        let connector = match &self.tls {
            Some(tls) => connector.tls(tls.clone()),
            None if peer.is_tls() => connector.tls(ClientTls::system_roots()?),
            None => connector,
        };
        self.pooled(&Pool::waiting_for_restarts(connector), peer)
            .await
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    async fn pooled<C: Connect>(&self, pool: &Pool<C>, peer: C::Peer) -> Result<Channel> {
        let channel = pool.channel(peer);
        if !self.is_lazy {
            channel.ready().await?;
        }
        Ok(Channel::new(channel))
    }

    fn malformed(&self) -> Status {
        // Removes credentials, so that no password appears in logs.
        let target = self.target.rsplit('@').next().unwrap_or_default();
        Status::invalid_argument(if target.starts_with("endpoint") {
            "the ticket is incomplete or was changed; copy the whole line that the server prints"
                .to_owned()
        } else {
            format!("{target:?} is not a ticket, a key, or a URL such as http://localhost:50051")
        })
    }
}

impl<T: 'static> IntoFuture for Connecting<T> {
    type Output = Result<T>;
    type IntoFuture = BoxFuture<'static, Result<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.channel().await.map(self.wrap) })
    }
}

#[cfg(not(all(feature = "iroh", feature = "grpc-tls")))]
fn needs_feature(what: &str, feature: &str) -> Status {
    Status::invalid_argument(format!(
        "{what} needs the feature `{feature}`: run `cargo add blixard-rpc --features {feature}`"
    ))
}
