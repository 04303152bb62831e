//! Endpoints, servers and connections on loopback.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use blixard_rpc::{
    Router,
    transport::iroh::{
        ALPN, Endpoint, IrohConnection, IrohConnector, IrohServer, SecretKey, ServerHandle,
        presets, transport_config,
    },
};
use iroh::endpoint::QuicTransportConfig;

/// Creates an endpoint with a new key.
///
/// # Panics
/// Panics if loopback cannot be bound.
pub async fn endpoint() -> Endpoint {
    endpoint_of(SecretKey::generate()).await
}

/// Creates an endpoint with this key.
///
/// # Panics
/// Panics if loopback cannot be bound.
pub async fn endpoint_of(key: SecretKey) -> Endpoint {
    endpoint_at(0, key).await
}

/// Creates an endpoint with this key and port. With port 0, the system chooses a free port. Waits for the port of a server that has just stopped.
///
/// # Panics
/// Panics if the port cannot be bound.
pub async fn endpoint_at(port: u16, key: SecretKey) -> Endpoint {
    let address = (Ipv4Addr::LOCALHOST, port).into();
    when_free(|| bound_to(address, key.clone(), transport_config())).await
}

/// Repeats an attempt to take a port or a lock, which its previous owner releases in the background.
///
/// # Panics
/// Panics if no attempt succeeds [`soon`].
pub async fn when_free<T, F: Future<Output = Option<T>>>(attempt: impl Fn() -> F) -> T {
    soon(async {
        loop {
            match attempt().await {
                Some(taken) => break taken,
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await
}

/// Creates an endpoint with a new key and these QUIC settings.
///
/// # Panics
/// Panics if loopback cannot be bound.
pub async fn endpoint_with(config: QuicTransportConfig) -> Endpoint {
    let address = (Ipv4Addr::LOCALHOST, 0).into();
    bound_to(address, SecretKey::generate(), config)
        .await
        .expect("loopback can be bound")
}

/// Creates an endpoint with a new key that uses only IPv6. Returns `None` if the machine has no IPv6.
pub async fn endpoint_v6() -> Option<Endpoint> {
    let address = (Ipv6Addr::LOCALHOST, 0).into();
    bound_to(address, SecretKey::generate(), transport_config()).await
}

async fn bound_to(
    address: SocketAddr,
    key: SecretKey,
    config: QuicTransportConfig,
) -> Option<Endpoint> {
    let builder = Endpoint::builder(presets::Minimal)
        .secret_key(key)
        .alpns(vec![ALPN.to_vec()])
        .clear_ip_transports()
        .bind_addr(address)
        .expect("loopback is an address")
        .transport_config(config);
    // The future is large, and each caller would keep copies of it on the stack of its test.
    Box::pin(builder.bind()).await.ok()
}

/// Starts a server on a new endpoint. It needs no ticket, so that tests can write its protocol by hand.
pub async fn serve(router: Router) -> ServerHandle {
    IrohServer::new(router.allow_everyone()).spawn(endpoint().await)
}

/// Connects to the server from a new endpoint.
///
/// # Panics
/// Panics if the server does not answer.
pub async fn dial(server: &ServerHandle) -> IrohConnection {
    dial_from(endpoint().await, server).await
}

/// Connects to the server from this endpoint.
///
/// # Panics
/// Panics if the server does not answer.
pub async fn dial_from(endpoint: Endpoint, server: &ServerHandle) -> IrohConnection {
    IrohConnector::new(endpoint)
        .dial(server.peer())
        .await
        .expect("the server answers")
}

/// Waits up to 10 seconds for `future`. If a test hangs, the panic message contains the location of the caller.
///
/// # Panics
/// Panics after 10 seconds.
#[track_caller]
pub fn soon<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    let caller = std::panic::Location::caller();
    async move {
        match tokio::time::timeout(Duration::from_secs(10), future).await {
            Ok(value) => value,
            Err(_) => panic!("the future at {caller} did not complete within 10 seconds"),
        }
    }
}
