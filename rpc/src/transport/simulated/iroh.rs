//! The simulated link of iroh behind the interfaces of real sockets.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use crate::transport::link::LivenessConfig;
use crate::{
    call::{BoxFuture, Connect as _, Dispatch as _, Request, Response},
    message::{Result, Status},
    platform::{
        Process, lock,
        simulated::{Listening, Protocol},
        spawn,
    },
    transport::{
        iroh::{
            Endpoint, EndpointAddr, EndpointId, IrohPeer, IrohServer, NetworkConfig, Offer,
            simulated::{SimulatedConnector, SimulatedLink},
        },
        link::Connection,
        member::{InProcess, Member},
        sockets::{ClosePort, Dial, Port},
    },
};

/// Dials from a simulated host, with this key.
pub(crate) fn dialler(
    process: Arc<Process>,
    key: EndpointId,
    network: Option<&NetworkConfig>,
) -> Arc<dyn Dial> {
    Arc::new(SimulatedConnector::new(process, key, network))
}

impl InProcess for Connection<SimulatedLink> {
    fn call(&self, request: Request) -> BoxFuture<'_, Result<Response>> {
        self.dispatch_boxed(request)
    }

    fn unfit(&self) -> BoxFuture<'_, Status> {
        Box::pin(self.unfit())
    }

    fn max_calls(&self) -> usize {
        self.max_calls()
    }

    fn is_silent(&self) -> bool {
        self.is_silent()
    }
}

impl Dial for SimulatedConnector {
    fn dial<'a>(&'a self, peer: &'a IrohPeer) -> BoxFuture<'a, Result<Member>> {
        Box::pin(async { Ok(Member::InProcess(Arc::new(self.connect(peer).await?))) })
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
pub(crate) struct SimulatedPort {
    process: Arc<Process>,
    key: EndpointId,
    address: SocketAddr,
    listening: Mutex<Option<Listening>>,
}

impl SimulatedPort {
    pub(crate) fn open(
        process: Arc<Process>,
        port: u16,
        key: EndpointId,
    ) -> io::Result<Arc<dyn Port>> {
        let listening = process.listen(Protocol::Quic, port, *key.as_bytes())?;
        Ok(Arc::new(Self {
            process,
            key,
            address: listening.address,
            listening: Mutex::new(Some(listening)),
        }))
    }
}

impl Port for SimulatedPort {
    fn endpoint(&self) -> Option<&Endpoint> {
        None
    }

    fn address(&self, _: Option<&NetworkConfig>) -> EndpointAddr {
        EndpointAddr::new(self.key).with_ip_addr(self.address)
    }

    fn dialler(&self, network: Option<&NetworkConfig>) -> Arc<dyn Dial> {
        dialler(Arc::clone(&self.process), self.key, network)
    }

    fn accept(&self, server: IrohServer) -> ClosePort {
        let listening = lock(&self.listening).take().expect("a port has one server");
        let accepting = spawn(server.accept_simulated(listening));
        Box::pin(async { drop(accepting.await) })
    }
}
