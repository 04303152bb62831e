//! [`GrpcSettings`]: the connector, the TLS and the byte stream of a client on gRPC.

use std::time::Duration;

#[cfg(feature = "grpc-tls")]
use crate::transport::grpc::ClientTls;
use crate::{
    message::{Result, Status},
    transport::{
        grpc::{GrpcConnector, GrpcPeer},
        local::LocalTarget,
    },
};

#[derive(Default)]
pub(super) struct GrpcSettings {
    pub(super) connector: Option<GrpcConnector>,
    /// A child process or a byte stream. The target is then only its name.
    pub(super) stream: Option<LocalTarget>,
    #[cfg(feature = "grpc-tls")]
    pub(super) tls: Option<ClientTls>,
}

impl GrpcSettings {
    /// Parses a URL or a local socket. A target with the scheme `dns` uses TLS if the program has given any.
    pub(super) fn parse(&self, target: &str, is_dns: bool) -> Result<GrpcPeer> {
        let (mut peer, connector) = (target.parse::<GrpcPeer>()?, self.given_connector());
        if is_dns && connector.has_tls() {
            peer = peer.with_tls(true);
        }
        connector.check(&peer)?;
        Ok(peer)
    }

    /// Returns a connector that can reach `peer`. `max_silence` applies unless the given connector has a limit.
    pub(super) fn connector(
        &self,
        peer: &GrpcPeer,
        max_silence: Option<Duration>,
    ) -> Result<GrpcConnector> {
        let connector = self.given_connector().or_max_silence(max_silence);
        connector.check(peer)?;
        #[cfg(feature = "grpc-tls")]
        if peer.is_tls() && !connector.has_tls() {
            return Ok(connector.tls(ClientTls::system_roots()?));
        }
        Ok(connector)
    }

    /// Returns the connector with the TLS that the user has given.
    fn given_connector(&self) -> GrpcConnector {
        let connector = self.connector.clone().unwrap_or_default();
        #[cfg(feature = "grpc-tls")]
        if let Some(tls) = &self.tls {
            return connector.tls(tls.clone());
        }
        connector
    }
}

pub(super) fn offer_needs_iroh() -> Status {
    Status::invalid_argument(
        "`offer` needs iroh: a server cannot call its client over gRPC, a local socket or a byte stream; connect with the ticket of the server, or use a method that returns a stream",
    )
}
