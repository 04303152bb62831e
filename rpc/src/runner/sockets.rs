//! The sockets on which a runner serves: those of the operating system, or those of a simulation.

#[cfg(any(feature = "grpc", feature = "testing"))]
use std::io;
#[cfg(feature = "grpc")]
use std::net::SocketAddr;

#[cfg(feature = "testing")]
use crate::platform::simulated::{Process, Protocol};
#[cfg(feature = "grpc")]
use crate::transport::grpc::{GrpcHandle, GrpcServer, bind};
#[cfg(feature = "iroh")]
use crate::transport::iroh::{Endpoint, IrohPeer, IrohServer, NetworkConfig, ServerHandle};
#[cfg(all(feature = "iroh", feature = "testing"))]
use crate::{
    platform::{simulated::Listening, spawn},
    transport::iroh::{EndpointAddr, EndpointId},
};

/// An open TCP port, as the function that starts a server on it.
#[cfg(feature = "grpc")]
pub(crate) type TcpPort = Box<dyn FnOnce(GrpcServer) -> GrpcHandle + Send>;

#[cfg(feature = "grpc")]
pub(crate) async fn listen(address: SocketAddr) -> io::Result<TcpPort> {
    #[cfg(feature = "testing")]
    if let Some(process) = Process::current() {
        let port = process.listen(Protocol::Tcp, address.port(), [0; 32])?;
        return Ok(Box::new(|server| server.spawn(port)));
    }
    let listener = bind(address).await?;
    Ok(Box::new(|server| server.spawn(listener)))
}

/// An open port for iroh.
#[cfg(feature = "iroh")]
pub(crate) enum UdpPort {
    Endpoint(Endpoint),
    #[cfg(feature = "testing")]
    Simulated(Listening, EndpointAddr),
}

#[cfg(feature = "iroh")]
impl UdpPort {
    /// Opens a port of a simulated host, and returns it with its address.
    #[cfg(feature = "testing")]
    pub(crate) fn simulated(
        process: &std::sync::Arc<Process>,
        key: EndpointId,
        port: u16,
    ) -> io::Result<(Self, EndpointAddr)> {
        let port = process.listen(Protocol::Quic, port, *key.as_bytes())?;
        let address = EndpointAddr::new(key).with_ip_addr(port.address);
        Ok((Self::Simulated(port, address.clone()), address))
    }

    /// Starts a server. `network` applies unless the server has settings of its own.
    pub(super) fn serve(self, server: IrohServer, network: Option<NetworkConfig>) -> IrohHandle {
        match self {
            Self::Endpoint(endpoint) => IrohHandle::Endpoint(server.spawn_with(endpoint, network)),
            #[cfg(feature = "testing")]
            Self::Simulated(port, address) => {
                let server = server.or_network(network);
                IrohHandle::Simulated(
                    server.clone(),
                    address,
                    spawn(server.accept_simulated(port)),
                )
            }
        }
    }
}

/// A server that runs on a [`UdpPort`].
#[cfg(feature = "iroh")]
#[derive(Debug)]
pub(crate) enum IrohHandle {
    Endpoint(ServerHandle),
    #[cfg(feature = "testing")]
    Simulated(IrohServer, EndpointAddr, tokio::task::JoinHandle<Listening>),
}

#[cfg(feature = "iroh")]
impl IrohHandle {
    pub(crate) fn server(&self) -> &IrohServer {
        match self {
            Self::Endpoint(it) => it.server(),
            #[cfg(feature = "testing")]
            Self::Simulated(server, ..) => server,
        }
    }

    pub(super) fn peer(&self) -> IrohPeer {
        match self {
            Self::Endpoint(it) => it.peer(),
            #[cfg(feature = "testing")]
            Self::Simulated(_, address, _) => address.clone().into(),
        }
    }

    /// Closes the port of a server that has drained.
    pub(super) async fn close(self) {
        match self {
            Self::Endpoint(it) => it.shutdown(std::time::Duration::ZERO).await,
            #[cfg(feature = "testing")]
            Self::Simulated(.., accepting) => drop(accepting.await),
        }
    }
}
