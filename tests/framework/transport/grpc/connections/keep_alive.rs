//! Keep-alive pings detect peers that no longer answer, and a pool connects again when a server returns.

use std::time::Duration;

use blixard_harness::net::soon;
use blixard_rpc::{
    Channel, Code, Context, Pool, Router,
    transport::grpc::{GrpcConfig, GrpcConnector, GrpcServer, KeepAlive},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    time::Instant,
};

use crate::transport::grpc::support::{
    frames::{Kind, Raw as Frames, call, data, frame},
    raw::{Raw, framed},
    target::{Handlers, Target, TargetClient, TargetServer, serve, serve_with},
};

const QUICK: KeepAlive = KeepAlive {
    interval: Duration::from_millis(50),
    timeout: Duration::from_millis(100),
};

#[tokio::test]
async fn a_client_that_answers_no_ping_is_disconnected_and_its_calls_end() {
    let config = GrpcConfig {
        keep_alive: Some(QUICK),
        ..GrpcConfig::default()
    };
    let (server, subject) = serve_with(config).await;
    let honest = Raw::connect(&server).await;
    for round in 1..=3 {
        let mut raw = Frames::connect(&server).await;
        raw.send(&call(1, "Wait")).await;
        raw.send(&data(1, &framed(b""), true)).await;
        soon(subject.on_start.notified()).await;
        raw.closed().await;
        soon(subject.ended(round)).await;
    }
    // The client that answers pings stays connected.
    honest.still_works().await;
}

#[tokio::test]
async fn an_upload_keeps_a_connection_open_that_answers_no_ping() {
    // Long enough for a busy machine: the pause between two messages is only a fifteenth of the time-out.
    let keep_alive = KeepAlive {
        interval: Duration::from_millis(500),
        timeout: Duration::from_millis(1500),
    };
    let config = GrpcConfig {
        keep_alive: Some(keep_alive),
        ..GrpcConfig::default()
    };
    let (server, subject) = serve_with(config).await;
    let mut raw = Frames::connect(&server).await;
    raw.send(&call(1, "Hold")).await;
    soon(subject.on_start.notified()).await;
    let began = Instant::now();
    let mut sent = 0;
    while began.elapsed() < 2 * (keep_alive.interval + keep_alive.timeout) {
        raw.send(&data(1, &framed(b""), false)).await;
        sent += 1;
        tokio::time::sleep(keep_alive.timeout / 15).await;
    }
    assert_eq!(*subject.ended.borrow(), 0, "the upload continues");
    // The upload is complete although no ping was answered.
    subject.release.send_replace(true);
    raw.send(&data(1, &framed(b""), true)).await;
    let answer = raw
        .wait_for(|frame| frame.stream == 1 && frame.kind == Kind::DATA)
        .await;
    assert_eq!(answer.payload, framed(&[8, sent + 1]));
    // From now on the client sends nothing, so the server closes the connection.
    assert_eq!(raw.closed().await, None);
}

#[tokio::test]
async fn a_server_that_answers_no_ping_is_disconnected_and_its_calls_fail() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream
            .write_all(&frame(Kind::SETTINGS, 0, 0, &[]))
            .await
            .unwrap();
        stream
            .write_all(&frame(Kind::SETTINGS, 1, 0, &[]))
            .await
            .unwrap();
        // From now on the server only reads.
        let mut bytes = Vec::new();
        let _ = stream.read_to_end(&mut bytes).await;
    });
    let connector = GrpcConnector::new().keep_alive(QUICK);
    let dialled = connector.dial(&address.into()).await.unwrap();
    let client = TargetClient::new(Channel::new(dialled.clone()));
    let status = soon(client.wait(&Context::background())).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    assert!(
        status.was_accepted(),
        "the server may have started the call"
    );
    assert_eq!(soon(dialled.retired()).await.code(), Code::Unavailable);
    let status = soon(client.echo("a".into())).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status:?}");
    assert!(!status.was_accepted(), "{status:?}");
}

#[tokio::test]
async fn a_pool_connects_again_when_a_server_returns() {
    let serve = async |port: u16| {
        let router = Router::new().add(TargetServer::new(Handlers::default()));
        GrpcServer::new(router).bind(("127.0.0.1", port)).await
    };
    let server = serve(0).await.unwrap();
    let address = server.local_addr().unwrap();
    let pool = Pool::new(GrpcConnector::new());
    let client = TargetClient::new(Channel::new(pool.channel(address.into())));
    assert_eq!(soon(client.echo("a".into())).await.unwrap(), "a");
    assert_eq!(pool.connections(), 1);

    soon(server.shutdown(Duration::ZERO)).await;
    let status = soon(async {
        loop {
            if let Err(status) = client.echo("b".into()).await {
                return status;
            }
        }
    });
    let status = status.await;
    assert_eq!(status.code(), Code::Unavailable);
    assert!(!status.was_accepted(), "{status:?}");

    // The port may still be in use for a moment.
    let restarted = soon(async {
        loop {
            match serve(address.port()).await {
                Ok(server) => return server,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    });
    let _restarted = restarted.await;
    let answer = soon(async {
        loop {
            match client.echo("c".into()).await {
                Ok(answer) => return answer,
                Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status:?}"),
            }
        }
    });
    assert_eq!(answer.await, "c");
}

#[tokio::test]
async fn dropping_the_last_handle_closes_the_connection_after_its_last_call() {
    let (server, subject) = serve().await;
    let dialled = GrpcConnector::new()
        .dial(&server.local_addr().unwrap().into())
        .await;
    let client = TargetClient::new(Channel::new(dialled.unwrap()));
    let mut items = soon(client.stall(&Context::background())).await.unwrap();
    drop(client);
    assert_eq!(soon(items.next()).await.unwrap().unwrap(), 0);
    assert_eq!(server.connections(), 1);
    drop(items);
    soon(subject.ended(1)).await;
    soon(async {
        while server.connections() > 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
}
