//! Streams that nobody reads, next to other calls on their connection.

use std::{env, time::Duration};

use blixard_harness::lasting::{Handler, Lasting as _, LastingClient};
use blixard_harness::net::{dial, endpoint, serve, soon};
use blixard_rpc::{
    Reach, Status, Streaming,
    transport::iroh::{AcceptConfig, IrohConnection, IrohServer, Limits},
};
use bytes::Bytes;
use futures_util::future::join_all;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

const FAR_STREAM_WINDOW_BYTES: u32 = 4 << 20;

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
    let server =
        IrohServer::with_config(Handler::router().allow_everyone(), config).spawn(endpoint().await);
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
        timeout(Duration::from_millis(200), &mut next)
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
    for (message_bytes, total_bytes) in
        [(1 << 16, 1 << 30), (2 << 20, 1 << 30), (1 << 16, 32 << 20)]
    {
        let failure = beside_unread_uploads(message_bytes, total_bytes).await;
        assert!(failure.is_none(), "{failure:?}");
    }
}

/// Checks other calls once 28 uploads have used up their windows or their credit. Returns the first error.
async fn beside_unread_uploads(message_bytes: usize, total_bytes: usize) -> Option<Status> {
    let server = blixard_rpc::serve(Handler::router()).max_inbound_bytes(total_bytes);
    let server = server.bind("127.0.0.1:0").spawn().await.unwrap();
    // A client with a relay is far, also if the relay is down.
    let relays = vec!["http://127.0.0.1:1".parse().unwrap()];
    let channel = blixard_rpc::connect(server.ticket()).reach(Reach::Relays(relays));
    let client = LastingClient::new(channel.await.unwrap());
    let (mut uploads, mut filling) = (JoinSet::new(), Vec::new());
    for _ in 0..28 {
        let (client, (sender, chunks)) = (client.clone(), Streaming::strict_channel(1));
        uploads.spawn(async move { client.ignore(chunks).await });
        filling.push(async move {
            for _ in 0..FAR_STREAM_WINDOW_BYTES as usize / message_bytes + 1 {
                let sent = sender.send(Bytes::from(vec![7; message_bytes]));
                if timeout(Duration::from_secs(3), sent).await.is_err() {
                    break;
                }
            }
            sender
        });
    }
    let _senders = timeout(Duration::from_secs(180), join_all(filling))
        .await
        .unwrap();
    for bytes in [10, 3 << 20] {
        timeout(
            Duration::from_secs(90),
            client.echo(vec![7; bytes].into(), 0),
        )
        .await
        .unwrap()
        .unwrap();
    }
    uploads.try_join_next().map(|it| it.unwrap().unwrap_err())
}
