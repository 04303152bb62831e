//! One channel over iroh and gRPC: calls while one side is killed, shut down, cut off or slow, and after it recovers.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    process::{Child, ChildStdout, Command, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use blixard_harness::net::when_free;
use blixard_harness::{
    ledger::{self, Book, Ledger, LedgerClient},
    net::{endpoint, endpoint_v6, soon},
    tcp::TcpRelay,
    udp::UdpRelay,
};
use blixard_rpc::{
    Backoff, Channel, Code, Context, Layer, Memory, Pool, PoolConfig, PooledChannel, Status,
    runner::{
        Carry, DualChannel, DualConfig, Gate, Migration, MigrationStrategy, Prefer,
        SideState as Standing, Transport,
    },
    serve,
    testing::Faults,
    transport::{
        grpc::{GrpcConfig, GrpcConnector, GrpcHandle, GrpcServer},
        iroh::{
            AcceptConfig, IrohConnector, IrohPeer, IrohServer, Limits, SecretKey, ServerHandle,
        },
    },
};
use blixard_services::health::{
    Health, HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
    HealthServer, ServingStatus,
};
use tokio::{task::JoinSet, time::Instant};

type Dual = DualChannel<PooledChannel<IrohConnector>, PooledChannel<GrpcConnector>>;

/// Maximum time in which calls move to the other side after their own side falls silent.
const FAILOVER_LIMIT: Duration = Duration::from_secs(1);

/// Number of times that a side falls silent in a test. The tests check the median time, because the machine may be busy
/// during one round.
const ROUNDS: usize = 3;

#[track_caller]
fn check_failover(mut longest: Vec<Duration>) {
    longest.sort();
    println!("longest failover of each round: {longest:?}");
    assert_eq!(longest.len(), ROUNDS);
    assert!(longest[ROUNDS / 2] < FAILOVER_LIMIT, "{longest:?}");
}

/// Short waits, so that pools find a restarted server quickly. These tests do not measure the backoff of pools.
const POOL: PoolConfig = PoolConfig {
    connect_timeout: Duration::from_secs(1),
    backoff: Backoff {
        first: Duration::from_millis(50),
        longest: Duration::from_millis(200),
    },
    stable_after: Duration::from_secs(1),
    idle_timeout: Duration::from_secs(300),
    // Calls that find no place must wait, instead of opening a further connection.
    max_connections: 1,
};

async fn dual(prefer: Prefer, iroh: IrohPeer, grpc: SocketAddr) -> Dual {
    dual_with(DualConfig::default(), prefer, iroh, grpc).await
}

async fn dual_with(config: DualConfig, prefer: Prefer, iroh: IrohPeer, grpc: SocketAddr) -> Dual {
    let strategy = MigrationStrategy::new(Carry::Both(prefer));
    // By default, calls that cannot move would wait for the end of an outage.
    let connector = IrohConnector::new(endpoint().await).liveness(
        blixard_rpc::transport::iroh::LivenessConfig {
            timeout: Duration::from_secs(3),
            ..Default::default()
        },
    );
    DualChannel::with_config(
        Pool::with_config(connector, POOL).channel(iroh),
        Pool::with_config(GrpcConnector::new(), POOL).channel(grpc.into()),
        config,
        Migration::new(strategy),
    )
}

