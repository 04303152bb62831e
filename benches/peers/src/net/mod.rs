//! Network addresses of both ends, iroh endpoints for all stacks that use iroh, and certificates.

pub(crate) mod tls;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
};

use blixard_bench::lab::wire;
use blixard_rpc::{Reach, transport::iroh::transport_config};
use iroh::{
    Endpoint, EndpointAddr, SecretKey,
    endpoint::{Connection, QuicTransportConfig},
};

use self::tls::client_key;
use crate::Outcome;

/// Addresses of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Net {
    /// Address that both ends bind.
    pub own: IpAddr,
    /// Address to which clients connect.
    pub seen: IpAddr,
}

impl Net {
    /// Addresses on the loopback interface.
    pub(crate) const LOOPBACK: Self = Self {
        own: IpAddr::V4(Ipv4Addr::LOCALHOST),
        seen: IpAddr::V4(Ipv4Addr::LOCALHOST),
    };

    /// Addresses on the simulated link.
    pub(crate) const LINK: Self = Self {
        own: IpAddr::V4(wire::NEAR),
        seen: IpAddr::V4(wire::FAR),
    };

    /// Returns the socket address that a server binds.
    pub(crate) fn bind(self) -> SocketAddr {
        (self.own, 0).into()
    }

    /// Returns the address at which clients reach a socket with this bound address.
    pub(crate) fn seen(self, bound: SocketAddr) -> SocketAddr {
        (self.seen, bound.port()).into()
    }
}

/// Creates an endpoint with the QUIC settings of blixard-rpc, which raw iroh uses too: enough streams for all calls in flight, large
/// windows, and segmentation offload.
pub(crate) async fn endpoint(net: Net, alpn: &[u8]) -> Outcome<Endpoint> {
    endpoint_with(net, alpn, transport_config(), SecretKey::generate()).await
}

async fn endpoint_with(
    net: Net,
    alpn: &[u8],
    config: QuicTransportConfig,
    key: SecretKey,
) -> Outcome<Endpoint> {
    // All stacks get the same key exchange.
    Ok(Reach::Direct
        .endpoint()
        .secret_key(key)
        .alpns(vec![alpn.to_vec()])
        .transport_config(config)
        .clear_ip_transports()
        .bind_addr(net.bind())?
        .bind()
        .await?)
}

/// Returns the address at which clients reach an endpoint.
pub(crate) fn address(net: Net, endpoint: &Endpoint) -> EndpointAddr {
    let address = EndpointAddr::new(endpoint.id());
    let bound = endpoint.bound_sockets();
    bound.into_iter().fold(address, |address, socket| {
        address.with_ip_addr(net.seen(socket))
    })
}

/// Two raw iroh endpoints: a server with one task per connection, and a client.
pub(crate) struct Quic {
    alpn: &'static [u8],
    client: Endpoint,
    pub server: EndpointAddr,
}

impl Quic {
    /// Starts the server. `serve` handles each connection in its own task.
    pub(crate) async fn serve<F>(
        net: Net,
        alpn: &'static [u8],
        serve: impl Fn(Connection) -> F + Send + Sync + 'static,
    ) -> Outcome<Self>
    where
        F: Future<Output = Outcome<()>> + Send + 'static,
    {
        Self::serve_with(net, alpn, transport_config(), serve).await
    }

    /// Starts the server with other QUIC settings.
    pub(crate) async fn serve_with<F>(
        net: Net,
        alpn: &'static [u8],
        config: QuicTransportConfig,
        serve: impl Fn(Connection) -> F + Send + Sync + 'static,
    ) -> Outcome<Self>
    where
        F: Future<Output = Outcome<()>> + Send + 'static,
    {
        let server = endpoint_with(net, alpn, config.clone(), SecretKey::generate()).await?;
        let address = address(net, &server);
        let serve = Arc::new(serve);
        tokio::spawn(async move {
            while let Some(incoming) = server.accept().await {
                let serve = Arc::clone(&serve);
                tokio::spawn(async move { serve(incoming.await?).await });
            }
        });
        Ok(Self {
            alpn,
            client: endpoint_with(net, alpn, config, client_key()).await?,
            server: address,
        })
    }

    /// Opens a new connection.
    pub(crate) async fn connect(&self) -> Outcome<Connection> {
        Ok(self.client.connect(self.server.clone(), self.alpn).await?)
    }
}
