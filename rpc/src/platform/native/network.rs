//! The parts of iroh that need an operating system: UDP sockets, DNS and root certificates.

use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
};

use iroh::{
    Endpoint, RelayUrl, SecretKey,
    endpoint::{BindOpts, Builder},
};
use iroh_relay::client::{ClientBuilder, DialError};
use rustls_pki_types::CertificateDer;

/// Time as congestion controllers receive it.
pub(crate) type QuicInstant = std::time::Instant;

/// Stream that an address lookup returns.
pub(crate) type LookupStream<T> = futures_core::stream::BoxStream<'static, T>;

/// Makes a future of iroh `Send` on all platforms.
pub(crate) const fn sendable<F: Future>(future: F) -> F {
    future
}

/// Replaces the sockets of an endpoint. The endpoint starts even if it cannot bind `optional`.
pub(crate) fn with_sockets(
    builder: Builder,
    required: SocketAddr,
    optional: Option<SocketAddr>,
) -> Result<Builder, String> {
    let builder = builder.clear_ip_transports();
    let builder = match optional {
        Some(address) => {
            builder.bind_addr_with_opts(address, BindOpts::default().set_is_required(false))
        }
        None => Ok(builder),
    };
    builder
        .and_then(|builder| builder.bind_addr(required))
        .map_err(|error| error.to_string())
}

pub(crate) fn bound_sockets(endpoint: &Endpoint) -> Vec<SocketAddr> {
    endpoint.bound_sockets()
}

pub(crate) fn system_roots() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// Returns a client of `relay` with a new key, and with the DNS and TLS settings of `endpoint`.
pub(crate) fn relay_client(endpoint: &Endpoint, relay: RelayUrl) -> Result<ClientBuilder, String> {
    let resolver = endpoint.dns_resolver().map_err(|error| error.to_string())?;
    Ok(
        ClientBuilder::new(relay, SecretKey::generate(), resolver.clone())
            .tls_client_config(endpoint.tls_config().clone()),
    )
}

pub(crate) const fn is_dns_error(error: &DialError) -> bool {
    matches!(error, DialError::Dns { .. })
}

/// Never completes, because there is no page.
pub(crate) async fn page_hidden() {
    std::future::pending().await
}

pub(crate) fn without_sockets(builder: Builder) -> Builder {
    builder.clear_ip_transports()
}

pub(crate) fn without_public_dns(builder: Builder) -> Builder {
    builder.dns_resolver(
        iroh::dns::DnsResolver::builder()
            .with_system_defaults()
            .disable_fallback()
            .build(),
    )
}

/// Makes the first router discard the packets of a socket.
pub(crate) fn limit_to_one_hop(socket: &UdpSocket) -> io::Result<()> {
    match socket.local_addr()?.ip().to_canonical() {
        IpAddr::V4(_) => socket.set_ttl(1),
        IpAddr::V6(_) => socket2::SockRef::from(socket).set_unicast_hops_v6(1),
    }
}