/// Another process that serves the ledger over iroh. Dropping the value kills the process.
struct ServerProcess {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl ServerProcess {
    fn serve(port: u16, key: &SecretKey) -> (Self, IrohPeer) {
        let key = hex::encode(key.to_bytes());
        let mut child = Command::new(env!("CARGO_BIN_EXE_peer"))
            .args(["serve", &port.to_string(), &key, &CALLERS.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let mut other = Self { child, output };
        let ticket = other.line();
        (other, ticket.parse().unwrap())
    }

    /// Makes all handlers hang, and waits until each caller has a call in a handler.
    fn hold_all(&mut self) {
        writeln!(self.child.stdin.as_ref().unwrap()).unwrap();
        tokio::task::block_in_place(|| assert_eq!(self.line(), CALLERS.to_string()));
    }

    fn kill(mut self) {
        // On Unix this is SIGKILL: the process runs no more code and closes nothing.
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn serve_grpc(book: &Arc<Book>, address: SocketAddr) -> GrpcHandle {
    when_free(|| async { GrpcServer::new(book.router()).bind(address).await.ok() }).await
}

fn any_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Callers that call without a pause. Half of them make idempotent calls and half do not, and each uses one shape of
/// call.
struct Load {
    over: Arc<AtomicBool>,
    callers: JoinSet<()>,
    seen: Arc<Seen>,
}

/// Results of the calls.
#[derive(Default)]
struct Seen {
    next: AtomicU64,
    /// Numbers of the successful calls that are not idempotent.
    succeeded: Mutex<Vec<u64>>,
    succeeded_idempotent: Mutex<Vec<u64>>,
    /// Longest time that an idempotent call waited for its answer since a side fell silent.
    waited: Mutex<Waited>,
    /// Failed calls that are not idempotent.
    failed: Mutex<Vec<(u64, Status)>>,
    /// Idempotent calls whose response stream failed after it had begun. Such calls stay on their side.
    broken: Mutex<Vec<(u64, Status)>>,
    in_flight: Mutex<BTreeSet<u64>>,
}

/// The longest wait, counted from `since`.
#[derive(Default)]
struct Waited {
    since: Option<Instant>,
    longest: Duration,
}

/// Returns whether the call with this number is idempotent. [`ledger::call`] derives the shape of a call from its
/// number.
const fn is_idempotent(id: u64) -> bool {
    id & 4 != 0
}

const CALLERS: u64 = 64;

impl Load {
    fn new(channel: &Dual) -> Self {
        let (over, seen) = (Arc::new(AtomicBool::new(false)), Arc::new(Seen::default()));
        let mut callers = JoinSet::new();
        for caller in 0..CALLERS {
            let (over, seen) = (Arc::clone(&over), Arc::clone(&seen));
            let client = LedgerClient::new(channel.clone());
            callers.spawn(async move {
                while !over.load(Ordering::Relaxed) {
                    seen.call(&client, caller % 8).await;
                }
            });
        }
        Self {
            over,
            callers,
            seen,
        }
    }

    /// Waits until this side has carried `calls` more calls.
    async fn until(&self, channel: &Dual, side: Transport, calls: u64) {
        let enough = channel.stats().side(side).calls + calls;
        let reached = async {
            while channel.stats().side(side).calls < enough {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(30), reached)
            .await
            .is_err()
        {
            panic!("no calls over {side}: {:?}", channel.stats());
        }
    }

    async fn until_back(&self, channel: &Dual, side: Transport) {
        let back = async {
            while channel.stats().route != Some(side) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(30), back)
            .await
            .is_err()
        {
            panic!("{side} is not back: {:?}", channel.stats());
        }
    }

    async fn until_none_waits(&self, channel: &Dual, side: Transport) {
        soon(async {
            while channel.stats().side(side).waiting > 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
    }

    /// Waits until the callers know the results of these calls.
    async fn until_all_know(&self, calls: &BTreeSet<u64>) {
        soon(async {
            while !self.seen.in_flight.lock().unwrap().is_disjoint(calls) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
    }

    async fn end(mut self) -> Arc<Seen> {
        self.over.store(true, Ordering::Relaxed);
        while let Some(caller) = soon(self.callers.join_next()).await {
            caller.unwrap();
        }
        self.seen
    }
}

impl Seen {
    async fn call(&self, client: &LedgerClient<Dual>, kind: u64) {
        let id = self.next.fetch_add(1, Ordering::Relaxed) * 8 + kind;
        self.in_flight.lock().unwrap().insert(id);
        if is_idempotent(id) {
            let begin = Instant::now();
            let responses = match ledger::ask(client, id).await {
                Ok(responses) => responses,
                Err(status) => panic!("{id} is idempotent, and failed: {status:?}"),
            };
            {
                let mut waited = self.waited.lock().unwrap();
                let since = waited.since.map_or(begin, |since| since.max(begin));
                waited.longest = waited.longest.max(since.elapsed());
            }
            match responses.await {
                Ok(()) => self.succeeded_idempotent.lock().unwrap().push(id),
                Err(status) => self.broken.lock().unwrap().push((id, status)),
            }
        } else {
            match ledger::call(client, id).await {
                Ok(()) => self.succeeded.lock().unwrap().push(id),
                Err(status) => self.failed.lock().unwrap().push((id, status)),
            }
        }
        self.in_flight.lock().unwrap().remove(&id);
    }

    /// Starts the measurement when a side falls silent.
    fn count_from_now(&self) {
        *self.waited.lock().unwrap() = Waited {
            since: Some(Instant::now()),
            longest: Duration::ZERO,
        };
    }

    /// Returns the longest wait of an idempotent call since then.
    fn longest(&self) -> Duration {
        self.waited.lock().unwrap().longest
    }

    fn failures(&self) -> usize {
        self.failed.lock().unwrap().len() + self.broken.lock().unwrap().len()
    }

    /// Checks that calls failed only if a side had accepted and then lost them: at most one call of each caller each
    /// time that a side fell silent. Idempotent calls fail only if their response had begun.
    fn check_failures(&self, times: usize) {
        for (calls, callers) in [(&self.failed, CALLERS / 2), (&self.broken, CALLERS / 4)] {
            let failed = calls.lock().unwrap();
            for (id, status) in &*failed {
                assert_eq!(status.code(), Code::Unavailable, "{id}: {status:?}");
                assert!(
                    !status.message().contains("both transports"),
                    "{id} was sent twice: {status:?}"
                );
            }
            assert!(failed.len() <= times * callers as usize, "{failed:?}");
        }
    }

    /// Checks the calls that were in the handlers of a side when it died: idempotent calls continue over gRPC, and each
    /// other call fails exactly once.
    fn check_in_handlers(&self, calls: &BTreeSet<u64>, book: &Book) {
        let succeeded: BTreeSet<u64> = self
            .succeeded_idempotent
            .lock()
            .unwrap()
            .iter()
            .copied()
            .collect();
        let failed: Vec<u64> = {
            let failed = self.failed.lock().unwrap();
            failed.iter().map(|(id, _)| *id).collect()
        };
        for kind in 0..8 {
            let of_kind = calls.iter().filter(|id| **id % 8 == kind);
            assert_eq!(of_kind.count() as u64, CALLERS / 8, "calls of kind {kind}");
        }
        for id in calls {
            let came = book.came(*id);
            let failures = failed.iter().filter(|failed| *failed == id).count();
            if is_idempotent(*id) {
                assert_eq!(came, [Transport::Grpc], "{id} continues over gRPC");
                assert!(succeeded.contains(id), "{id} is answered");
            } else {
                assert_eq!(came, [], "{id} must not run twice");
                assert_eq!(failures, 1, "{id} fails once");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_iroh_side_is_killed_under_load_and_comes_back() {
    let (key, book) = (SecretKey::generate(), Arc::new(Book::default()));
    let (mut other, peer) = ServerProcess::serve(0, &key);
    let port = peer.address().ip_addrs().next().unwrap().port();
    let grpc = serve_grpc(&book, any_port()).await;
    let channel = dual(Prefer::Iroh, peer.clone(), grpc.local_addr().unwrap()).await;
    let load = Load::new(&channel);
    let mut longest = Vec::new();
    for round in 1..=ROUNDS {
        load.until(&channel, Transport::Iroh, 500).await;
        let (over_grpc, failed) = (book.over(Transport::Grpc), load.seen.failures());

        other.hold_all();
        let in_handlers = load.seen.in_flight.lock().unwrap().clone();
        load.seen.count_from_now();
        let killed = Instant::now();
        other.kill();
        load.until(&channel, Transport::Grpc, 1).await;
        println!(
            "the first call moved to gRPC {:?} after the kill",
            killed.elapsed()
        );
        load.until(&channel, Transport::Grpc, 500).await;
        // Calls that must not be sent again wait until iroh notices the loss.
        load.until_none_waits(&channel, Transport::Iroh).await;
        println!(
            "the last lost call failed {:?} after the kill",
            killed.elapsed()
        );
        load.until_all_know(&in_handlers).await;
        longest.push(load.seen.longest());
        load.seen.check_in_handlers(&in_handlers, &book);
        assert_eq!(
            load.seen.failures() - failed,
            CALLERS as usize / 2,
            "no other calls are lost"
        );
        if round == 1 {
            assert_eq!(over_grpc, 0);
        }

        let (again, same) = ServerProcess::serve(port, &key);
        assert_eq!(same, peer);
        other = again;
        let failed = load.seen.failures();
        load.until_back(&channel, Transport::Iroh).await;
        load.until(&channel, Transport::Iroh, 1000).await;
        assert_eq!(
            load.seen.failures(),
            failed,
            "no call is lost on the way back"
        );
        let stats = channel.stats();
        assert_eq!(
            stats.switches,
            2 * round as u64,
            "there and back: {stats:?}"
        );
    }
    load.end().await.check_failures(ROUNDS);
    check_failover(longest);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_survive_a_firewall_that_drops_udp() {
    let book = Arc::new(Book::default());
    // Most calls wait for a free slot all the time. The channel must notice the dead side anyway.
    let config = AcceptConfig {
        connection: Limits {
            max_calls: 16,
            ..Limits::default()
        },
        ..AcceptConfig::default()
    };
    let (iroh, relay) = behind_relay(&book, config).await;
    let grpc = serve_grpc(&book, any_port()).await;
    let channel = dual(
        Prefer::Iroh,
        peer_through(&iroh, &relay),
        grpc.local_addr().unwrap(),
    )
    .await;
    let load = Load::new(&channel);
    let mut longest = Vec::new();
    for round in 1..=ROUNDS {
        load.until(&channel, Transport::Iroh, 500).await;
        assert!(relay.passed() > 0, "packets do not pass the relay");
        let over_grpc = book.over(Transport::Grpc);

        load.seen.count_from_now();
        relay.cut(true);
        let cut = Instant::now();
        load.until(&channel, Transport::Grpc, 1).await;
        println!(
            "the first call moved to gRPC {:?} after the cut",
            cut.elapsed()
        );
        load.until(&channel, Transport::Grpc, 500).await;
        load.until_none_waits(&channel, Transport::Iroh).await;
        longest.push(load.seen.longest());
        let Standing::Away(reason) = channel.stats().iroh.standing else {
            panic!(
                "iroh is cut off, and not marked as away: {:?}",
                channel.stats()
            );
        };
        println!("iroh is away: {reason}");
        if round == 1 {
            assert_eq!(over_grpc, 0);
        }

        relay.cut(false);
        load.until_back(&channel, Transport::Iroh).await;
        load.until(&channel, Transport::Iroh, 1000).await;
        let stats = channel.stats();
        assert_eq!(
            stats.switches,
            2 * round as u64,
            "there and back: {stats:?}"
        );
    }
    let seen = load.end().await;
    seen.check_failures(ROUNDS);

    // Both sides share one ledger here: calls that are not idempotent ran at most once.
    for id in &*seen.succeeded.lock().unwrap() {
        assert_eq!(book.came(*id).len(), 1, "{id}");
    }
    for (id, status) in &*seen.failed.lock().unwrap() {
        assert!(book.came(*id).len() <= 1, "{id}: {status:?}");
    }
    for id in &*seen.succeeded_idempotent.lock().unwrap() {
        assert!((1..=2).contains(&book.came(*id).len()), "{id}");
    }
    check_failover(longest);
}

/// Calls that are not idempotent may change sides as well, as long as no part of them was sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_calls_move_to_the_other_side_when_theirs_falls_silent() {
    for side in Transport::ALL {
        let mut longest = Vec::new();
        for _ in 0..5 * ROUNDS {
            longest.extend(silence_with_all_slots_taken(side).await);
            if longest.len() == ROUNDS {
                break;
            }
        }
        check_failover(longest);
    }
}

/// Returns how long the last waiting call took to complete on the other side. Returns `None` if the machine is so busy
/// that the channel gives up the side before the test silences it.
async fn silence_with_all_slots_taken(side: Transport) -> Option<Duration> {
    /// Number of call slots: one for each kind of call.
    const SLOTS: u32 = 8;
    const WAITING: u64 = 32;
    let books = [Arc::new(Book::default()), Arc::new(Book::default())];
    let book = |side: Transport| &books[usize::from(side == Transport::Grpc)];
    let config = AcceptConfig {
        connection: Limits {
            max_calls: SLOTS,
            ..Limits::default()
        },
        ..AcceptConfig::default()
    };
    let (iroh, udp) = behind_relay(book(Transport::Iroh), config).await;
    let config = GrpcConfig {
        // The server reserves one slot for critical calls.
        max_calls_per_connection: SLOTS + 1,
        ..GrpcConfig::default()
    };
    let grpc = GrpcServer::with_config(book(Transport::Grpc).router(), config);
    let grpc = grpc.bind(any_port()).await.unwrap();
    let tcp = TcpRelay::before(grpc.local_addr().unwrap()).await.unwrap();
    let prefer = match side {
        Transport::Iroh => Prefer::Iroh,
        Transport::Grpc => Prefer::Grpc,
    };
    let channel = dual(prefer, peer_through(&iroh, &udp), tcp.address()).await;
    let client = LedgerClient::new(channel.clone());
    soon(ledger::call(&client, 0)).await.unwrap();

    // Half of the calls in handlers are idempotent. They free their slots when the channel gives up the side.
    let mut sent = JoinSet::new();
    let in_handlers = async {
        let send = async {
            for id in 8..8 + u64::from(SLOTS) {
                let client = client.clone();
                sent.spawn(async move {
                    if is_idempotent(id) {
                        let answer = async { ledger::ask(&client, id).await?.await };
                        (id, answer.await)
                    } else {
                        (id, ledger::call(&client, id).await)
                    }
                });
            }
        };
        tokio::join!(book(side).hold(SLOTS as usize), send);
    };
    let has_switched = async {
        while channel.stats().switches == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    soon(async {
        tokio::select! {
            () = in_handlers => Some(()),
            () = has_switched => None,
        }
    })
    .await?;
    let mut waiting = JoinSet::new();
    let all = 100..100 + WAITING;
    for id in all.clone() {
        let client = client.clone();
        waiting.spawn(async move { (id, ledger::call(&client, id).await) });
    }
    soon(async {
        while channel.stats().side(side).waiting < u64::from(SLOTS) + WAITING {
            if channel.stats().switches > 0 {
                return None;
            }
            tokio::task::yield_now().await;
        }
        Some(())
    })
    .await?;

    match side {
        Transport::Iroh => udp.cut(true),
        Transport::Grpc => tcp.cut(true),
    }
    let gone_on = async {
        while let Some(answer) = waiting.join_next().await {
            let (id, answer) = answer.unwrap();
            assert!(answer.is_ok(), "{id} was not sent to {side}: {answer:?}");
        }
    };
    let took = soon(time_of(gone_on)).await;
    for id in all {
        assert_eq!(book(side).came(id), [], "{id} was never sent to {side}");
        assert_eq!(book(side.other()).came(id), [side.other()], "{id}");
    }

    // When TCP falls silent, a loss may remain unnoticed for a long time. Dropping the relay closes the connection.
    let _still_needed = (side == Transport::Iroh).then_some(tcp);
    let mut lost = 0;
    while let Some(sent) = soon(sent.join_next()).await {
        let (id, answer) = sent.unwrap();
        assert_eq!(book(side).came(id), [side], "{id}");
        if is_idempotent(id) {
            assert!(
                answer.is_ok(),
                "{id} continues on the other side: {answer:?}"
            );
            assert_eq!(book(side.other()).came(id), [side.other()], "{id}");
        } else {
            let status = answer.unwrap_err();
            assert_eq!(status.code(), Code::Unavailable, "{id}: {status:?}");
            assert!(status.was_accepted(), "{id}: {status:?}");
            assert_eq!(book(side.other()).came(id), [], "{id} must not run twice");
            lost += 1;
        }
    }
    assert_eq!(lost, SLOTS / 2);
    Some(took)
}

/// Returns how long `what` takes, without the time in which this process was suspended.
async fn time_of(what: impl Future<Output = ()>) -> Duration {
    const STEP: Duration = Duration::from_millis(10);
    let mut what = std::pin::pin!(what);
    let (mut took, mut last) = (Duration::ZERO, Instant::now());
    loop {
        let ended = tokio::time::timeout(STEP, &mut what).await.is_ok();
        took += last.elapsed().min(5 * STEP);
        last = Instant::now();
        if ended {
            return took;
        }
    }
}

/// A health service that counts the checks.
#[derive(Debug, Default)]
struct HealthChecks(AtomicU64);

impl Health for HealthChecks {
    async fn check(&self, _: HealthCheckRequest) -> blixard_rpc::Result<HealthCheckResponse> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(HealthCheckResponse {
            status: ServingStatus::Serving,
        })
    }

    async fn list(&self, _: HealthListRequest) -> blixard_rpc::Result<HealthListResponse> {
        Err(Status::unimplemented("these tests do not call it"))
    }

    async fn watch(
        &self,
        _: HealthCheckRequest,
    ) -> blixard_rpc::Result<blixard_rpc::Streaming<HealthCheckResponse>> {
        Err(Status::unimplemented("these tests do not call it"))
    }
}

/// The channel must not consider a side away whose calls only wait for each other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_side_without_free_slots_is_not_given_up() {
    const PLACES: u32 = 4;
    /// Long enough for a silent side to be given up.
    const SLOW_MS: u64 = 2000;
    for side in Transport::ALL {
        let (book, health) = (Arc::new(Book::default()), Arc::new(HealthChecks::default()));
        let router = || {
            book.router()
                .add(HealthServer::from_arc(Arc::clone(&health)))
        };
        let config = AcceptConfig {
            connection: Limits {
                max_calls: PLACES,
                ..Limits::default()
            },
            ..AcceptConfig::default()
        };
        let iroh =
            IrohServer::with_config(router().allow_everyone(), config).spawn(endpoint().await);
        let config = GrpcConfig {
            max_calls_per_connection: PLACES,
            ..GrpcConfig::default()
        };
        let grpc = GrpcServer::with_config(router(), config);
        let grpc = grpc.bind(any_port()).await.unwrap();
        let prefer = match side {
            Transport::Iroh => Prefer::Iroh,
            Transport::Grpc => Prefer::Grpc,
        };
        let channel = dual(prefer, iroh.peer(), grpc.local_addr().unwrap()).await;
        let client = LedgerClient::new(channel.clone());
        soon(ledger::call(&client, 0)).await.unwrap();

        book.pause_ms.store(SLOW_MS, Ordering::Relaxed);
        let calls: JoinSet<_> = (1..=u64::from(PLACES) * 4)
            .map(|id| {
                let client = client.clone();
                async move { client.ask(&Context::background(), id).await }
            })
            .collect();
        soon(async {
            while channel.stats().side(side).waiting < u64::from(PLACES) * 4 {
                tokio::task::yield_now().await;
            }
        })
        .await;
        let asked_before = health.0.load(Ordering::Relaxed);
        for answer in tokio::time::timeout(Duration::from_secs(60), calls.join_all())
            .await
            .unwrap()
        {
            let id = answer.unwrap();
            assert_eq!(book.came(id), [side], "{id}");
        }
        let stats = channel.stats();
        assert_eq!(stats.switches, 0, "{stats:?}");
        // If the channel has stopped asking by now, the state of the side is unknown.
        let standing = &stats.side(side).standing;
        assert!(!matches!(standing, Standing::Away(_)), "{stats:?}");
        let questions = health.0.load(Ordering::Relaxed) - asked_before;
        assert!(questions > 5, "{side} got {questions} health checks");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_existing_firewall_delays_the_first_calls_by_half_a_second() {
    let book = Arc::new(Book::default());
    let (iroh, relay) = behind_relay(&book, AcceptConfig::default()).await;
    relay.cut(true);
    let grpc = serve_grpc(&book, any_port()).await;
    let channel = dual(
        Prefer::Iroh,
        peer_through(&iroh, &relay),
        grpc.local_addr().unwrap(),
    )
    .await;
    let client = LedgerClient::new(channel.clone());
    for id in 0..20 {
        let begin = Instant::now();
        soon(ledger::call(&client, id)).await.unwrap();
        let took = begin.elapsed();
        // The limit includes as much time again for a busy machine.
        assert!(took < 2 * FAILOVER_LIMIT, "call {id} took {took:?}");
    }
    for id in 0..20 {
        assert_eq!(book.came(id), [Transport::Grpc]);
    }
    assert_eq!(channel.stats().iroh.calls, 0, "no call was sent to iroh");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_side_that_shuts_down_loses_no_call() {
    let book = Arc::new(Book::default());
    let key = SecretKey::generate();
    // `serve` waits for a port that the previous server has not released yet.
    let serve_iroh = async |address| {
        let server = serve(book.router()).key(key.clone()).bind(address);
        server.grace(Duration::from_secs(5)).spawn().await.unwrap()
    };
    let mut iroh = serve_iroh(any_port()).await;
    let udp = iroh.endpoint().bound_sockets()[0];
    let mut grpc = serve_grpc(&book, any_port()).await;
    let address = grpc.local_addr().unwrap();
    for side in Transport::ALL {
        let prefer = match side {
            Transport::Iroh => Prefer::Iroh,
            Transport::Grpc => Prefer::Grpc,
        };
        let book_before = book.over(side.other());
        let channel = dual(prefer, iroh.ticket().parse().unwrap(), address).await;
        let load = Load::new(&channel);
        load.until(&channel, side, 500).await;
        assert_eq!(book.over(side.other()), book_before);
        match side {
            Transport::Iroh => {
                soon(iroh.shutdown()).await;
                load.until(&channel, side.other(), 500).await;
                iroh = serve_iroh(udp).await;
            }
            Transport::Grpc => {
                soon(grpc.shutdown(Duration::from_secs(5))).await;
                load.until(&channel, side.other(), 500).await;
                grpc = serve_grpc(&book, address).await;
            }
        }
        load.until_back(&channel, side).await;
        load.until(&channel, side, 500).await;
        let seen = load.end().await;
        for failed in [&seen.failed, &seen.broken] {
            let failed = failed.lock().unwrap();
            assert!(failed.is_empty(), "{side}: {failed:?}");
        }
        assert_eq!(channel.stats().switches, 2, "{:?}", channel.stats());
        println!(
            "{side}: {} calls, none lost",
            seen.next.load(Ordering::Relaxed)
        );
    }
    drop((iroh, grpc));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_adaptive_route_prefers_the_side_with_lower_latency() {
    let book = Arc::new(Book::default());
    let (iroh, relay) = behind_relay(&book, AcceptConfig::default()).await;
    // At first only iroh is available.
    let later = std::net::TcpListener::bind(any_port()).unwrap();
    let address = later.local_addr().unwrap();
    drop(later);
    // Above the noise of a busy machine.
    let config = DualConfig {
        latency_threshold: Duration::from_millis(20),
        ..DualConfig::default()
    };
    let peer = peer_through(&iroh, &relay);
    let channel = dual_with(config, Prefer::Adaptive, peer, address).await;
    // Sequential calls: concurrent calls would wait for each other, and increase the latency.
    let client = LedgerClient::new(channel.clone());
    let call_until = async |reached: &dyn Fn() -> bool| {
        let calls = async {
            for id in 0.. {
                ledger::call(&client, id).await.unwrap();
                if reached() {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let wait = Duration::from_secs(30);
        if tokio::time::timeout(wait, calls).await.is_err() {
            panic!("the expected state was not reached: {:?}", channel.stats());
        }
    };
    let goes = |side| channel.stats().route == Some(side);
    call_until(&|| goes(Transport::Iroh)).await;
    let _grpc = serve_grpc(&book, address).await;
    call_until(&|| channel.stats().grpc.latency.is_some()).await;
    assert_eq!(
        channel.stats().switches,
        0,
        "the channel must not switch only because gRPC is available"
    );

    let delay = Duration::from_millis(40);
    relay.delay(delay);
    call_until(&|| goes(Transport::Grpc)).await;
    let stats = channel.stats();
    let (slow, quick) = (stats.iroh.latency.unwrap(), stats.grpc.latency.unwrap());
    println!("latency before the switch {slow:?}, after the switch {quick:?}");
    assert!(slow > quick + config.latency_threshold);
    assert!(stats.iroh.standing.is_up(), "slow is not away: {stats:?}");
    assert_eq!(stats.switches, 1);
}

/// Serves the ledger over iroh behind a relay. Only the relay reaches the server, because the server has only IPv6 and
/// the clients of these tests have only IPv4.
async fn behind_relay(book: &Arc<Book>, config: AcceptConfig) -> (ServerHandle, UdpRelay) {
    let endpoint = endpoint_v6()
        .await
        .expect("the loopback of IPv6 can be bound");
    let target = endpoint.bound_sockets()[0];
    let server = IrohServer::with_config(book.router().allow_everyone(), config).spawn(endpoint);
    (server, UdpRelay::before(target).await.unwrap())
}

fn peer_through(server: &ServerHandle, relay: &UdpRelay) -> IrohPeer {
    use blixard_rpc::transport::iroh::EndpointAddr;

    EndpointAddr::new(server.endpoint().id())
        .with_ip_addr(relay.address())
        .into()
}

/// Invariants of all calls: a call that is not idempotent never runs twice, and a call that is reported as not accepted
/// did not run.
#[tokio::test(start_paused = true)]
async fn no_call_runs_twice_under_random_faults() {
    let seed = std::env::var("SEED").map_or_else(|_| random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let (book, server) = (Arc::new(Book::default()), Migration::default());
    let side = |transport, seed| {
        let faults = Faults::new(seed)
            .delay(Duration::ZERO..=Duration::from_millis(40))
            .refuse(20)
            .lose(50)
            .cut(50, 0..=4);
        let gated = book.router().layer(Gate::new(transport, server.clone()));
        Channel::new(faults.layer(Memory::new(gated)))
    };
    let channel = DualChannel::new(
        side(Transport::Iroh, seed),
        side(Transport::Grpc, seed.wrapping_add(1)),
    );
    let client = LedgerClient::new(Channel::new(channel.clone()));
    let (calls, mut callers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    for caller in 0..8 {
        let (client, calls, book) = (client.clone(), Arc::clone(&calls), Arc::clone(&book));
        callers.spawn(async move {
            let mut outcomes = [0; 3];
            for _ in 0..1000 {
                let id = calls.fetch_add(1, Ordering::Relaxed);
                let idempotent = caller % 4 == 0;
                let answer = if idempotent {
                    client.ask(&Context::background(), id).await.map(drop)
                } else {
                    ledger::call(&client, id).await
                };
                let came = book.came(id).len();
                let most = if idempotent { 2 } else { 1 };
                match answer {
                    Ok(()) => {
                        assert!((1..=most).contains(&came), "{id} came {came} times");
                        outcomes[0] += 1;
                    }
                    Err(status) => {
                        assert_eq!(status.code(), Code::Unavailable, "{id}: {status:?}");
                        let most = if status.was_accepted() { most } else { 0 };
                        assert!(came <= most, "{id} came {came} times: {status:?}");
                        outcomes[1 + usize::from(status.was_accepted())] += 1;
                    }
                }
            }
            outcomes
        });
    }
    let mut all = [0; 3];
    let mut carries = [Carry::Iroh, Carry::Grpc, Carry::default()]
        .into_iter()
        .cycle();
    while !callers.is_empty() {
        tokio::select! {
            outcomes = callers.join_next() => {
                let outcomes: [u64; 3] = outcomes.unwrap().unwrap();
                all.iter_mut().zip(outcomes).for_each(|(all, one)| *all += one);
            }
            () = tokio::time::sleep(Duration::from_millis(700)) => {
                server.set(MigrationStrategy::new(carries.next().unwrap()));
            }
        }
    }
    let [succeeded, refused, lost] = all;
    let stats = channel.stats();
    println!(
        "{succeeded} calls succeeded, {refused} were refused twice, {lost} were lost; {stats:?}"
    );
    assert!(
        lost > 100 && stats.iroh.moved > 100,
        "too few faults were injected"
    );
    // One call in fifty is refused at first. Two thirds of the time only one side carries the service, so that the call
    // cannot move.
    assert!(refused < 8000 / 50, "{refused} were refused twice");
}

fn random() -> u64 {
    use std::hash::{BuildHasher, RandomState};

    RandomState::new().hash_one(0)
}
