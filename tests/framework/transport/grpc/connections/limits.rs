//! Limits of connections and handshakes for each client address. Connections over a limit wait, and do not delay other addresses.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use blixard_harness::{net::soon, secrets::Authority};
use blixard_rpc::{
    Channel, Router,
    transport::grpc::{
        ClientTls, GrpcConfig, GrpcConnector, GrpcHandle, GrpcPeer, GrpcServer, ServerTls,
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};

use crate::transport::grpc::support::{
    frames::PREFACE,
    raw::{Raw, framed, read, request},
    target::{Handlers, Target, TargetClient, TargetServer, serve, serve_with},
};

/// Connects from 127.0.0.2, which the server takes for another host. Returns `None` on systems where only 127.0.0.1 is a loopback address.
async fn connect_from_another_address(server: &GrpcHandle) -> Option<TcpStream> {
    let socket = TcpSocket::new_v4().unwrap();
    let own = SocketAddr::from((Ipv4Addr::new(127, 0, 0, 2), 0));
    if let Err(error) = socket.bind(own) {
        let has_all = std::env::consts::OS == "linux";
        assert!(!has_all, "Linux accepts all loopback addresses: {error}");
        blixard_harness::tools::skip("the system has one loopback address");
        return None;
    }
    Some(socket.connect(server.local_addr().unwrap()).await.unwrap())
}

/// Longer than any test takes: a connection that is served was not waiting for the time-out of another connection.
const LONG: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn silent_connections_delay_no_other_connection() {
    let config = GrpcConfig {
        max_connections: 4,
        max_connections_per_address: 3,
        max_handshakes: 2,
        max_handshakes_per_address: 1,
        handshake_timeout: LONG,
        ..GrpcConfig::default()
    };
    let (server, _) = serve_with(config).await;
    let mut silent = Vec::new();
    for _ in 0..100 {
        let Some(stream) = connect_from_another_address(&server).await else {
            return;
        };
        silent.push(stream);
    }
    Raw::connect(&server).await.still_works().await;
    let stream = connect_from_another_address(&server).await.unwrap();
    Raw::over(stream).await.still_works().await;
    drop(silent);
    soon(all_connections_closed(&server)).await;
}

async fn all_connections_closed(server: &GrpcHandle) {
    while server.connections() > 0 {
        tokio::task::yield_now().await;
    }
}

/// Unfinished handshakes count against the handshake limit of their own address only.
#[tokio::test]
async fn unfinished_handshakes_delay_no_other_address() {
    let config = GrpcConfig {
        max_handshakes: 4,
        max_handshakes_per_address: 3,
        handshake_timeout: LONG,
        ..GrpcConfig::default()
    };
    let (server, _) = serve_with(config).await;
    let mut stopped = Vec::new();
    for _ in 0..16 {
        let Some(mut stream) = connect_from_another_address(&server).await else {
            return;
        };
        stream.write_all(b"PRI * HTTP/2.0").await.unwrap();
        stopped.push(stream);
    }
    for _ in 0..10 {
        Raw::connect(&server).await.still_works().await;
    }
    // The next connection from that address waits until the stopped clients have disconnected.
    let stream = connect_from_another_address(&server).await.unwrap();
    let next = tokio::spawn(async { Raw::over(stream).await.still_works().await });
    drop(stopped);
    soon(next).await.unwrap();
}

/// Waits until the server has closed the connection, and returns the bytes that it sent before.
async fn read_until_closed(mut stream: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes).await;
    bytes
}

#[tokio::test]
async fn connections_over_the_limit_of_an_address_wait_and_get_the_reason() {
    let config = GrpcConfig {
        max_connections: 4,
        max_connections_per_address: 3,
        ..GrpcConfig::default()
    };
    let (server, _) = serve_with(config).await;
    let mut idle = Vec::new();
    for _ in 0..3 {
        let Some(stream) = connect_from_another_address(&server).await else {
            return;
        };
        let raw = Raw::over(stream).await;
        raw.still_works().await;
        idle.push(raw);
    }
    let mut waiting = Vec::new();
    for _ in 0..10 {
        let mut stream = connect_from_another_address(&server).await.unwrap();
        stream.write_all(PREFACE).await.unwrap();
        waiting.push(stream);
    }
    Raw::connect(&server).await.still_works().await;
    // When a connection closes, the connection that has waited longest takes its place.
    drop(idle.pop());
    let mut first = waiting.remove(0);
    soon(first.read_u8()).await.unwrap();
    for stream in waiting {
        let goaway = soon(read_until_closed(stream)).await;
        let reason =
            "3 connections are open, as many as GrpcConfig::max_connections_per_address allows";
        let [.., 0, 0, 0, ENHANCE_YOUR_CALM] = goaway[..goaway.len() - reason.len()] else {
            panic!("{goaway:?}");
        };
        assert!(goaway.ends_with(reason.as_bytes()), "{goaway:?}");
    }
    for raw in &idle {
        raw.still_works().await;
    }
}

