//! The part of [`serve`](super::serve()) that uses iroh: its settings, its sockets, and the calls of the server.

use tokio_util::sync::CancellationToken;

use super::{
    address::resolve,
    client::{Dialler, LocalServer},
    endpoint::{Identity, Lookups, Sockets, bind_when_free},
};
use crate::{
    call::Request,
    dispatch::Channel,
    middleware::{Next, from_fn},
    platform::bound_sockets,
    runner::{ServiceRunner, UdpPort},
    server::Router,
    status::{Result, Status},
    transport::{
        Memory,
        iroh::{
            Endpoint, EndpointHandle, EndpointId, IrohConnector, IrohPeer, IrohServer,
            NetworkConfig, Reach,
        },
    },
};

#[cfg(feature = "testing")]
use crate::{
    platform::simulated::Process,
    transport::iroh::{EndpointAddr, SimulatedConnector},
};

/// The open sockets of a server, with its key.
pub(super) struct Opened {
    key: EndpointId,
    pub(super) dialler: Dialler,
    listening: Listening,
}

impl Opened {
    /// Waits for the relays of a server that has started. Its calls to itself go to `router`.
    pub(super) async fn ready(
        self,
        router: &Router,
        server: &IrohServer,
        stop: &CancellationToken,
    ) -> (LocalServer, Listening) {
        let Self {
            key,
            dialler,
            listening,
        } = self;
        #[allow(irrefutable_let_patterns, reason = "only tests have a second variant")]
        if let Listening::Endpoint(endpoint, network) = &listening {
            // Clients with a direct path can call in the meantime.
            network.join_relays(endpoint).await;
            tracing::info!(udp = ?bound_sockets(endpoint), "serving iroh");
        }
        let services = in_memory(
            router.clone().with_shutdown(server.shutdown_signal()),
            stop.clone(),
        );
        (
            LocalServer {
                key,
                services,
                connect_to_self,
                connect_to_peer: dialler.clone().into_pool(),
                dialler,
            },
            listening,
        )
    }
}

/// The sockets of a server.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "only tests have the second variant"
)]
pub(super) enum Listening {
    Endpoint(Endpoint, NetworkConfig),
    #[cfg(feature = "testing")]
    Simulated(EndpointAddr),
}

impl Listening {
    pub(super) fn address(&self) -> IrohPeer {
        match self {
            Self::Endpoint(endpoint, network) => network.address(endpoint).into(),
            #[cfg(feature = "testing")]
            Self::Simulated(address) => address.clone().into(),
        }
    }
}

/// Settings of iroh.
pub(super) struct OverIroh {
    pub(super) identity: Identity,
    pub(super) reach: Option<Reach>,
    pub(super) network: Option<NetworkConfig>,
    pub(super) address: Option<String>,
    pub(super) endpoint: Option<Endpoint>,
    pub(super) lookups: Lookups,
    pub(super) server: Option<Box<dyn FnOnce(Router) -> IrohServer + Send>>,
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
            server: None,
        }
    }

    /// Returns whether the program has left the choice of the sockets to the defaults.
    #[cfg(feature = "grpc")]
    pub(super) const fn is_on_all_addresses(&self) -> bool {
        self.address.is_none() && self.endpoint.is_none()
    }

    /// Returns whether the program has changed any of these settings.
    #[cfg(feature = "grpc")]
    pub(super) const fn is_configured(&self) -> bool {
        !matches!(self, Self { identity: Identity::New, reach: None, network: None, address: None, endpoint: None, server: None, lookups } if lookups.is_empty())
    }

    /// Opens the sockets, and passes them to the runner.
    pub(super) async fn add_to(mut self, runner: ServiceRunner) -> Result<(ServiceRunner, Opened)> {
        let (port, network, opened) = self.open_port().await?;
        // A part of the key, with which clients of gRPC cannot dial the server.
        runner
            .gates
            .router
            .identity
            .iter()
            .for_each(|it| it.set(&opened.key.to_string()[..20]));
        let server = self.server.unwrap_or_else(|| Box::new(IrohServer::new));
        Ok((runner.iroh_on(port, network, server), opened))
    }

    async fn open_port(&mut self) -> Result<(UdpPort, Option<NetworkConfig>, Opened)> {
        #[cfg(feature = "testing")]
        if let Some(process) = Process::current().filter(|_| self.endpoint.is_none()) {
            let key = self.identity.key()?.public();
            let port = match self.sockets(key)? {
                Sockets::Port(port) => port,
                Sockets::Address(address) => address.port(),
            };
            let (port, address) = UdpPort::simulated(&process, key, port)
                .map_err(|it| Status::unavailable(it.to_string()))?;
            let liveness = self
                .network
                .as_ref()
                .and_then(|it| it.liveness)
                .unwrap_or_default();
            let dialler = Dialler::Simulated(SimulatedConnector {
                process,
                key,
                liveness,
                offer: None,
            });
            return Ok((
                port,
                self.network.clone(),
                Opened {
                    key,
                    dialler,
                    listening: Listening::Simulated(address),
                },
            ));
        }
        let is_existing = self.endpoint.is_some();
        let network = self.reach.iter().cloned().fold(
            self.network.clone().unwrap_or_default(),
            NetworkConfig::reach,
        );
        let handle = self.open(&network).await?;
        let endpoint = handle.current();
        self.lookups.add_to(&endpoint)?;
        // An existing endpoint may have QUIC settings of its own.
        let known = (!is_existing || self.network.is_some()).then(|| network.clone());
        let connector = known
            .clone()
            .into_iter()
            .fold(IrohConnector::with_handle(handle), IrohConnector::network);
        Ok((
            UdpPort::Endpoint(endpoint.clone()),
            known,
            Opened {
                key: endpoint.id(),
                dialler: Dialler::Iroh(connector),
                listening: Listening::Endpoint(endpoint, network),
            },
        ))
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
        let endpoint = bind_when_free(&key, network, self.sockets(key.public())?).await?;
        Ok(EndpointHandle::owned(endpoint, |_| std::future::pending()))
    }

    fn sockets(&self, key: EndpointId) -> Result<Sockets> {
        Ok(match (&self.address, &self.identity) {
            (Some(address), _) => Sockets::Address(resolve(address)?),
            (None, Identity::New) => Sockets::Port(0),
            (None, _) => Sockets::of(key),
        })
    }
}

fn connect_to_self(server: &LocalServer, offer: Option<&Router>) -> Channel {
    let key = server.key;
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
