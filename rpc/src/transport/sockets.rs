//! The sockets of iroh behind one interface: those of the operating system, or a port of a simulated host.
//!
//! Dialling and accepting are separate traits, so that the linker removes the server from clients.

use std::{pin::Pin, sync::Arc, time::Duration};

use sync_wrapper::SyncFuture;

use super::{
    iroh::{
        Endpoint, EndpointAddr, EndpointHandle, IrohConnector, IrohPeer, IrohServer, NetworkConfig,
        Offer,
    },
    member::Member,
};
use crate::transport::link::LivenessConfig;
use crate::{
    call::{BoxFuture, Connect as _},
    message::Result,
    platform::bound_sockets,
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
