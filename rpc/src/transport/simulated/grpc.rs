//! A simulated port as the listener of a gRPC server.

use std::{io, net::SocketAddr};

use crate::{
    call::Peer,
    platform::simulated::{Listening, SimulatedTcp},
    transport::stream::Listener,
};

impl Listener for Listening {
    type Io = SimulatedTcp;

    async fn accept(&mut self) -> io::Result<(SimulatedTcp, Peer)> {
        let (socket, _) = self
            .backlog
            .recv()
            .await
            .ok_or(io::ErrorKind::NotConnected)?;
        let peer = Peer::Address(socket.peer().address());
        Ok((SimulatedTcp::new(socket), peer))
    }

    fn local_addr(&self) -> Option<SocketAddr> {
        Some(self.address)
    }
}
