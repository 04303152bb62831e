//! Frames that nobody reads end no other call, unless they are a flood.

use std::time::Duration;

use blixard_harness::limits::STREAM_WINDOW_BYTES;
use blixard_harness::net::soon;
use blixard_rpc::{
    Code, Streaming,
    transport::grpc::{GrpcConnection, GrpcConnector},
};
use bytes::Bytes;
use tokio::net::TcpListener;

use crate::transport::grpc::support::{
    frames::{END_HEADERS, Kind, Raw, block, call, data, frame},
    raw::framed,
    target::{Target as _, TargetClient, serve},
};

/// Number of empty messages that fit into the window of a stream, beside a few others.
const WINDOW_MESSAGES: usize = STREAM_WINDOW_BYTES as usize / 5 - 1000;

/// Number of full windows that exceed a budget of 128 MiB in `h2`.
const STREAMS: u32 = 6;

const ENHANCE_YOUR_CALM: u32 = 11;

fn message(stream: u32) -> Bytes {
    data(stream, &framed(b""), false)
}

fn head(stream: u32) -> Bytes {
    let headers = block(&[(":status", "200"), ("content-type", "application/grpc")]);
    frame(Kind::HEADERS, END_HEADERS, stream, &headers)
}

/// Waits until the peer has processed all frames. Panics if it has closed the connection.
async fn ping(raw: &mut Raw) {
    raw.send(&frame(Kind::PING, 0, 0, &[7; 8])).await;
    raw.wait_for(|it| it.kind == Kind::PING && it.flags == 1)
        .await;
}

/// Fills the window of a stream with small frames. Empty frames follow some of them.
async fn fill(raw: &mut Raw, stream: u32) {
    raw.send(
        &[message(stream), data(stream, b"", false)]
            .concat()
            .repeat(200),
    )
    .await;
    for _ in 0..10 {
        raw.send(&message(stream).repeat(WINDOW_MESSAGES / 10))
            .await;
        ping(raw).await;
    }
}

async fn next_stream(raw: &mut Raw, kind: Kind) -> u32 {
    raw.wait_for(|frame| frame.kind == kind).await.stream
}

async fn connected() -> (TargetClient<GrpcConnection>, Raw) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (connector, peer) = (GrpcConnector::new(), listener.local_addr().unwrap().into());
    let (connection, server) = tokio::join!(connector.dial(&peer), Raw::accept(&listener));
    (TargetClient::new(connection.unwrap()), server)
}

async fn open(client: &TargetClient<GrpcConnection>, server: &mut Raw) -> (Streaming<Bytes>, u32) {
    tokio::join!(async { client.drip(1).await.unwrap() }, async {
        let stream = next_stream(server, Kind::HEADERS).await;
        server.send(&head(stream)).await;
        stream
    })
}

#[tokio::test]
async fn responses_after_a_cancellation_or_a_deadline_end_no_other_call() {
    let (client, mut server) = connected().await;
    let (mut other, other_stream) = open(&client, &mut server).await;
    for round in 0..STREAMS {
        if round == 0 {
            let late = client.with(Duration::from_secs(1)).drip(1).await;
            assert_eq!(late.unwrap_err().code(), Code::DeadlineExceeded);
        } else {
            let (_unread, stream) = open(&client, &mut server).await;
            server.send(&message(stream).repeat(500)).await;
            ping(&mut server).await;
        }
        let stream = next_stream(&mut server, Kind::RST_STREAM).await;
        if round == 0 {
            server.send(&head(stream)).await;
        }
        fill(&mut server, stream).await;
    }
    server.send(&message(other_stream)).await;
    soon(other.next()).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_caller_that_pauses_before_the_head_receives_more_than_a_window() {
    let (client, mut server) = connected().await;
    let mut paused = Box::pin(client.drip(1));
    assert!(futures_util::poll!(&mut paused).is_pending());
    let stream = next_stream(&mut server, Kind::HEADERS).await;
    server.send(&head(stream)).await;
    fill(&mut server, stream).await;
    let mut items = soon(paused).await.unwrap();
    for _ in 0..WINDOW_MESSAGES {
        items.next().await.unwrap().unwrap();
    }
    ping(&mut server).await;
    server.send(&message(stream).repeat(5000)).await;
    for _ in 0..5000 {
        items.next().await.unwrap().unwrap();
    }
    ping(&mut server).await;
}

#[tokio::test]
async fn uploads_that_a_handler_has_ended_end_no_other_call() {
    let (server, _) = serve().await;
    let mut client = Raw::connect(&server).await;
    client.send(&call(1, "Sum")).await;
    for stream in (1..=STREAMS).map(|at| 2 * at + 1) {
        let malformed = data(stream, &framed(b"\xff"), false);
        client
            .send(&[call(stream, "Sum"), malformed].concat())
            .await;
        assert_eq!(next_stream(&mut client, Kind::RST_STREAM).await, stream);
        fill(&mut client, stream).await;
    }
    client.send(&data(1, b"", true)).await;
    assert_eq!(next_stream(&mut client, Kind::DATA).await, 1);
}

#[tokio::test]
async fn uploads_that_are_cancelled_before_their_first_message_end_no_other_call() {
    let (server, _) = serve().await;
    let mut client = Raw::connect(&server).await;
    client.send(&call(1, "Sum")).await;
    for stream in (3..8400).step_by(2) {
        client.send(&call(stream, "Sum")).await;
        ping(&mut client).await;
        client
            .send(&frame(Kind::RST_STREAM, 0, stream, &[0, 0, 0, 8]))
            .await;
    }
    client.send(&data(1, b"", true)).await;
    assert_eq!(next_stream(&mut client, Kind::DATA).await, 1);
}

#[tokio::test]
async fn floods_on_a_reset_stream_end_the_connection() {
    for (payload, cause) in [(&[0; 200][..], "flood"), (&[], "too_many_data_frames")] {
        let (server, _) = serve().await;
        let mut client = Raw::connect(&server).await;
        client.send(&call(1, "Unknown")).await;
        next_stream(&mut client, Kind::RST_STREAM).await;
        client.send(&data(1, payload, false).repeat(3000)).await;
        assert_eq!(client.closed().await, Some(ENHANCE_YOUR_CALM));

        let (client, mut server) = connected().await;
        let (mut other, _) = open(&client, &mut server).await;
        let (_, stream) = open(&client, &mut server).await;
        server
            .send(&data(stream, payload, false).repeat(6000))
            .await;
        let status = soon(other.next()).await.unwrap().unwrap_err();
        assert!(status.message().contains(cause), "{status}");
    }
}
