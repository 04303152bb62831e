//! Excessive numbers of valid calls, streams and bytes, and very slow clients. Memory stays within its limits, and other clients are still
//! served.

use std::time::Duration;

use blixard_harness::limits::{CONNECTION_WINDOW_BYTES, MAX_ARRIVING_BYTES, SEND_WINDOW_BYTES};
use blixard_harness::net::{dial, endpoint, serve, soon};
use blixard_harness::process::{alone, resident_bytes};
use blixard_rpc::transport::iroh::{AcceptConfig, IrohServer, Limits, ServerHandle};
use bytes::Bytes;
use tokio::{task::JoinSet, time::timeout};

use crate::transport::iroh::hostile::{
    raw::{
        DATA, ERROR, NONE, ONEWAY, PROTOBUF, RawClient, Reply, bytes_message, data, end, frame,
        header, lane_request, ping, read_reply, request, until,
    },
    target::{Seen, Target, TargetClient},
};

async fn serve_with(seen: &Seen, connection: Limits) -> ServerHandle {
    let config = AcceptConfig {
        connection,
        ..AcceptConfig::default()
    };
    IrohServer::with_config(seen.router().allow_everyone(), config).spawn(endpoint().await)
}

async fn check_valid_call(client: &impl Target) {
    let answer = soon(client.echo(Bytes::from_static(b"honest"))).await;
    assert_eq!(answer.unwrap(), "honest");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_large_messages_than_fit_into_the_budgets_are_all_answered() {
    let server = serve(Seen::default().router()).await;
    let client = TargetClient::new(dial(&server).await);
    let mut calls = JoinSet::new();
    for _ in 0..24 {
        let client = client.clone();
        calls.spawn(async move { client.large(3 << 20).await });
    }
    while let Some(answer) = calls.join_next().await {
        assert_eq!(answer.unwrap().unwrap().len(), 3 << 20);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_streams_block_no_other_call() {
    let seen = Seen::default();
    let server = serve(seen.router()).await;
    let client = TargetClient::new(dial(&server).await);
    let mut unread = Vec::new();
    for _ in 0..80 {
        unread.push(client.pour().await.unwrap());
    }
    // Waits until flow control has stopped all handlers.
    let mut before = 0;
    while seen.poured() != before {
        before = seen.poured();
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    check_valid_call(&client).await;
    assert!(soon(unread[79].next()).await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_and_dripping_streams_are_reset() {
    let limits = Limits {
        first_frame: Duration::from_millis(300),
        ..Limits::default()
    };
    let server = serve_with(&Seen::default(), limits).await;
    let raw = RawClient::dial(&server).await;
    // Opens as many streams as the server allows.
    let mut streams = Vec::new();
    while let Ok(stream) = timeout(Duration::from_millis(100), raw.connection.open_bi()).await {
        let (mut send, recv) = stream.unwrap();
        send.write_all(&[1]).await.unwrap();
        streams.push((send, recv));
    }
    assert!((1000..1200).contains(&streams.len()), "{}", streams.len());
    for (_, recv) in &mut streams {
        assert_eq!(soon(read_reply(recv)).await, Reply::Reset(2));
    }
    drop(streams);
    let (mut send, mut recv) = raw.open(&[]).await;
    let drip = async {
        for byte in request(1, "Echo") {
            if send.write_all(&[byte]).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
    };
    let (reply, ()) = tokio::join!(soon(read_reply(&mut recv)), drip);
    assert_eq!(reply, Reply::Reset(2));
    raw.still_works().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_frame_may_wait_behind_other_data() {
    let limits = Limits {
        first_frame: Duration::from_secs(2),
        ..Limits::default()
    };
    let server = serve_with(&Seen::default(), limits).await;
    let (raw, call) = (RawClient::dial(&server).await, request(1, "Missing"));
    let (mut send, mut recv) = raw.open(&call[..1]).await;
    for _ in 0..250 {
        raw.connection.send_datagram(vec![0; 1000].into()).unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    send.write_all(&call[1..]).await.unwrap();
    assert_ne!(soon(read_reply(&mut recv)).await, Reply::Reset(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn announced_messages_take_no_memory() {
    if !alone() {
        return;
    }
    let server = serve(Seen::default().router()).await;
    let honest = TargetClient::new(dial(&server).await);
    let raw = RawClient::dial(&server).await;
    let before = resident_bytes().unwrap();
    let mut streams = Vec::new();
    for id in 1..=500 {
        let announced = [
            request(id, "Echo"),
            header(DATA, PROTOBUF, 0, 10 << 20, id),
            vec![0; 4096],
        ]
        .concat();
        streams.push(raw.open(&announced).await);
    }
    check_valid_call(&honest).await;
    // Small calls on the same connection are still answered.
    raw.still_works().await;
    let grown = resident_bytes().unwrap().saturating_sub(before);
    assert!(
        grown < 64 << 20,
        "the memory grew by {grown} bytes for 5 GB of announced messages"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_messages_stay_within_the_budget() {
    if !alone() {
        return;
    }
    let server = serve(Seen::default().router()).await;
    let honest = TargetClient::new(dial(&server).await);
    let raw = RawClient::dial(&server).await;
    let before = resident_bytes().unwrap();
    let message = bytes_message(&vec![7; 8 << 20]);
    let mut sending = JoinSet::new();
    for id in 1..=16 {
        let (mut send, recv) = raw.open(&request(id, "Echo")).await;
        let bytes = data(id, &[&message]);
        sending.spawn(async move {
            let _ = send.write_all(&bytes).await;
            std::future::pending::<()>().await;
            drop((send, recv));
        });
    }
    settled(|| raw.connection.stats().udp_tx.bytes as usize >> 20).await;
    check_valid_call(&honest).await;
    // The buffers of the server and its flow-control windows. The copies of the client are in the same process.
    let held = MAX_ARRIVING_BYTES + CONNECTION_WINDOW_BYTES as usize + 16 * (512 << 10);
    let own = 16 * message.len() + SEND_WINDOW_BYTES as usize;
    let grown = resident_bytes().unwrap().saturating_sub(before);
    assert!(grown < 2 * held + own, "{grown} bytes");
    sending.abort_all();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_stop_their_handlers() {
    let seen = Seen::default();
    let server = serve(seen.router()).await;
    let honest = TargetClient::new(dial(&server).await);
    let raw = RawClient::dial(&server).await;
    // On a lane, the client sends requests until the server reads no more.
    let (mut send, _recv) = raw.open(&ping()).await;
    let call = lane_request(1, "Echo", &bytes_message(&[7; 32 << 10]));
    let flood = async {
        for _ in 0..20_000 {
            send.write_all(&call).await.unwrap();
        }
    };
    assert!(
        timeout(Duration::from_secs(2), flood).await.is_err(),
        "the server took 640 MB"
    );
    assert!(
        seen.begun() < 2000,
        "{} answers of 32 KiB are held",
        seen.begun()
    );
    // On streams of their own, each handler stops when its window is full.
    let mut unread = Vec::new();
    for id in 1..=20 {
        unread.push(
            raw.open(&[request(id, "Pour"), data(id, &[&[]]), end(id)].concat())
                .await,
        );
    }
    settled(|| seen.poured()).await;
    let limit = SEND_WINDOW_BYTES as usize + CONNECTION_WINDOW_BYTES as usize;
    assert!(seen.poured() < limit, "{} bytes were poured", seen.poured());
    check_valid_call(&honest).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_over_the_limit_are_refused() {
    let seen = Seen::default();
    let limits = Limits {
        max_calls: 8,
        ..Limits::default()
    };
    let server = serve_with(&seen, limits).await;
    let honest = TargetClient::new(dial(&server).await);
    let raw = RawClient::dial(&server).await;
    let mut calls = ping();
    for id in 1..=500 {
        calls.extend(lane_request(id, "Park", &[]));
    }
    let (send, mut recv) = raw.open(&calls).await;
    for _ in 0..100 {
        let Reply::Status(code, text) = soon(read_reply(&mut recv)).await else {
            panic!("a call was answered");
        };
        assert_eq!(code, blixard_rpc::Code::ResourceExhausted);
        assert!(
            text.contains("8 calls are in flight on this connection, its limit"),
            "{text}"
        );
    }
    assert!(seen.running() <= 100, "{}", seen.running());
    check_valid_call(&honest).await;
    // The streams keep the socket open, and the client would look paused.
    drop((send, recv, raw));
    until("the handlers are cancelled", || seen.running() == 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_calls_leave_nothing_behind() {
    let seen = Seen::default();
    let server = serve(seen.router()).await;
    let honest = TargetClient::new(dial(&server).await);
    let raw = RawClient::dial(&server).await;
    let mut flood = ping();
    for id in 1..=5000 {
        flood.extend(lane_request(id, "Park", &[]));
        flood.extend(frame(ERROR, NONE, id, &[]));
    }
    let _lane = raw.open(&flood).await;
    for id in 10_001..=12_000 {
        let (mut send, _recv) = raw
            .open(&[request(id, "Park"), data(id, &[&[]]), end(id)].concat())
            .await;
        let _ = send.reset(1_u32.into());
    }
    check_valid_call(&honest).await;
    until("all calls on the lane have started", || {
        seen.begun() >= 5000
    })
    .await;
    until("the handlers are cancelled", || seen.running() == 0).await;
    raw.still_works().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_many_lanes_close_the_connection() {
    let server = serve(Seen::default().router()).await;
    let honest = TargetClient::new(dial(&server).await);
    let raw = RawClient::dial(&server).await;
    let mut lanes = Vec::new();
    for _ in 0..65 {
        lanes.push(raw.open(&ping()).await);
    }
    let (_, reason) = raw.closed().await;
    assert_eq!(
        reason,
        "unexpected lane: the connection has as many as it may have"
    );
    check_valid_call(&honest).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_way_calls_are_never_answered() {
    let seen = Seen::default();
    let server = serve(seen.router()).await;
    let raw = RawClient::dial(&server).await;
    let oneway = |id, method| {
        let mut bytes = lane_request(id, method, &[]);
        bytes[3] = ONEWAY;
        bytes
    };
    let mut flood = [ping(), oneway(1, "Nothing"), oneway(2, "Echo")].concat();
    for id in 10..5010 {
        flood.extend(oneway(id, "Note"));
    }
    flood.extend(lane_request(3, "Echo", &bytes_message(b"hi")));
    let reply = raw.send_and_read(&flood, false).await;
    assert_eq!(reply, Reply::Response(bytes_message(b"hi")));
    until("all notes have come", || seen.noted() == 5000).await;
}

/// Waits until a counter has grown and then stopped.
async fn settled(counter: impl Fn() -> usize) {
    let mut before = 0;
    let stopped = async {
        while std::mem::replace(&mut before, counter()) != before || before == 0 {
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };
    timeout(Duration::from_secs(120), stopped).await.unwrap();
}