const ENHANCE_YOUR_CALM: u8 = 11;

/// A proxy may open a connection for each call of its clients. The first round stays within the default limits, the second round exceeds
/// low limits.
#[tokio::test]
async fn a_thousand_connections_at_once_from_one_address_are_all_served() {
    let tight = GrpcConfig {
        max_connections: 40,
        max_connections_per_address: 20,
        max_handshakes: 8,
        max_handshakes_per_address: 4,
        ..GrpcConfig::default()
    };
    for (config, count) in [(GrpcConfig::default(), 1000), (tight, 200)] {
        let (server, _) = serve_with(config).await;
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..count {
            let address = server.local_addr().unwrap();
            // No time-out, because each call waits for many others.
            calls.spawn(async move {
                let mut send = Raw::connect_to(address).await.0.ready().await.unwrap();
                let call = request("Echo").body(()).unwrap();
                let (response, mut stream) = send.send_request(call, false).unwrap();
                stream.send_data(framed(b""), true).unwrap();
                read(response).await.check(0, "");
            });
        }
        while let Some(call) = calls.join_next().await {
            call.unwrap();
        }
    }
}

#[tokio::test]
async fn a_call_over_the_limit_names_the_setting() {
    let config = GrpcConfig {
        max_calls: 0,
        ..GrpcConfig::default()
    };
    let (server, _) = serve_with(config).await;
    let reply = Raw::connect(&server).await.call("Echo", &[b""]).await;
    reply.check(RESOURCE_EXHAUSTED, "GrpcConfig::max_calls allows");
}

const RESOURCE_EXHAUSTED: u32 = 8;

/// TLS handshakes count against the handshake limits too.
#[tokio::test]
async fn tls_connections_wait_for_a_handshake_slot() {
    let authority = Authority::new();
    let signed = authority.sign("localhost");
    let tls = ServerTls::new(signed.certificate(), signed.key()).unwrap();
    let config = GrpcConfig {
        max_connections: 8,
        max_handshakes: 2,
        max_handshakes_per_address: 2,
        ..GrpcConfig::default()
    };
    let router = Router::new().add(TargetServer::new(Handlers::default()));
    let server = GrpcServer::with_config(router, config).tls(tls);
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let port = server.local_addr().unwrap().port();
    let peer: GrpcPeer = format!("https://localhost:{port}").parse().unwrap();
    let tls = ClientTls::new(authority.pem().as_bytes()).unwrap();
    let connector = GrpcConnector::new().tls(tls).connect_timeout(LONG);
    let mut calls = tokio::task::JoinSet::new();
    for _ in 0..40 {
        let (connector, peer) = (connector.clone(), peer.clone());
        calls.spawn(async move {
            let client = TargetClient::new(Channel::new(connector.dial(&peer).await.unwrap()));
            assert_eq!(client.echo("a".into()).await.unwrap(), "a");
        });
    }
    while let Some(call) = calls.join_next().await {
        call.unwrap();
    }
}

#[tokio::test]
async fn the_defaults_let_one_address_hold_thousands_of_connections() {
    let config = GrpcConfig::default();
    assert_eq!(
        (config.max_connections, config.max_connections_per_address),
        (16_384, 8192)
    );
    assert_eq!(
        (config.max_handshakes, config.max_handshakes_per_address),
        (1024, 256)
    );
    let (server, _) = serve().await;
    let mut open = Vec::new();
    for _ in 0..1500 {
        let raw = Raw::connect(&server).await;
        raw.still_works().await;
        open.push(raw);
    }
    assert_eq!(server.connections(), open.len());
    for raw in &open {
        raw.still_works().await;
    }
}
