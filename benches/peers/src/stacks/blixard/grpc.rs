//! blixard-rpc over gRPC, with and without TLS.

use blixard_rpc::{
    Channel,
    transport::grpc::{ClientTls, GrpcConnector, GrpcHandle, GrpcPeer, GrpcServer, ServerTls},
};

use super::bench::{BenchClient, router};
use crate::{
    Outcome,
    net::{
        Net,
        tls::{NAME, Secrets},
    },
    workloads::Stack,
};

pub(crate) struct OursGrpc<const TLS: bool> {
    connector: GrpcConnector,
    peer: GrpcPeer,
    _server: GrpcHandle,
}

impl<const TLS: bool> Stack for OursGrpc<TLS> {
    type Client = BenchClient;

    async fn start(net: Net) -> Outcome<Self> {
        let (mut server, mut connector) = (
            GrpcServer::new(router().allow_everyone()).plaintext(),
            GrpcConnector::new(),
        );
        if TLS {
            let secrets = Secrets::shared()?;
            let (certificate, key) = (secrets.certificate.as_bytes(), secrets.key.as_bytes());
            server = server.tls(ServerTls::new(certificate, key)?);
            connector = connector.tls(ClientTls::new(certificate)?.server_name(NAME)?);
        }
        let server = server.bind(net.bind()).await?;
        let scheme = if TLS { "https" } else { "http" };
        let bound = server
            .local_addr()
            .ok_or("the server has no local address")?;
        Ok(Self {
            connector,
            peer: format!("{scheme}://{}", net.seen(bound)).parse()?,
            _server: server,
        })
    }

    fn address(&self) -> Outcome<String> {
        Ok(self.peer.to_string())
    }

    fn redirect(&mut self, address: &str) -> Outcome<()> {
        self.peer = address.parse()?;
        Ok(())
    }

    async fn connect(&self) -> Outcome<BenchClient> {
        let connection = self.connector.dial(&self.peer).await?;
        Ok(BenchClient::new(Channel::new(connection)))
    }
}
