//! Effects of a server that is frozen, full, shutting down, or busy with other clients. `process.rs` tests killed
//! processes.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use blixard_harness::{
    net::{dial, endpoint, serve, soon},
    talk::{Talk, TalkClient},
};
use blixard_rpc::{
    Code, Result, Router, iroh_service,
    link::CloseCode,
    transport::iroh::{
        AcceptConfig, IrohConnection, IrohConnector, IrohPeer, IrohServer, SecretKey, ServerHandle,
    },
};
use bytes::Bytes;
use tokio::{
    sync::Notify,
    task::{JoinHandle, JoinSet},
    time::Instant,
};

#[iroh_service(package = "faults.v1")]
trait Echo {
    async fn echo(&self, data: Bytes) -> Result<Bytes>;
    /// Answers after `millis` milliseconds.
    async fn slow(&self, millis: u64) -> Result<u64>;
    /// Answers when the test opens the gate.
    async fn hold(&self) -> Result<()>;
}

#[derive(Default)]
struct Same(Arc<Gate>);

#[derive(Default)]
struct Gate {
    reached: Notify,
    opened: Notify,
}

impl Echo for Same {
    async fn echo(&self, data: Bytes) -> Result<Bytes> {
        Ok(data)
    }
    async fn slow(&self, millis: u64) -> Result<u64> {
        tokio::time::sleep(Duration::from_millis(millis)).await;
        Ok(millis)
    }
    async fn hold(&self) -> Result<()> {
        self.0.reached.notify_one();
        self.0.opened.notified().await;
        Ok(())
    }
}

fn router() -> Router {
    Router::new().add(EchoServer::new(Same::default()))
}

/// A call whose handler runs until the test finishes it.
struct InFlight {
    gate: Arc<Gate>,
    call: JoinHandle<Result<()>>,
}

impl InFlight {
    /// Starts a server and a call. Returns when the handler runs.
    async fn start() -> (ServerHandle, IrohConnection, Self) {
        let gate = Arc::<Gate>::default();
        let server = serve(Router::new().add(EchoServer::new(Same(Arc::clone(&gate))))).await;
        let connection = dial(&server).await;
        check_echo(&connection).await;
        let client = EchoClient::new(connection.clone());
        let call = tokio::spawn(async move { client.hold().await });
        soon(gate.reached.notified()).await;
        (server, connection, Self { gate, call })
    }

    /// Lets the handler answer, and checks that the answer arrives.
    async fn finish(self) {
        self.gate.opened.notify_one();
        soon(self.call).await.unwrap().unwrap();
    }
}

fn server_with(config: AcceptConfig) -> IrohServer {
    IrohServer::with_config(router().allow_everyone(), config)
}

/// Checks that a call fails because the server refuses the connection.
async fn check_refused(connection: &IrohConnection, why: &str) {
    let client = EchoClient::new(connection.clone());
    let status = soon(client.echo(Bytes::new())).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(status.message().contains(why), "{status}");
    assert!(
        !status.was_accepted(),
        "the call may be sent to another server"
    );
    let code = CloseCode::TooManyConnections as u32;
    let closed = soon(connection.closed()).await;
    let expected = format!("closed with code {code}");
    assert!(closed.message().contains(&expected), "{closed}");
}

