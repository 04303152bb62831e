//! The sockets of iroh behind one interface: those of the operating system, or a port of a simulated host.
//!
//! Dialling and accepting are separate traits, so that the linker removes the server from clients.

#[cfg(feature = "testing")]
use std::{io, net::SocketAddr, sync::Mutex};
use std::{pin::Pin, sync::Arc, time::Duration};

#[cfg(feature = "testing")]
use super::iroh::{EndpointId, SimulatedConnector};
use sync_wrapper::SyncFuture;

use super::{
    iroh::{
        Endpoint, EndpointAddr, EndpointHandle, IrohConnector, IrohPeer, IrohServer,
        LivenessConfig, NetworkConfig, Offer,
    },
    member::Member,
};
#[cfg(feature = "testing")]
use crate::platform::{
    lock,
    simulated::{Listening, Process, Protocol},
    spawn,
};
use crate::{
    dispatch::{BoxFuture, Connect as _},
    platform::bound_sockets,
    status::Result,
};

/// Closes a port when it is awaited.
pub(crate) type ClosePort = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// Dials keys.
pub(crate) trait Dial: Send + Sync {
    fn dial<'a>(&'a self, peer: &'a IrohPeer) -> BoxFuture<'a, Result<Member>>;

    /// Returns the same sockets with the settings of one channel.
    fn with(&self, liveness: Option<LivenessConfig>, offer: Option<Offer>) -> Arc<dyn Dial>;
}

/// The open port of a server.
pub(crate) trait Port: Send + Sync {
    /// Returns `None` in a simulation.
    fn endpoint(&self) -> Option<&Endpoint>;

    fn address(&self, network: Option<&NetworkConfig>) -> EndpointAddr;

    /// Dials from this port, with the key of the server.
    fn dialler(&self, network: Option<&NetworkConfig>) -> Arc<dyn Dial>;

    /// Begins to accept connections. Close the port after the server has drained.
    fn accept(&self, server: IrohServer) -> ClosePort;
}

impl Dial for IrohConnector {
    fn dial<'a>(&'a self, peer: &'a IrohPeer) -> BoxFuture<'a, Result<Member>> {
        Box::pin(async { self.connect(peer).await.map(Member::Iroh) })
    }

    fn with(&self, liveness: Option<LivenessConfig>, offer: Option<Offer>) -> Arc<dyn Dial> {
        let mut connector = self.clone();
        if let Some(liveness) = liveness {
            connector = connector.liveness(liveness);
        }
        if let Some(offer) = offer {
            connector = connector.with_offer(offer);
        }
        Arc::new(connector)
    }
}

/// A port of the operating system. An endpoint that the handle owns stays open while this value exists.
pub(crate) struct SystemPort(pub(crate) Endpoint, pub(crate) EndpointHandle);

impl Port for SystemPort {
    fn endpoint(&self) -> Option<&Endpoint> {
        Some(&self.0)
    }

    fn address(&self, network: Option<&NetworkConfig>) -> EndpointAddr {
        network.map_or_else(|| self.0.addr(), |network| network.address(&self.0))
    }

    fn dialler(&self, network: Option<&NetworkConfig>) -> Arc<dyn Dial> {
        let connector = IrohConnector::with_handle(self.1.clone());
        Arc::new(match network {
            Some(network) => connector.network(network.clone()),
            None => connector,
        })
    }

    fn accept(&self, server: IrohServer) -> ClosePort {
        tracing::info!(udp = ?bound_sockets(&self.0), "serving iroh");
        let handle = server.spawn(self.0.clone());
        Box::pin(SyncFuture::new(async move {
            handle.shutdown(Duration::ZERO).await
        }))
    }
}

#[cfg(feature = "testing")]
impl Dial for SimulatedConnector {
    fn dial<'a>(&'a self, peer: &'a IrohPeer) -> BoxFuture<'a, Result<Member>> {
        Box::pin(async { self.connect(peer).await.map(Member::Simulated) })
    }

    fn with(&self, liveness: Option<LivenessConfig>, offer: Option<Offer>) -> Arc<dyn Dial> {
        Arc::new(Self {
            liveness: liveness.unwrap_or(self.liveness),
            offer,
            ..self.clone()
        })
    }
}

/// A port of a simulated host.
#[cfg(feature = "testing")]
pub(crate) struct SimulatedPort {
    process: Arc<Process>,
    key: EndpointId,
    address: SocketAddr,
    listening: Mutex<Option<Listening>>,
}

#[cfg(feature = "testing")]
impl SimulatedPort {
    pub(crate) fn open(process: Arc<Process>, port: u16, key: EndpointId) -> io::Result<Self> {
        let listening = process.listen(Protocol::Quic, port, *key.as_bytes())?;
        Ok(Self {
            process,
            key,
            address: listening.address,
            listening: Mutex::new(Some(listening)),
        })
    }
}

#[cfg(feature = "testing")]
impl Port for SimulatedPort {
    fn endpoint(&self) -> Option<&Endpoint> {
        None
    }

    fn address(&self, _: Option<&NetworkConfig>) -> EndpointAddr {
        EndpointAddr::new(self.key).with_ip_addr(self.address)
    }

    fn dialler(&self, network: Option<&NetworkConfig>) -> Arc<dyn Dial> {
        Arc::new(SimulatedConnector::new(
            Arc::clone(&self.process),
            self.key,
            network,
        ))
    }

    fn accept(&self, server: IrohServer) -> ClosePort {
        let listening = lock(&self.listening).take().expect("a port has one server");
        let accepting = spawn(server.accept_simulated(listening));
        Box::pin(async { drop(accepting.await) })
    }
}
