//! The choice between gRPC and the protocol of iroh, and what the latter must keep on a connection of HTTP/2.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use blixard_rpc::{
    CallOptions, Code, ConnectClient as _, Context, Result, Router, Streaming, iroh_service, serve,
    setup::{Serve, Serving},
    transport::grpc::{GrpcConfig, GrpcConnector, GrpcServer},
};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy_bidirectional, duplex, split},
    time::{sleep, timeout},
};

use crate::{fails, socket, soon};

const SECOND: Duration = Duration::from_secs(1);

#[iroh_service(package = "protocols.v1")]
trait Store {
    async fn agent(&self, cx: &Context) -> Result<String>;
    /// Waits, and returns so many bytes.
    async fn fill(&self, bytes: u32, after: Duration) -> Result<Bytes>;
    /// The same as a stream with one item.
    async fn download(&self, bytes: u32, after: Duration) -> Result<Streaming<Bytes>>;
    async fn hold(&self, items: Streaming<Bytes>) -> Result<()>;
}

/// Counts the calls that have begun, and those that are running.
#[derive(Clone, Default)]
struct Handler {
    begun: Arc<AtomicUsize>,
    running: Arc<()>,
}

impl Store for Handler {
    async fn agent(&self, cx: &Context) -> Result<String> {
        Ok(cx.http_caller().unwrap().user_agent.clone().unwrap())
    }

    async fn fill(&self, bytes: u32, after: Duration) -> Result<Bytes> {
        self.begun.fetch_add(1, SeqCst);
        sleep(after).await;
        Ok(vec![7; bytes as usize].into())
    }

    async fn download(&self, bytes: u32, after: Duration) -> Result<Streaming<Bytes>> {
        Ok(Streaming::from_iter([self.fill(bytes, after).await?]))
    }

    async fn hold(&self, _items: Streaming<Bytes>) -> Result<()> {
        let _running = Arc::clone(&self.running);
        std::future::pending().await
    }
}

fn server(handler: &Handler) -> Serve {
    serve(StoreServer::new(handler.clone()))
}

/// A limit for messages exists only in gRPC.
pub(crate) fn without_link(router: Router) -> GrpcServer {
    let mut config = GrpcConfig::default();
    config.max_message_bytes += 1;
    GrpcServer::with_config(router, config)
}

async fn connected(server: Serve) -> (StoreClient, Serving) {
    let (near, far) = duplex(64 << 10);
    let server = server.stream(far).spawn().await.unwrap();
    let client = StoreClient::connect("store").stream(near).await.unwrap();
    (client, server)
}

/// Returns the requests of HTTP that the client needs for a hundred calls, by the frames on its line.
async fn requests(server: Serve, connector: GrpcConnector) -> usize {
    let ((near, tap), (line, far)) = (duplex(4096), duplex(4096));
    server.stream(far).spawn().await.unwrap();
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (split(tap), split(line));
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
    let count = tokio::spawn(async move {
        let (mut frame, mut headers) = (vec![0; 24], 0);
        while from_client.read_exact(&mut frame).await.is_ok() {
            to_server.write_all(&frame).await.unwrap();
            let mut head = [0; 9];
            if from_client.read_exact(&mut head).await.is_err() {
                break;
            }
            to_server.write_all(&head).await.unwrap();
            headers += usize::from(head[3] == 1);
            frame.resize(
                u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize,
                0,
            );
        }
        headers
    });
    let connector = connector.user_agent("shop/1.2").unwrap();
    let client = StoreClient::connect("store").grpc(connector).stream(near);
    let client = client.await.unwrap();
    for _ in 0..100 {
        match client.agent(&Context::background()).await {
            Ok(agent) => assert!(agent.starts_with("shop/1.2 "), "{agent}"),
            Err(status) => assert!(status.message().contains("/below/"), "{status}"),
        }
    }
    client.close().await.unwrap();
    soon(count).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn calls_share_a_stream_unless_a_setting_needs_grpc() {
    let (plain, handler) = (GrpcConnector::new, Handler::default());
    // The first stream, a lane and a spare stream.
    assert_eq!(requests(server(&handler), plain()).await, 3);

    let few_calls = |router| {
        let config = GrpcConfig {
            max_calls_per_connection: 255,
            ..GrpcConfig::default()
        };
        GrpcServer::with_config(router, config)
    };
    for settings in [without_link, few_calls] {
        assert_eq!(
            requests(server(&handler).grpc_server(settings), plain()).await,
            100
        );
    }
    let below = plain().path_prefix("/below").unwrap();
    assert!(requests(server(&handler), below).await >= 100);
}

#[tokio::test(start_paused = true)]
async fn a_server_of_websockets_gets_grpc() {
    let (near, far) = duplex(4096);
    let paths = tokio::spawn(async move {
        let mut builder = h2::server::Builder::new();
        let handshake = builder.enable_connect_protocol().handshake::<_, Bytes>(far);
        let (mut connection, mut paths) = (handshake.await.unwrap(), Vec::new());
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            paths.push(format!("{} {}", request.method(), request.uri().path()));
            let response = http::Response::builder().header("content-type", "application/grpc");
            let response = response.header("grpc-status", "5").body(()).unwrap();
            respond.send_response(response, true).unwrap();
        }
        paths
    });
    let client = StoreClient::connect("store").stream(near).await.unwrap();
    fails(client.fill(1, SECOND).await, Code::NotFound, "");
    client.close().await.unwrap();
    assert_eq!(
        soon(paths).await.unwrap(),
        ["CONNECT /", "POST /protocols.v1.Store/Fill"]
    );
}

