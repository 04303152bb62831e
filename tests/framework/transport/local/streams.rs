//! Byte streams of the program, on paused time.

use std::time::Duration;

use blixard_rpc::{Code, ConnectClient as _, Group, transport::grpc::GrpcServer};
use tokio::{
    io::{AsyncWriteExt as _, BufStream, DuplexStream, copy_bidirectional, duplex},
    time::{sleep, timeout},
};

use crate::{
    fails,
    service::{Worker as _, WorkerClient, server},
    soon,
};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(start_paused = true)]
async fn a_stream_outlasts_a_late_and_idle_client_and_then_ends_its_server() {
    let (near, far) = duplex(4096);
    let server = server()
        .stream(far)
        .grpc_server(|it| GrpcServer::new(it).max_connection_age(HOUR / 2));
    let server = server.spawn().await.unwrap();
    assert_eq!(server.ticket(), "");
    sleep(HOUR).await;
    let client = WorkerClient::connect("guest").stream(near).await.unwrap();
    sleep(HOUR).await;
    client.process().await.unwrap();
    client.close().await.unwrap();
    soon(server.until_closed()).await;
}

#[tokio::test(start_paused = true)]
async fn narrow_and_buffered_streams_carry_calls_in_both_directions_at_once() {
    for (line_bytes, buffer_bytes) in [(1, 1), (16, 1), (64, 8192), (4096, 8192)] {
        let [near, far] = <[_; 2]>::from(duplex(line_bytes))
            .map(|it| BufStream::with_capacity(buffer_bytes, buffer_bytes, it));
        server().stream(far).spawn().await.unwrap();
        let client = WorkerClient::connect(line_bytes.to_string())
            .stream(near)
            .await
            .unwrap();
        let echo = async |letter: &str| {
            let text = letter.repeat(500 * line_bytes);
            assert!(soon(client.echo(text.clone())).await.unwrap() == text);
        };
        tokio::join!(echo("a"), echo("bb"), echo("ccc"));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_channel_that_can_open_streams_reconnects() {
    let open = async || {
        let (near, far) = duplex(4096);
        let server = server().stream(far).spawn().await.unwrap();
        tokio::spawn(async {
            sleep(HOUR).await;
            server.shutdown().await;
        });
        Ok(near)
    };
    let again = WorkerClient::connect("guest")
        .stream_with(open)
        .await
        .unwrap();
    let once = WorkerClient::connect("guest")
        .stream(open().await.unwrap())
        .await
        .unwrap();
    sleep(2 * HOUR).await;
    again.process().await.unwrap();
    fails(
        once.process().await,
        Code::Unavailable,
        "guest: its stream has ended",
    );
}

/// Returns a connected client, and the two ends of its line, which carries nothing from then on.
async fn cut_line() -> (WorkerClient, DuplexStream, DuplexStream) {
    let ((near, mut to_client), (mut to_server, far)) = (duplex(4096), duplex(4096));
    server().stream(far).spawn().await.unwrap();
    let carry = timeout(
        Duration::from_secs(1),
        copy_bidirectional(&mut to_client, &mut to_server),
    );
    let (client, _) = tokio::join!(WorkerClient::connect("guest").stream(near), carry);
    (client.unwrap(), to_client, to_server)
}

#[tokio::test(start_paused = true)]
async fn a_paused_line_fails_no_call() {
    let (client, mut to_client, mut to_server) = cut_line().await;
    tokio::spawn(async move {
        sleep(Duration::from_secs(60)).await;
        copy_bidirectional(&mut to_client, &mut to_server).await
    });
    sleep(Duration::from_secs(45)).await;
    client.process().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_dead_line_ends_its_calls() {
    let (client, _to_client, _to_server) = cut_line().await;
    fails(
        timeout(Duration::from_secs(100), client.process())
            .await
            .unwrap(),
        Code::Unavailable,
        "max_silence",
    );
}

#[tokio::test(start_paused = true)]
async fn text_between_frames_is_shown() {
    let (client, mut to_client, _to_server) = cut_line().await;
    tokio::spawn(async move {
        for byte in b"Kernel panic" {
            sleep(Duration::from_millis(1)).await;
            to_client.write_u8(*byte).await.unwrap();
        }
    });
    fails(
        client.process().await,
        Code::Unavailable,
        "\"Kernel panic\"",
    );
}

#[tokio::test(start_paused = true)]
async fn a_line_survives_noise_and_clients_that_vanish() {
    let (mut line, far) = duplex(4096);
    let server = server().stream(far).spawn().await.unwrap();
    line.write_all(b"\0AT\rPRI * ").await.unwrap();
    for _ in 0..3 {
        let (near, mut to_client) = duplex(4096);
        let old_go_away = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";
        to_client.write_all(old_go_away).await.unwrap();
        let call = async {
            let client = WorkerClient::connect("guest").stream(near).await?;
            let _open = client.watch().await?;
            sleep(Duration::from_secs(1)).await;
            client.process().await
        };
        tokio::select! {
        answer = call => answer.unwrap(),
        ended = copy_bidirectional(&mut to_client, &mut line) => panic!("{ended:?}"),
        };
        assert_eq!(server.peers().sessions().len(), 1);
    }
}

#[tokio::test]
async fn a_file_is_refused_because_it_would_hang() {
    let file = || tokio::fs::File::from_std(tempfile::tempfile().unwrap());
    fails(
        server().stream(file()).spawn().await,
        Code::InvalidArgument,
        "non-blocking",
    );
    fails(
        WorkerClient::connect("guest").stream(file()).await,
        Code::Unavailable,
        "non-blocking",
    );
}

#[tokio::test]
async fn a_stream_is_the_only_server_of_its_channel() {
    let (one, other) = duplex(1);
    fails(
        Group::connect(["a", "b"]).stream(one).await,
        Code::InvalidArgument,
        "group",
    );
    fails(
        WorkerClient::connect("a").or("b").stream(other).await,
        Code::InvalidArgument,
        "`or`",
    );
}
