//! Thousands of cancelled and late calls on one connection end no other call.
//!
//! Each test cancels 2,000 calls. With `BLIXARD_CANCELLED_SECONDS=60` it cancels 1,000 calls a second for a minute instead:
//!
//! ```sh
//! BLIXARD_CANCELLED_SECONDS=60 cargo test-framework --test framework cancellations
//! ```

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use blixard_harness::net::soon;
use blixard_rpc::{
    CallOptions, Channel, Code, Result, Router, Status, Streaming, iroh_service,
    transport::grpc::{GrpcConnection, GrpcConnector, GrpcHandle, GrpcServer},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout},
};

/// Number of calls in each test, unless `BLIXARD_CANCELLED_SECONDS` is set. In earlier versions the 1,024th cancellation ended the
/// connection.
const CALLS: usize = 2_000;

/// Number of calls that start together. With `BLIXARD_CANCELLED_SECONDS` this happens every tenth of a second.
const TOGETHER: usize = 100;

/// Latency of the link in each direction, so that frames of the server can cross a reset of the client.
const LATENCY: Duration = Duration::from_millis(10);

#[iroh_service(package = "cancelled.v1")]
trait Feed {
    /// Sends an endless stream of numbers.
    async fn watch(&self) -> Result<Streaming<u64>>;
    /// Answers after `ms` milliseconds.
    async fn slow(&self, ms: u64) -> Result<u64>;
    /// Answers when the test is over.
    async fn beside(&self) -> Result<u64>;
    /// Refuses an upload without reading it.
    async fn refuse(&self, numbers: Streaming<u64>) -> Result<u64>;
}

#[derive(Clone, Debug)]
struct Handlers {
    is_over: watch::Receiver<bool>,
}

impl Feed for Handlers {
    async fn watch(&self) -> Result<Streaming<u64>> {
        let (send, stream) = Streaming::strict_channel(1);
        tokio::spawn(async move {
            for number in 0.. {
                if send.send(number).await.is_err() {
                    return;
                }
                sleep(Duration::from_millis(5)).await;
            }
        });
        Ok(stream)
    }

    async fn slow(&self, ms: u64) -> Result<u64> {
        sleep(Duration::from_millis(ms)).await;
        Ok(ms)
    }

    async fn beside(&self) -> Result<u64> {
        let mut is_over = self.is_over.clone();
        is_over.wait_for(|over| *over).await.unwrap();
        Ok(7)
    }

    async fn refuse(&self, _numbers: Streaming<u64>) -> Result<u64> {
        Err(Status::failed_precondition("no numbers today"))
    }
}

/// A server behind a link with latency, and a connection to this server.
struct TestBed {
    client: FeedClient<Channel>,
    connection: GrpcConnection,
    over: watch::Sender<bool>,
    _server: GrpcHandle,
}

impl TestBed {
    async fn new() -> Self {
        let (over, is_over) = watch::channel(false);
        let router = Router::new().add(FeedServer::new(Handlers { is_over }));
        let server = GrpcServer::new(router).bind("127.0.0.1:0").await.unwrap();
        let address = link(server.local_addr().unwrap()).await;
        let connection = GrpcConnector::new().dial(&address.into()).await.unwrap();
        Self {
            client: FeedClient::new(Channel::new(connection.clone())),
            connection,
            over,
            _server: server,
        }
    }

    /// Makes calls that end early while another call is in flight on the same connection, and checks that the other call is answered.
    async fn check<Ends>(self, call: impl Fn(FeedClient<Channel>) -> Ends)
    where
        Ends: Future<Output = ()> + Send + 'static,
    {
        let client = self.client.clone();
        let beside = tokio::spawn(async move { client.beside().await });
        let ended = Arc::new(AtomicUsize::new(0));
        let began = Instant::now();
        let seconds = std::env::var("BLIXARD_CANCELLED_SECONDS").ok();
        let seconds = seconds.map(|seconds| seconds.parse().unwrap());
        let calls = seconds.map_or(CALLS, |seconds: usize| 1_000 * seconds);
        let mut ticks = interval(Duration::from_secs(1) * TOGETHER as u32 / 1_000);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let mut running = Vec::new();
        for _ in 0..calls / TOGETHER {
            if seconds.is_some() {
                ticks.tick().await;
            }
            for _ in 0..TOGETHER {
                let (call, ended) = (call(self.client.clone()), Arc::clone(&ended));
                running.push(tokio::spawn(async move {
                    call.await;
                    ended.fetch_add(1, SeqCst);
                }));
            }
            // Limits the number of concurrent calls when no timer sets the pace.
            if running.len() > 5 * TOGETHER {
                for call in running.drain(..TOGETHER) {
                    soon(call).await.unwrap();
                }
            }
            assert!(!beside.is_finished(), "after {ended:?} calls");
        }
        for call in running {
            soon(call).await.unwrap();
        }
        println!("{calls} calls ended early within {:?}", began.elapsed());
        assert_eq!(soon(self.client.slow(0)).await.unwrap(), 0);
        self.over.send_replace(true);
        assert_eq!(soon(beside).await.unwrap().unwrap(), 7);
        let retired = timeout(Duration::ZERO, self.connection.retired()).await;
        assert!(retired.is_err(), "{retired:?}");
    }
}

/// Returns the address of a proxy to `server` that delays all bytes by [`LATENCY`].
async fn link(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(server).await.unwrap();
            client.set_nodelay(true).unwrap();
            server.set_nodelay(true).unwrap();
            let ((from_client, to_client), (from_server, to_server)) =
                (client.into_split(), server.into_split());
            tokio::spawn(delay(from_client, to_server));
            tokio::spawn(delay(from_server, to_client));
        }
    });
    address
}

async fn delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (send, mut delayed) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    tokio::spawn(async move {
        while let Some((at, bytes)) = delayed.recv().await {
            sleep_until(at).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    let mut bytes = vec![0; 64 * 1024];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        let _ = send.send((Instant::now() + LATENCY, bytes[..count].to_vec()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_are_dropped_end_no_other_call() {
    let bed = TestBed::new().await;
    bed.check(|client| async move {
        let mut numbers = client.watch().await.unwrap();
        numbers.next().await.unwrap().unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_come_after_the_deadline_end_no_other_call() {
    let bed = TestBed::new().await;
    bed.check(|client| async move {
        // The server answers before its own deadline, but the response arrives after the deadline of the client.
        let client = client.with(CallOptions::new().deadline(LATENCY + LATENCY / 2));
        let status = client.slow(0).await.unwrap_err();
        assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_are_dropped_at_once_end_no_other_call() {
    let bed = TestBed::new().await;
    bed.check(|client| async move {
        let call = client.slow(1_000);
        assert!(timeout(Duration::from_millis(1), call).await.is_err());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_that_are_refused_end_no_other_call() {
    let bed = TestBed::new().await;
    bed.check(|client| async move {
        let (send, numbers) = Streaming::strict_channel(1);
        // The upload continues until the client learns that the server has refused it.
        let upload = tokio::spawn(async move {
            let mut number = 0;
            while send.send(number).await.is_ok() {
                number += 1;
                sleep(Duration::from_millis(2)).await;
            }
        });
        let status = client.refuse(numbers).await.unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
        upload.await.unwrap();
    })
    .await;
}
