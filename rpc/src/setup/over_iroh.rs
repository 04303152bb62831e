//! The part of [`serve`](super::serve()) that uses iroh: its settings, and its start.

use std::fmt;

use tokio_util::sync::CancellationToken;

use super::{
    connect::LocalServer,
    endpoint::{Identity, Reach, Sockets, bind_when_free, wait_for_relay},
    serve::{Create, Serve, resolve},
};
use crate::{
    call::{Peer, Request},
    dispatch::{Channel, Layer as _},
    middleware::{Next, from_fn},
    pool::{Pool, PoolConfig},
    server::Router,
    status::{Result, Status},
    transport::{
        Memory,
        iroh::{
            Endpoint, EndpointHandle, EndpointId, IrohConnector, IrohServer, SecretKey,
            ServerHandle,
        },
    },
};

impl Serve {
    /// Reads the secret key from a file, which is created if it does not exist. See [`load_or_create_key`](super::load_or_create_key).
    pub fn key_file(mut self, path: impl Into<std::path::PathBuf>) -> Self {
        self.iroh.identity = Identity::File(path.into());
        self
    }

    /// Sets the secret key. By default, a new key is generated.
    pub fn key(mut self, key: SecretKey) -> Self {
        self.iroh.identity = Identity::Key(Box::new(key));
        self
    }

    /// Sets the UDP address for iroh, such as `"0.0.0.0:4919"` or `"127.0.0.1:0"`.
    ///
    /// By default, the server listens on all addresses. A server with a [`key_file`](Self::key_file) or a [`key`](Self::key) derives its
    /// port (16384 to 24575) from the key, so that its ticket stays valid after a restart. Other servers use any free port.
    pub fn bind(mut self, address: impl fmt::Display) -> Self {
        self.iroh.address = Some(address.to_string());
        self
    }

    /// Sets how clients reach the server. The default is [`Reach::Direct`].
    pub fn reach(mut self, reach: Reach) -> Self {
        self.iroh.reach = reach;
        self
    }

    /// Creates the iroh server with `server`, which can set limits and add other protocols.
    pub fn iroh_with(mut self, server: impl FnOnce(Router) -> IrohServer + Send + 'static) -> Self {
        self.iroh.server = Box::new(server);
        self
    }

    /// Serves on an existing endpoint, which determines the key, the sockets and the relays. The
    /// server accepts all connections of the endpoint, and closes it at its shutdown. Add other
    /// protocols with [`iroh_with`](Self::iroh_with) and [`IrohServer::beside`].
    ///
    /// Create the endpoint with [`Reach::endpoint`], which has the QUIC settings for calls.
    pub fn endpoint(mut self, endpoint: Endpoint) -> Self {
        self.iroh.endpoint = Some(endpoint);
        self
    }
}

/// Settings of iroh.
pub(super) struct OverIroh {
    identity: Identity,
    pub(super) reach: Reach,
    address: Option<String>,
    endpoint: Option<Endpoint>,
    server: Create<IrohServer>,
}

impl OverIroh {
    pub(super) fn new() -> Self {
        Self {
            identity: Identity::New,
            reach: Reach::Direct,
            address: None,
            endpoint: None,
            server: Box::new(IrohServer::new),
        }
    }

    /// Returns whether the program has left the choice of the sockets to the defaults.
    #[cfg(feature = "grpc")]
    pub(super) const fn is_on_all_addresses(&self) -> bool {
        self.address.is_none() && self.endpoint.is_none()
    }

    /// Starts the server. Other peers call `gated`, and the server itself calls `router`.
    pub(super) async fn start(
        mut self,
        router: &Router,
        gated: Router,
        stop: &CancellationToken,
    ) -> Result<(ServerHandle, LocalServer)> {
        let endpoint = self.open().await?;
        let server = (self.server)(gated).spawn(Endpoint::clone(&endpoint));
        tracing::info!(udp = ?endpoint.bound_sockets(), "serving iroh");
        let router = router
            .clone()
            .with_shutdown(server.server().shutdown_signal());
        let connector = IrohConnector::with_handle(endpoint.clone());
        let local = LocalServer {
            memory: in_memory(router, endpoint.id(), stop.clone()),
            pool: Pool::waiting_for_restarts(connector, PoolConfig::default()),
            endpoint,
        };
        Ok((server, local))
    }

    async fn open(&mut self) -> Result<EndpointHandle> {
        if let Some(endpoint) = self.endpoint.take() {
            return match (&self.identity, &self.reach, &self.address) {
                (Identity::New, Reach::Direct, None) => Ok(EndpointHandle::borrowed(endpoint)),
                _ => Err(Status::invalid_argument(
                    "an existing endpoint has its own key, sockets and relays; remove `key`, \
                     `key_file`, `bind` and `reach`",
                )),
            };
        }
        let key = self.identity.key()?;
        let sockets = match (&self.address, &self.identity) {
            (Some(address), _) => Sockets::Address(resolve(address)?),
            (None, Identity::New) => Sockets::Port(0),
            (None, _) => Sockets::of(key.public()),
        };
        let endpoint = bind_when_free(&key, &self.reach, sockets).await?;
        if ![Reach::Direct, Reach::Relays(Vec::new())].contains(&self.reach) {
            wait_for_relay(&endpoint).await?;
        }
        Ok(endpoint)
    }
}

/// Returns the channel from a server to itself.
fn in_memory(router: Router, id: EndpointId, stop: CancellationToken) -> Memory<Channel> {
    let as_peer = from_fn(move |mut request: Request, next: Next| {
        let has_stopped = stop.is_cancelled();
        request.peer = Peer::Key(*id.as_bytes());
        async move {
            if has_stopped {
                return Err(Status::unavailable("the server was shut down").with_not_accepted());
            }
            next.run(request).await
        }
    });
    Memory::new(Channel::new(as_peer.layer(router)))
}