async fn check_echo(connection: &IrohConnection) {
    let client = EchoClient::new(connection.clone());
    assert_eq!(
        soon(client.echo(Bytes::from_static(b"hi"))).await.unwrap(),
        "hi"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_past_the_limit_are_refused_and_say_so() {
    let config = AcceptConfig {
        max_connections: 2,
        ..AcceptConfig::default()
    };
    let server = server_with(config).spawn(endpoint().await);
    let (first, second) = (dial(&server).await, dial(&server).await);
    check_echo(&first).await;
    check_echo(&second).await;
    check_refused(
        &dial(&server).await,
        "the server has as many connections as it takes",
    )
    .await;
    check_echo(&first).await;
    second.close();
    // The slot becomes free when the server learns that the connection was closed.
    for _ in 0..500 {
        if server.server().connections() < 2 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    check_echo(&dial(&server).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_of_one_peer_past_its_limit_are_refused_and_say_so() {
    let config = AcceptConfig {
        max_connections_per_peer: 1,
        ..AcceptConfig::default()
    };
    let server = server_with(config).spawn(endpoint().await);
    let greedy = IrohConnector::new(endpoint().await);
    let address = server.endpoint().addr();
    let first = greedy.dial(address.clone()).await.unwrap();
    check_echo(&first).await;
    let second = greedy.dial(address).await.unwrap();
    check_refused(
        &second,
        "the peer has as many connections as one peer may have",
    )
    .await;
    check_echo(&first).await;
    check_echo(&dial(&server).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_completes_calls_in_flight_and_refuses_new_ones() {
    let (server, connection, in_flight) = InFlight::start().await;
    let client = EchoClient::new(connection.clone());
    let shutdown = tokio::spawn(server.shutdown(Duration::from_secs(20)));
    soon(connection.retired()).await;
    let status = soon(client.echo(Bytes::new())).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(status.message().contains("shutting down"), "{status}");
    assert!(!status.was_accepted());
    in_flight.finish().await;
    soon(shutdown).await.unwrap();
    let status = soon(client.echo(Bytes::new())).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(!status.was_accepted());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_of_one_peer_are_limited_over_all_its_connections() {
    let config = AcceptConfig {
        max_calls_per_peer: 8,
        ..AcceptConfig::default()
    };
    let server = server_with(config).spawn(endpoint().await);
    let greedy = IrohConnector::new(endpoint().await);
    let mut slow = JoinSet::new();
    for _ in 0..4 {
        let client = EchoClient::new(greedy.dial(server.endpoint().addr()).await.unwrap());
        for _ in 0..8 {
            let client = client.clone();
            slow.spawn(async move { client.slow(1000).await });
        }
    }
    let mut refused = 0;
    while let Some(answer) = slow.join_next().await {
        if let Err(status) = answer.unwrap() {
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            assert!(
                status.message().contains("8 calls of this peer"),
                "{status}"
            );
            assert!(!status.was_accepted());
            refused += 1;
        }
    }
    assert_eq!(refused, 32 - 8);
    check_echo(&greedy.dial(server.endpoint().addr()).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_shuts_down_refuses_new_connections_at_once() {
    let (server, connection, in_flight) = InFlight::start().await;
    let address = server.endpoint().addr();
    let shutdown = tokio::spawn(server.shutdown(Duration::MAX));
    soon(connection.retired()).await;
    let begin = Instant::now();
    let status = IrohConnector::new(endpoint().await)
        .dial(address)
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(
        begin.elapsed() < Duration::from_millis(1500),
        "{:?}",
        begin.elapsed()
    );
    in_flight.finish().await;
    soon(shutdown).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_is_drained_is_retired_before_it_is_closed() {
    let (server, connection, in_flight) = InFlight::start().await;
    let shutdown = tokio::spawn(server.shutdown(Duration::from_secs(20)));
    let status = soon(connection.retired()).await;
    assert!(status.message().contains("shutting down"), "{status}");
    assert!(connection.close_status().is_none(), "a call is in flight");
    in_flight.finish().await;
    soon(shutdown).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_at_the_ends_of_their_types_work() {
    let config = AcceptConfig {
        max_connections: usize::MAX,
        max_handshakes: 0,
        ..AcceptConfig::default()
    };
    let server = server_with(config).spawn(endpoint().await);
    check_echo(&dial(&server).await).await;
    soon(server.shutdown(Duration::MAX)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shutdown_aborts_calls_that_exceed_the_grace_period() {
    let (server, _connection, in_flight) = InFlight::start().await;
    soon(server.shutdown(Duration::from_millis(300))).await;
    let status = soon(in_flight.call).await.unwrap().unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(
        status.message().contains("the server shuts down"),
        "{status}"
    );
    assert!(status.was_accepted(), "its handler was running");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flooding_client_does_not_starve_other_clients() {
    let server = serve(router()).await;
    let honest = EchoClient::new(dial(&server).await);
    let greedy = EchoClient::new(dial(&server).await);
    let over = Arc::new(AtomicBool::new(false));
    let flooded = Arc::new(Notify::new());
    let mut flood = JoinSet::new();
    for n in 0..200_usize {
        let (greedy, over) = (greedy.clone(), Arc::clone(&over));
        let flooded = Arc::clone(&flooded);
        flood.spawn(async move {
            let mut calls = 0;
            while !over.load(Ordering::Relaxed) {
                let bytes = if n % 20 == 0 { 1 << 20 } else { 100 };
                greedy.echo(Bytes::from(vec![0; bytes])).await.unwrap();
                calls += 1;
                if calls == 2 {
                    flooded.notify_one();
                }
            }
            calls
        });
    }
    soon(flooded.notified()).await;
    let mut slowest = Duration::ZERO;
    for _ in 0..20 {
        let before = Instant::now();
        soon(honest.echo(Bytes::from_static(b"hi"))).await.unwrap();
        slowest = slowest.max(before.elapsed());
    }
    over.store(true, Ordering::Relaxed);
    let calls: usize = soon(flood.join_all()).await.into_iter().sum();
    println!(
        "{calls} calls of the flooding client; the slowest call of the other client took {slowest:?}"
    );
    assert!(calls > 200, "there was no flood");
    assert!(slowest < Duration::from_secs(5), "{slowest:?}");
}

/// Another process that serves calls. Dropping the value kills the process.
#[cfg(unix)]
struct ServerProcess(Child);

#[cfg(unix)]
impl ServerProcess {
    fn server() -> (Self, IrohPeer) {
        let key = SecretKey::generate().to_bytes();
        let key = hex::encode(key);
        let child = Command::new(env!("CARGO_BIN_EXE_peer"))
            .args(["serve", "0", &key])
            .stdout(Stdio::piped())
            .spawn();
        let mut other = Self(child.unwrap());
        let mut ticket = String::new();
        let mut output = BufReader::new(other.0.stdout.take().unwrap());
        output.read_line(&mut ticket).unwrap();
        (other, ticket.parse().unwrap())
    }

    fn freeze(&self) {
        use rustix::process::{Pid, Signal, kill_process};

        kill_process(Pid::from_child(&self.0), Signal::STOP).unwrap();
    }
}

#[cfg(unix)]
impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_server_is_noticed_after_the_configured_time() {
    use blixard_rpc::{Connect, transport::iroh::LivenessConfig};

    let (other, peer) = ServerProcess::server();
    let connector = IrohConnector::new(endpoint().await).liveness(LivenessConfig {
        timeout: Duration::from_secs(3),
        ..LivenessConfig::default()
    });
    let client = TalkClient::new(soon(connector.connect(&peer)).await.unwrap());
    client.echo(Bytes::new()).await.unwrap();
    other.freeze();
    let before = Instant::now();
    let status = soon(client.echo(Bytes::new())).await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(
        before.elapsed() < Duration::from_secs(6),
        "{:?}",
        before.elapsed()
    );
    assert!(
        [
            "has not answered a ping",
            "no data has arrived",
            "the connection was lost"
        ]
        .iter()
        .any(|why| status.message().contains(why)),
        "{status}"
    );
}