#[tokio::test(start_paused = true)]
async fn large_responses_to_small_calls_arrive_also_during_a_shutdown() {
    let handler = Handler::default();
    let (client, server) = connected(server(&handler)).await;
    let sizes = || (0..200).map(|number| 1 + number * 5000);
    let calls = try_join_all(sizes().map(|bytes| client.fill(bytes, 2 * SECOND)));
    let shutdown = async {
        sleep(SECOND).await;
        let late = async {
            sleep(SECOND / 2).await;
            client.fill(1, SECOND).await.unwrap_err()
        };
        tokio::join!(server.shutdown(), late).1
    };
    let (responses, late) = tokio::join!(calls, shutdown);
    assert!(
        responses
            .unwrap()
            .iter()
            .map(|data| data.len() as u32)
            .eq(sizes())
    );
    assert!(!late.was_accepted(), "{late}");
    assert_eq!(handler.begun.load(SeqCst), 200);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_a_shutdown_aborts_may_have_run_and_names_the_reason() {
    let (client, server) = connected(server(&Handler::default())).await;
    let shutdown = async {
        sleep(SECOND).await;
        server.shutdown().await;
    };
    let (ended, ()) = tokio::join!(client.fill(1, 20 * SECOND), shutdown);
    assert!(ended.as_ref().is_err_and(|status| status.was_accepted()));
    fails(ended, Code::Unavailable, "grace period is over");
}

/// Carries the bytes of a line for some time.
async fn carry((one, other): &mut (DuplexStream, DuplexStream), time: Duration) {
    let carried = timeout(time, copy_bidirectional(one, other)).await;
    assert!(carried.is_err(), "the connection has ended: {carried:?}");
}

#[tokio::test(start_paused = true)]
async fn any_number_of_streams_may_be_cancelled_before_the_server_sees_them() {
    let handler = Handler::default();
    let (client, _server, mut line) = on_line(server(&handler), 16 << 20).await;
    let upload = || client.hold(Streaming::from_iter([Bytes::from("an item")]));
    for _ in 0..10 {
        let calls = join_all((0..1000).map(|_| timeout(SECOND, upload()))).await;
        assert!(calls.iter().all(Result::is_err));
    }
    let (after, ()) = tokio::join!(client.fill(100_000, SECOND), carry(&mut line, 5 * SECOND));
    assert_eq!(after.unwrap().len(), 100_000);
    assert_eq!(
        Arc::strong_count(&handler.running),
        2,
        "the handlers were cancelled"
    );
}

/// Returns a client, its server, and the line between them, which carries only what [`carry`] lets through.
async fn on_line(
    server: Serve,
    line_bytes: usize,
) -> (StoreClient, Serving, (DuplexStream, DuplexStream)) {
    let ((near, to_client), (to_server, far)) = (duplex(16 << 20), duplex(line_bytes));
    let (server, mut line) = (
        server.stream(far).spawn().await.unwrap(),
        (to_client, to_server),
    );
    let connecting = StoreClient::connect("store").stream(near);
    let (client, ()) = tokio::join!(connecting, carry(&mut line, SECOND));
    (client.unwrap(), server, line)
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_a_stalled_line_and_denies_no_call_that_has_run() {
    for bytes in [100, 15_000, 70_000, 900_000] {
        let (client, server, mut line) =
            on_line(server(&Handler::default()).grace(60 * SECOND), 1024).await;
        // A large response adds spare streams.
        tokio::join!(
            client.fill(70_000, Duration::ZERO),
            carry(&mut line, SECOND)
        )
        .0
        .unwrap();
        // The first response fills the line, and the second is given up at its deadline before its head has left.
        let hurried = client.with(CallOptions::new().deadline(3 * SECOND));
        let calls = async {
            let others = try_join_all((0..5).map(|_| client.fill(bytes, 5 * SECOND)));
            tokio::join!(
                client.fill(60_000, SECOND),
                hurried.fill(70_000, 2 * SECOND),
                others
            )
        };
        let stall = async {
            carry(&mut line, SECOND / 2).await;
            let resume = async {
                sleep(20 * SECOND).await;
                let _ = copy_bidirectional(&mut line.0, &mut line.1).await;
            };
            tokio::join!(server.shutdown(), resume);
        };
        let ((first, late, others), ()) = soon(async { tokio::join!(calls, stall) }).await;
        assert_eq!(first.unwrap().len(), 60_000);
        fails(late, Code::DeadlineExceeded, "");
        assert!(
            others
                .unwrap()
                .iter()
                .all(|data| data.len() == bytes as usize)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_crosses_the_announcement_of_a_drain_is_served() {
    let (client, server, mut line) = on_line(server(&Handler::default()), 4096).await;
    let delayed = async {
        sleep(SECOND / 4).await;
        let _ = copy_bidirectional(&mut line.0, &mut line.1).await;
    };
    let (response, ..) = tokio::join!(client.fill(1, SECOND), server.shutdown(), delayed);
    assert_eq!(response.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn responses_that_cannot_leave_count_as_unread() {
    const LIMIT_BYTES: usize = 2 << 20;
    const BYTES: u32 = 70_000;
    let limited = |router| GrpcServer::new(router).max_unread_bytes(LIMIT_BYTES);
    let (client, _server, mut line) =
        on_line(server(&Handler::default()).grpc_server(limited), 4096).await;
    let calls = join_all(
        (0..200)
            .map(|_| client.download(BYTES, SECOND))
            .map(async |call| call.await?.collect().await),
    );
    let stall = async {
        carry(&mut line, SECOND / 2).await;
        sleep(10 * SECOND).await;
        carry(&mut line, 10 * SECOND).await;
    };
    let (results, ()) = tokio::join!(calls, stall);
    let (kept, discarded): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    // A connection may have one further MiB.
    assert!(
        (1..=(LIMIT_BYTES + (1 << 20)) / BYTES as usize + 1).contains(&kept.len()),
        "{}",
        kept.len()
    );
    for result in discarded {
        fails(result, Code::ResourceExhausted, "max_unread_bytes");
    }
}

#[tokio::test]
async fn a_client_waits_for_a_restart_without_a_grace_period() {
    let (_folder, path) = socket();
    let start = || {
        server(&Handler::default())
            .grace(Duration::ZERO)
            .local(&path)
            .spawn()
    };
    let first = start().await.unwrap();
    let client = StoreClient::connect(first.ticket()).await.unwrap();
    first.shutdown().await;
    sleep(SECOND / 10).await;
    let restart = async {
        sleep(SECOND / 4).await;
        start().await.unwrap()
    };
    let (response, _second) = tokio::join!(client.fill(1, Duration::ZERO), restart);
    assert_eq!(response.unwrap().len(), 1);
}
