//! Viewers that use up each limit of a server, while nodes and operators call it.

use std::{
    pin::Pin,
    task::{Context as TaskContext, Poll},
    time::Duration,
};

use blixard_harness::net::soon;
use blixard_rpc::{
    Code, Context, Dispatch as _, Result, Status, Streaming,
    call::{Amount, Body, BodyStream, Part, Request},
    codec::Codec,
    transport::grpc::GrpcConfig,
};
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::callers::{LARGE_BYTES, Node, PATIENCE, VIEWERS};
use crate::transport::grpc::support::{
    raw::bytes_value,
    target::{Target, TargetClient, TargetService},
};

/// Number of callers, connections or calls that each limit in these tests allows. The tests use ten times as many.
const LIMIT: usize = VIEWERS / 10;

#[track_caller]
fn check_refused(status: &Status, setting: &str) {
    assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    assert!(status.message().contains(setting), "{status}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_of_viewers_leave_room_for_nodes_and_operators() {
    let config = GrpcConfig {
        max_connections: LIMIT,
        ..GrpcConfig::default()
    };
    let node = Node::new(config, usize::MAX).await;
    let steady = node.steady();
    // First a single viewer with many connections, then many viewers with one connection each.
    for (viewers, most) in [(1, LIMIT / 2), (VIEWERS, LIMIT)] {
        let mut calls = JoinSet::new();
        for at in 0..VIEWERS {
            let viewer = node.viewer(at % viewers);
            calls.spawn(async move {
                let channel = viewer.dial().await?;
                TargetClient::new(channel.clone()).echo("a".into()).await?;
                Ok::<_, Status>(channel)
            });
        }
        let mut open = Vec::new();
        while let Some(called) = timeout(PATIENCE, calls.join_next()).await.unwrap() {
            match called.unwrap() {
                Ok(channel) => open.push(channel),
                Err(status) => {
                    let says = "GrpcConfig::max_connections allows";
                    assert!(status.message().contains(says), "{status}");
                }
            }
        }
        assert!((1..=most).contains(&open.len()), "{} of {most}", open.len());
    }
    steady.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_of_viewers_leave_room_for_nodes_and_operators() {
    let config = GrpcConfig {
        max_calls: LIMIT,
        ..GrpcConfig::default()
    };
    let node = Node::new(config, usize::MAX).await;
    let steady = node.steady();
    for (viewers, most) in [(1, LIMIT / 2), (VIEWERS, LIMIT)] {
        let before = node.subject.begun();
        let mut calls = JoinSet::new();
        for at in 0..VIEWERS {
            let client = TargetClient::new(node.viewer(at % viewers).dial().await.unwrap());
            calls.spawn(async move { client.wait(&Context::background()).await });
        }
        for _ in 0..VIEWERS - most {
            let refused = soon(calls.join_next()).await.unwrap().unwrap();
            check_refused(&refused.unwrap_err(), "GrpcConfig::max_calls");
        }
        while node.subject.begun() == before {
            soon(node.subject.on_start.notified()).await;
        }
        assert!(node.subject.begun() - before <= most);
        drop(calls);
        soon(node.subject.ended(node.subject.begun())).await;
    }
    steady.stop().await;
}

/// The only request of a call whose end the client does not send.
struct Unfinished(Option<Bytes>);

impl BodyStream for Unfinished {
    fn poll_part(
        mut self: Pin<&mut Self>,
        _: &mut TaskContext<'_>,
        _: Amount,
    ) -> Poll<Result<Part>> {
        match self.0.take() {
            Some(message) => Poll::Ready(Some(Ok(message))),
            None => Poll::Pending,
        }
        .map(Part::of)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_uploads_of_viewers_leave_room_for_nodes_and_operators() {
    let config = GrpcConfig {
        max_inbound_bytes: LIMIT * LARGE_BYTES,
        ..GrpcConfig::default()
    };
    let node = Node::new(config, usize::MAX).await;
    let steady = node.steady();
    let message = Bytes::from(bytes_value(&vec![7; LARGE_BYTES]));
    for (viewers, most) in [(1, LIMIT / 2), (VIEWERS, LIMIT)] {
        let mut uploads = JoinSet::new();
        for at in 0..VIEWERS {
            let channel = node.viewer(at % viewers).dial().await.unwrap();
            let body = Body::stream(Unfinished(Some(message.clone())));
            let echo = TargetService::descriptor().method("Echo").unwrap();
            uploads.spawn(async move {
                let request = Request::new(echo, Codec::Protobuf, body);
                channel
                    .dispatch(request)
                    .await?
                    .body
                    .next()
                    .await
                    .transpose()
            });
        }
        for _ in 0..VIEWERS - most {
            let refused = soon(uploads.join_next()).await.unwrap().unwrap();
            check_refused(&refused.unwrap_err(), "GrpcConfig::max_inbound_bytes");
        }
    }
    steady.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_of_viewers_leave_room_for_nodes_and_operators() {
    let node = Node::new(GrpcConfig::default(), LIMIT * LARGE_BYTES).await;
    let steady = node.steady();
    let cx = Context::background();
    // Reads less than the server could send, but reads all the time.
    let slow = TargetClient::new(node.viewer(0).dial().await.unwrap());
    let mut slow = slow.pour(&cx, 0, LARGE_BYTES as u64 / 4).await.unwrap();
    let slow = tokio::spawn(async move {
        for _ in 0..20 {
            soon(slow.next()).await.unwrap().unwrap();
            sleep(Duration::from_millis(200)).await;
        }
    });
    let (node, cx) = (&node, &cx);
    let unread = join_all((0..VIEWERS).map(async |at| {
        let client = TargetClient::new(node.viewer(at).dial().await.unwrap());
        let items = client.pour(cx, 4, LARGE_BYTES as u64);
        timeout(PATIENCE, items).await.unwrap().unwrap()
    }));
    let unread = unread.await;
    // The first responses fill the limit. They make way after five seconds, which the server checks every five seconds.
    sleep(Duration::from_secs(11)).await;
    let read = join_all(unread.into_iter().map(Streaming::collect));
    let read = timeout(PATIENCE, read).await.unwrap();
    let refused = read.iter().filter_map(|it| it.as_ref().err());
    let refused = refused.inspect(|it| assert_eq!(it.code(), Code::ResourceExhausted, "{it}"));
    assert!((1..VIEWERS).contains(&refused.count()));
    slow.await.unwrap();
    steady.stop().await;
}
