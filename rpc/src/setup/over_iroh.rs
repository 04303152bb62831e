//! The part of [`serve`](super::serve()) that uses iroh: its settings, and its start.

use tokio_util::sync::CancellationToken;

use super::{
    address::resolve,
    client::{LocalServer, pooled},
    endpoint::{Identity, Lookups, Sockets, bind_when_free},
};
use crate::{
    call::Request,
    dispatch::Channel,
    middleware::{Next, from_fn},
    platform::bound_sockets,
    pool::{Pool, PoolConfig},
    server::Router,
    status::{Result, Status},
    transport::{
        Memory,
        iroh::{
            Endpoint, EndpointHandle, IrohConnector, IrohServer, NetworkConfig, Reach, ServerHandle,
        },
    },
};

/// Settings of iroh.
pub(super) struct OverIroh {
    pub(super) identity: Identity,
    pub(super) reach: Option<Reach>,
    pub(super) network: Option<NetworkConfig>,
    pub(super) address: Option<String>,
    pub(super) endpoint: Option<Endpoint>,
    pub(super) lookups: Lookups,
    pub(super) server: Box<dyn FnOnce(Router) -> IrohServer + Send>,
}

impl OverIroh {
    pub(super) fn new() -> Self {
        Self {
            identity: Identity::New,
            reach: None,
            network: None,
            address: None,
            endpoint: None,
            lookups: Lookups::default(),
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
        let is_existing = self.endpoint.is_some();
        let mut network = self.network.clone().unwrap_or_default();
        network.reach = self.reach.clone().or(network.reach);
        let endpoint = self.open(&network).await?;
        self.lookups.add_to(&endpoint)?;
        // An existing endpoint may have QUIC settings of its own.
        let known = (!is_existing || self.network.is_some()).then(|| network.clone());
        let server = (self.server)(gated).spawn_with(Endpoint::clone(&endpoint), known.clone());
        // Clients with a direct path can call in the meantime.
        network.join_relays(&endpoint).await;
        tracing::info!(udp = ?bound_sockets(&endpoint), "serving iroh");
        let router = router
            .clone()
            .with_shutdown(server.server().shutdown_signal());
        let connector = IrohConnector::with_handle(endpoint.clone());
        let connector = known.into_iter().fold(connector, IrohConnector::network);
        let local = LocalServer {
            services: in_memory(router, stop.clone()),
            connect_to_self,
            pool: Pool::waiting_for_restarts(connector.clone(), PoolConfig::default()),
            connect_to_peer: pooled,
            connector,
            network,
            endpoint,
        };
        Ok((server, local))
    }

    async fn open(&mut self, network: &NetworkConfig) -> Result<EndpointHandle> {
        if let Some(endpoint) = self.endpoint.take() {
            return match (&self.identity, &self.reach, &self.address) {
                (Identity::New, None | Some(Reach::Direct), None) => {
                    Ok(EndpointHandle::borrowed(endpoint))
                }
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
        bind_when_free(&key, network, sockets).await
    }
}

fn connect_to_self(server: &LocalServer, offer: Option<&Router>) -> Channel {
    let key = server.endpoint.id();
    let (mut memory, mut peers) = (Memory::new(server.services.clone()), None);
    if let Some(offer) = offer {
        memory = memory.offer_to(key, offer.clone());
        // The server lists itself only if it can call itself back.
        peers.clone_from(&server.services.peers);
    }
    Channel::new(memory.join(&peers.unwrap_or_default(), key))
}

/// Returns the router for the calls of a server to itself.
fn in_memory(router: Router, stop: CancellationToken) -> Router {
    let until_stopped = from_fn(move |request: Request, next: Next| {
        let has_stopped = stop.is_cancelled();
        async move {
            if has_stopped {
                return Err(Status::unavailable("the server was shut down").with_not_accepted());
            }
            next.run(request).await
        }
    });
    router.layer(until_stopped)
}
