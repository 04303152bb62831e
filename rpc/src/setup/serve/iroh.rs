//! The iroh part of a server: its key, its sockets and its ticket.

use std::sync::Arc;

use super::{address::resolve, error::BindError};
use crate::platform::Process;
use crate::{
    message::{Result, Status},
    server::Router,
    setup::endpoint::{Identity, Lookups, Sockets, bind_when_free},
    transport::{
        ClosePort, Port, SystemPort,
        iroh::{
            Endpoint, EndpointHandle, EndpointId, IrohPeer, IrohServer, KeySource, NetworkConfig,
            Reach, SecretKey,
        },
    },
};

/// Settings of iroh.
#[derive(Default)]
pub(crate) struct IrohPlan {
    pub(crate) identity: Identity,
    pub(crate) reach: Option<Reach>,
    pub(crate) network: Option<NetworkConfig>,
    pub(crate) address: Option<String>,
    pub(crate) endpoint: Option<Endpoint>,
    pub(crate) lookups: Lookups,
    pub(crate) server: Option<NewServer>,
}

type NewServer = Box<dyn FnOnce(Router) -> IrohServer + Send>;

impl IrohPlan {
    /// Returns whether any of these settings was given.
    #[cfg(feature = "grpc")]
    pub(super) const fn is_configured(&self) -> bool {
        !matches!(self, Self { identity: Identity::New, reach: None, network: None, address: None, endpoint: None, server: None, lookups } if lookups.is_empty())
    }

    /// Returns the builder of the endpoint that [`bind`](Self::bind) would open.
    #[cfg(feature = "config")]
    pub(crate) fn builder(&self) -> Result<crate::transport::iroh::Builder, BindError> {
        let (key, sockets) = self.key_and_sockets()?;
        crate::setup::endpoint::builder(key, &self.network(), sockets)
            .map_err(|status| BindError::of("iroh.bind", status))
    }

    /// Reads the key, and opens the sockets.
    pub(super) async fn bind(mut self) -> Result<BoundIroh, BindError> {
        let server = self
            .server
            .take()
            .unwrap_or_else(|| Box::new(IrohServer::new));
        if let Some(endpoint) = self.endpoint.take() {
            let (Identity::New, None | Some(Reach::Direct), None) =
                (&self.identity, &self.reach, &self.address)
            else {
                return Err(Status::invalid_argument(
                    "an existing endpoint has its own key, sockets and relays; remove `key`, \
                     `key_file`, `bind` and `reach`",
                )
                .into());
            };
            self.lookups.add_to(&endpoint)?;
            // Without `network`, the endpoint keeps its own QUIC settings.
            let network = self.network.is_some().then(|| self.network());
            return Ok(BoundIroh::existing(endpoint, network, server));
        }
        let (key, sockets) = self.key_and_sockets()?;
        let network = self.network();
        let not_bound = |status| BindError::of("iroh.bind", status);
        if let Some(process) = Process::current() {
            return simulated!(process, {
                let port = crate::transport::simulated::SimulatedPort::open(
                    process,
                    sockets.addresses().0.port(),
                    key.public(),
                );
                Ok(BoundIroh {
                    port: port
                        .map_err(|error| not_bound(Status::unavailable(error.to_string())))?,
                    key,
                    identity: Some(self.identity),
                    network: self.network,
                    server,
                })
            });
        }
        let endpoint = bind_when_free(&key, &network, sockets)
            .await
            .map_err(not_bound)?;
        let handle = EndpointHandle::owned(endpoint.clone(), |_| std::future::pending());
        self.lookups.add_to(&endpoint)?;
        Ok(BoundIroh {
            key,
            identity: Some(self.identity),
            port: Arc::new(SystemPort(endpoint, handle)),
            network: Some(network),
            server,
        })
    }

    fn key_and_sockets(&self) -> Result<(SecretKey, Sockets), BindError> {
        let key = self
            .identity
            .key()
            .map_err(|status| BindError::of("iroh.secret_key_file", status))?;
        let sockets = match (&self.address, &self.identity) {
            (Some(address), _) => Sockets::Address(resolve(address)?),
            (None, Identity::New) => Sockets::Port(0),
            (None, _) => Sockets::of(key.public()),
        };
        Ok((key, sockets))
    }

    fn network(&self) -> NetworkConfig {
        let network = self.network.clone().unwrap_or_default();
        match self.reach.clone() {
            Some(reach) => network.reach(reach),
            None => network,
        }
    }
}

/// The open sockets of iroh.
pub(super) struct BoundIroh {
    key: SecretKey,
    /// Source of `key`. `None` if it belongs to an existing endpoint.
    identity: Option<Identity>,
    port: Arc<dyn Port>,
    network: Option<NetworkConfig>,
    server: NewServer,
}

impl BoundIroh {
    pub(super) fn existing(
        endpoint: Endpoint,
        network: Option<NetworkConfig>,
        server: NewServer,
    ) -> Self {
        Self {
            key: endpoint.secret_key().clone(),
            identity: None,
            port: Arc::new(SystemPort(
                endpoint.clone(),
                EndpointHandle::borrowed(endpoint),
            )),
            network,
            server,
        }
    }

    /// Creates the server, and returns the function that starts it. Everything that follows from the key, or from its source, is set here.
    pub(super) fn prepare(
        self,
        router: Router,
    ) -> Result<impl FnOnce() -> (ServedIroh, ClosePort)> {
        let key = self.key.public();
        if let Some(identity) = &router.identity {
            // A part of the key, with which clients of gRPC cannot dial the server.
            identity.set(&key.to_string()[..20]);
        }
        let server = (self.server)(router).or_network(self.network.clone());
        let source = match &self.identity {
            // A simulation writes no files.
            _ if self.port.endpoint().is_none() => KeySource::Temporary,
            Some(Identity::New) => KeySource::Temporary,
            Some(Identity::File(path)) => KeySource::File(path),
            Some(Identity::Key(_)) | None => KeySource::Given,
        };
        server.open(&self.key, source)?;
        Ok(move || {
            let close = self.port.accept(server.clone());
            let served = ServedIroh {
                key,
                port: self.port,
                network: self.network,
                server,
            };
            (served, close)
        })
    }
}

/// A started iroh server. An endpoint of the plan stays open while this value exists.
#[derive(Clone)]
pub(crate) struct ServedIroh {
    pub(crate) key: EndpointId,
    pub(crate) port: Arc<dyn Port>,
    /// `None` for an existing endpoint whose settings are not known.
    pub(crate) network: Option<NetworkConfig>,
    pub(crate) server: IrohServer,
}

impl ServedIroh {
    /// Returns the content of the server's ticket.
    pub(super) fn peer(&self) -> IrohPeer {
        let address = self.port.address(self.network.as_ref());
        self.server.issue(address.into())
    }

    /// Returns the endpoint, except in a simulation.
    pub(crate) fn endpoint(&self) -> Option<&Endpoint> {
        self.port.endpoint()
    }

    /// Waits for the relays. Clients with a direct path can call in the meantime.
    pub(crate) async fn join_relays(&self) {
        if let Some((network, endpoint)) = self.network.as_ref().zip(self.endpoint()) {
            network.join_relays(endpoint).await;
        }
    }
}
