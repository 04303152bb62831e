//! Streams that nobody reads, next to other calls on their connection.

use std::{
    env,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use blixard_harness::net::{dial, endpoint, serve, soon};
use blixard_rpc::{
    Reach, Streaming,
    link::Limits,
    transport::iroh::{AcceptConfig, IrohConnection, IrohServer},
};
use bytes::Bytes;
use tokio::{task::JoinSet, time::sleep};

use crate::network::service::{Handler, Lasting as _, LastingClient};

/// Checks that small and large calls are still answered.
async fn check_other_calls(client: &LastingClient<IrohConnection>) {
    let mut calls = JoinSet::new();
    for bytes in [10, 100_000, 3_000_000, 10, 10] {
        let client = client.clone();
        calls.spawn(async move {
            let data = Bytes::from(vec![7; bytes]);
            assert_eq!(soon(client.echo(data.clone(), 0)).await.unwrap(), data);
        });
    }
    while let Some(call) = calls.join_next().await {
        call.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_streams_of_large_messages_block_no_other_call() {
    // More streams than the server writes at the same time. For a long round set `UNREAD_STREAMS=3000`; each stream holds half a MiB on the
    // client.
    let named = env::var("UNREAD_STREAMS").ok();
    let streams = named.map_or(100, |streams| streams.parse().unwrap());
    let config = AcceptConfig {
        connection: Limits {
            max_calls: 4096,
            ..Limits::default()
        },
        ..AcceptConfig::default()
    };
    let server = IrohServer::with_config(Handler::router(), config).spawn(endpoint().await);
    let connection = dial(&server).await;
    connection.hello().await.unwrap();
    let client = LastingClient::new(connection.clone());
    let mut unread = Vec::new();
    for _ in 0..streams {
        unread.push(soon(client.pour(LARGE_BYTES)).await.unwrap());
    }
    // Waits until flow control has stopped all streams. Each stream stops after a second.
    let received = || connection.link().connection().stats().udp_rx.bytes;
    let mut before = 0;
    while received() > before + 100_000 {
        before = received();
        sleep(Duration::from_millis(1500)).await;
    }
    check_other_calls(&client).await;
    let last = unread.last_mut().unwrap();
    let message = soon(last.next()).await.unwrap().unwrap();
    assert_eq!(message.len(), LARGE_BYTES as usize);
}

const LARGE_BYTES: u32 = 2 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_at_the_call_limit_leave_room_for_small_calls() {
    let server = serve(Handler::router()).await;
    let connection = dial(&server).await;
    connection.hello().await.unwrap();
    let client = LastingClient::new(connection);
    let mut unread = Vec::new();
    for _ in 0..Limits::default().max_calls {
        unread.push(soon(client.count(u32::MAX, 60_000)).await.unwrap());
    }
    let mut calls = JoinSet::new();
    for _ in 0..200 {
        let client = client.clone();
        calls.spawn(async move { soon(client.echo(Bytes::new(), 1)).await });
    }
    while let Some(call) = calls.join_next().await {
        call.unwrap().unwrap();
    }
    // The next stream waits until one of them has ended.
    let mut next = Box::pin(client.count(1, 1));
    assert!(
        tokio::time::timeout(Duration::from_millis(200), &mut next)
            .await
            .is_err()
    );
    unread.pop();
    assert_eq!(
        soon(soon(next).await.unwrap().collect()).await.unwrap(),
        [1]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_uploads_leave_room_on_a_far_connection() {
    let server = blixard_rpc::serve(Handler::router()).bind("127.0.0.1:0");
    let server = server.spawn().await.unwrap();
    // A client with a relay is far, also if the relay is down.
    let relays = vec!["http://127.0.0.1:1".parse().unwrap()];
    let channel = blixard_rpc::connect(server.ticket()).reach(Reach::Relays(relays));
    let client = LastingClient::new(channel.await.unwrap());
    let (sent, mut uploads) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
    for _ in 0..12 {
        let (client, sent) = (client.clone(), Arc::clone(&sent));
        let chunks = std::iter::repeat_with(move || {
            sent.fetch_add(1, Ordering::Relaxed);
            Bytes::from(vec![7; 1 << 16])
        });
        uploads.spawn(async move { client.ignore(Streaming::from_iter(chunks)).await });
    }
    let mut before = usize::MAX;
    while sent.load(Ordering::Relaxed) != before {
        before = sent.load(Ordering::Relaxed);
        sleep(Duration::from_secs(2)).await;
    }
    // 64 chunks fill the window of a far stream.
    assert!(before >= 12 * 60, "{before}");
    soon(client.echo(Bytes::from(vec![7; 1 << 20]), 0))
        .await
        .unwrap();
}
