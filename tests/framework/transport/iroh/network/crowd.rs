//! Many clients that connect at the same time.

use std::{
    env,
    time::{Duration, Instant},
};

use blixard_harness::lasting::{Handler, Lasting as _, LastingClient};
use blixard_harness::net::{dial_from, endpoint, soon};
use blixard_rpc::{
    Status,
    transport::iroh::{AcceptConfig, IrohConnector, IrohServer},
};
use bytes::Bytes;
use tokio::task::JoinSet;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_start_together_wait_for_their_handshakes() {
    // In a debug build each handshake keeps two processors busy for a tenth of a second. A release build can use more clients, for example
    // `CLIENTS=500`.
    let named = env::var("CLIENTS").ok();
    let clients = named.map_or(40, |clients| clients.parse().unwrap());
    // The server allows fewer concurrent handshakes than there are clients, so some clients wait.
    let config = AcceptConfig {
        max_handshakes: 8,
        ..AcceptConfig::default()
    };
    let server =
        IrohServer::with_config(Handler::router().allow_everyone(), config).spawn(endpoint().await);
    let mut endpoints = Vec::new();
    for _ in 0..clients {
        endpoints.push(endpoint().await);
    }
    let (begin, address, mut calls) = (Instant::now(), server.peer(), JoinSet::new());
    for endpoint in endpoints {
        let address = address.clone();
        calls.spawn(async move {
            // On a busy machine this many handshakes take longer than the default time-out.
            let connector = IrohConnector::new(endpoint).connect_timeout(Duration::from_secs(60));
            let connection = connector.dial(address).await?;
            let client = LastingClient::new(connection.clone());
            client.echo(Bytes::from_static(b"hi"), 0).await?;
            Ok::<_, Status>(connection)
        });
    }
    let mut connections = Vec::new();
    while let Some(call) = calls.join_next().await {
        connections.push(call.unwrap().unwrap());
    }
    println!("{clients} clients were served within {:?}", begin.elapsed());
    assert_eq!(server.server().connections(), clients);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_over_the_limit_waits_for_another_one_to_end() {
    let config = AcceptConfig {
        max_connections: 1,
        ..AcceptConfig::default()
    };
    let server =
        IrohServer::with_config(Handler::router().allow_everyone(), config).spawn(endpoint().await);
    let first = dial_from(endpoint().await, &server).await;
    soon(first.hello()).await.unwrap();
    let second = dial_from(endpoint().await, &server).await;
    assert!(
        !second.has_hello(),
        "the server has no room for this connection yet"
    );
    first.close();
    let client = LastingClient::new(second);
    soon(client.echo(Bytes::new(), 0)).await.unwrap();
}

/// Each client reconnects directly after its call, so the new connection may arrive before the server has noticed the end of the
/// previous one.
///
/// There are as many clients as places. Further clients would wait for the handshakes of others, which take longer than
/// `PLACE_TIMEOUT` on a busy machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_at_their_limits_reconnect_without_a_pause() {
    let config = AcceptConfig {
        max_connections: 2,
        max_connections_per_peer: 1,
        ..AcceptConfig::default()
    };
    let server =
        IrohServer::with_config(Handler::router().allow_everyone(), config).spawn(endpoint().await);
    let mut clients = JoinSet::new();
    for _ in 0..config.max_connections {
        let (endpoint, address) = (endpoint().await, server.peer());
        clients.spawn(async move {
            for _ in 0..10 {
                let connector = IrohConnector::new(endpoint.clone());
                let connection = soon(connector.dial(address.clone())).await?;
                let client = LastingClient::new(connection.clone());
                soon(client.echo(Bytes::new(), 5)).await?;
                connection.close();
            }
            Ok::<_, Status>(())
        });
    }
    while let Some(client) = clients.join_next().await {
        client.unwrap().unwrap();
    }
    let stays = LastingClient::new(dial_from(endpoint().await, &server).await);
    soon(stays.echo(Bytes::new(), 0)).await.unwrap();
}

/// One connection waits for the limit of its peer, and another one for the limit of the server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_waiting_connection_takes_a_returned_place() {
    let config = AcceptConfig {
        max_connections: 2,
        max_connections_per_peer: 1,
        ..AcceptConfig::default()
    };
    let server =
        IrohServer::with_config(Handler::router().allow_everyone(), config).spawn(endpoint().await);
    let (a, b, c) = (endpoint().await, endpoint().await, endpoint().await);
    let mut served = Vec::new();
    for endpoint in [a.clone(), b] {
        let connection = dial_from(endpoint, &server).await;
        soon(connection.hello()).await.unwrap();
        served.push(connection);
    }
    // Both handshakes run together, so that neither uses up the waiting time of the other connection.
    let waiting = tokio::join!(dial_from(a, &server), dial_from(c, &server));
    let waiting = <[_; 2]>::from(waiting);
    assert!(!waiting.iter().any(|connection| connection.has_hello()));
    for connection in served {
        connection.close();
    }
    for connection in &waiting {
        let client = LastingClient::new(connection.clone());
        soon(client.echo(Bytes::new(), 0)).await.unwrap();
    }
}
