//! Clients without a role: their connections are closed, and take no places from others.

use std::sync::Arc;

use blixard_harness::net::soon;
use blixard_rpc::{
    Code,
    transport::grpc::{GrpcConfig, GrpcHandle},
};
use tokio::{task::JoinSet, time::timeout};

use super::callers::{Node, PATIENCE};
use crate::transport::grpc::support::{
    frames::{Frame, Kind, PREFACE, Raw, frame},
    raw::Raw as Client,
    target::{Target, TargetClient},
};

/// Maximum number of connections of strangers (`MAX_UNKNOWN_CONNECTIONS`).
const MAX_STRANGERS: usize = 256;

async fn all_connections_closed(server: &GrpcHandle) {
    while server.connections() > 0 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_are_denied_and_disconnected_while_others_are_served() {
    let config = GrpcConfig {
        max_connections: 4,
        ..GrpcConfig::default()
    };
    let node = Node::new(config, usize::MAX).await;
    let steady = node.steady();
    let mut calls = JoinSet::new();
    for _ in 0..40 {
        let stranger = node.stranger();
        calls.spawn(async move {
            let channel = stranger.dial().await.unwrap();
            let status = TargetClient::new(channel.clone()).echo("a".into()).await;
            assert_eq!(status.unwrap_err().code(), Code::PermissionDenied);
            channel
        });
    }
    let mut open = Vec::new();
    while let Some(channel) = soon(calls.join_next()).await {
        open.push(channel.unwrap());
    }
    steady.stop().await;
    // The clients keep their connections, so the server closes them.
    soon(all_connections_closed(&node.server)).await;
    drop(open);
}

#[tokio::test]
async fn connections_of_a_client_that_loses_its_roles_are_closed() {
    let node = Node::new(GrpcConfig::default(), usize::MAX).await;
    let channel = node.viewer(0).dial().await.unwrap();
    let client = TargetClient::new(channel.clone());
    assert_eq!(soon(client.echo("a".into())).await.unwrap(), "a");
    node.revoke_all();
    timeout(PATIENCE, all_connections_closed(&node.server))
        .await
        .unwrap();
    drop(channel);
}

/// Returns the debug data of a GOAWAY.
fn reason(goaway: &Frame) -> String {
    String::from_utf8(goaway.payload[8..].to_vec()).unwrap()
}

#[tokio::test]
async fn a_client_without_a_certificate_learns_where_to_look() {
    let node = Node::new(GrpcConfig::default(), usize::MAX).await;
    let client = Client::connect(&node.plain).await;
    client
        .call("Echo", &[b""])
        .await
        .check(PERMISSION_DENIED, "");
    client
        .call("None", &[b""])
        .await
        .check(PERMISSION_DENIED, "");

    let mut raw = Raw::connect(&node.plain).await;
    let goaway = raw.wait_for(|frame| frame.kind == Kind::GO_AWAY).await;
    assert_eq!(goaway.error_code(), Some(0));
    let reason = reason(&goaway);
    assert!(reason.contains("file of roles"), "{reason}");
    for secret in ["raw.v1", "viewer", "operator-", "peers.toml"] {
        assert!(!reason.contains(secret), "{reason}");
    }
    // The usual shutdown of a connection follows.
    let next = raw.wait_for(|frame| frame.kind == Kind::GO_AWAY).await;
    assert_eq!((next.error_code(), next.payload.len()), (Some(0), 8));
    assert_eq!(raw.closed().await, Some(0));
}

const PERMISSION_DENIED: u32 = 7;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strangers_over_their_limit_are_disconnected_at_once() {
    let node = Arc::new(Node::new(GrpcConfig::default(), usize::MAX).await);
    let steady = node.steady();
    let mut connections = JoinSet::new();
    for _ in 0..10 * MAX_STRANGERS {
        let node = Arc::clone(&node);
        connections.spawn(async move {
            let mut raw = Raw::silent(&node.plain).await;
            raw.send(PREFACE).await;
            raw.send(&frame(Kind::SETTINGS, 0, 0, &[])).await;
            loop {
                let frame = timeout(PATIENCE, raw.frame()).await.unwrap().unwrap();
                if frame.kind == Kind::GO_AWAY {
                    return reason(&frame);
                }
            }
        });
    }
    let mut refused = 0;
    while let Some(reason) = connections.join_next().await {
        let reason = reason.unwrap();
        assert!(reason.contains("file of roles"), "{reason}");
        refused += usize::from(reason.contains("MAX_UNKNOWN_CONNECTIONS"));
    }
    assert!(refused > MAX_STRANGERS, "{refused}");
    steady.stop().await;
}
