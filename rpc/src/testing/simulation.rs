//! [`simulate`]: runs servers and clients on virtual time and a simulated network.

use std::{
    any::Any,
    fmt,
    future::poll_fn,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, task::AtomicWaker};
use tokio::{runtime::Builder, task::JoinHandle};

#[cfg(feature = "iroh")]
use crate::transport::iroh::{IrohPeer, simulated::SimulatedConnector};
use crate::{
    message::Result,
    platform::{
        self, Instant, lock, random_u64, seed_thread,
        simulated::{Blocking, Network, Process, Route, World},
        sleep,
        text::OneLine,
        timeout,
    },
};

/// Runs a test on one thread, on virtual time and a simulated network, and returns its value.
///
/// Within the test, `serve` and [`connect`](crate::connect) open no sockets, and the timers of tokio take
/// no real time. The seed determines keys, jitter and the order of tasks. The
/// [guide](crate::guide::testing) has an example, and lists what is simulated.
///
/// # Panics
/// Panics if the test returns an error, if the test or a task of [`spawn`] or [`Host::spawn`] panics, or if the test has
/// not ended after a simulated day. It also panics if a task of `tokio::spawn` may have called through a fault of its host.
/// The seed and the [timeline](Simulation::timeline) are printed first.
///
/// Also panics inside a tokio runtime: use `#[test]`, not `#[tokio::test]`.
#[track_caller]
pub fn simulate<T>(seed: u64, test: impl AsyncFnOnce(Simulation) -> Result<T>) -> T {
    assert!(
        platform::Handle::try_current().is_err(),
        "a simulation has its own runtime: call `simulate` from `#[test]`, not `#[tokio::test]`"
    );
    let (mut builder, driver) = (Builder::new_current_thread(), Arc::<AtomicWaker>::default());
    let woken = Arc::clone(&driver);
    let blocking = Blocking::of(&mut builder, move || woken.wake());
    let runtime = builder
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O can be built");
    let afterwards = random_u64();
    seed_thread(seed);
    let world = runtime.block_on(async { World::new(driver) });
    let simulation = Simulation {
        world: Arc::clone(&world),
        seed,
    };
    let process = world.host("test");
    let entered = process.for_strays().enter();
    let result = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async {
            let mut test = Box::pin(timeout(MAX_TIME, process.run(test(simulation))));
            let (mut timer, mut now, mut steps) = (pin!(sleep(Duration::ZERO)), Instant::now(), 0);
            poll_fn(|cx| {
                if let Some(host) = world.panicked.get() {
                    panic!("a task of the host {host:?} has panicked");
                }
                steps = if now.elapsed().is_zero() {
                    steps + 1
                } else {
                    0
                };
                now = Instant::now();
                assert!(
                    steps < MAX_STEPS,
                    "the clock stands still, because a task loops without waiting"
                );
                let polled = test.as_mut().poll(cx);
                let escaped = lock(&world.strays).escaped();
                if let Some(host) = escaped {
                    let host = world.process(host);
                    panic!(
                        "a task of `tokio::spawn` uses the network, and may escape the faults \
                         of the host {host:?}: start it with `blixard_rpc::spawn`"
                    );
                }
                if !blocking.run() {
                    world.host("test").warn(
                        "work of `spawn_blocking` takes long or waits for a task, \
                         so the seed does not repeat this run",
                    );
                    blocking.release();
                }
                world.drive(timer.as_mut(), cx);
                polled
            })
            .await
        })
    }));
    if !matches!(result, Ok(Ok(Ok(_)))) {
        runtime.block_on(async { world.host("test").note("fails") });
        eprintln!(
            "{}the simulation has failed with seed {seed}",
            world.timeline()
        );
    }
    blocking.release();
    drop((runtime, entered));
    world.end();
    seed_thread(afterwards);
    match result {
        Ok(Ok(Ok(value))) => value,
        Ok(Ok(Err(status))) => panic!("seed {seed}: {status:?}"),
        Ok(Err(_)) => panic!("seed {seed}: the test has not ended within a simulated day"),
        Err(panic) => resume_unwind(panic),
    }
}

/// Same as [`crate::spawn`], and adds the error of a task that returns a `Result<()>` to the timeline.
#[track_caller]
pub fn spawn<F: Future<Output: Send> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
    platform::task::spawn(future.map(|output| {
        let process = Process::current();
        if let (Some(process), Some(Err(status))) =
            (process, (&output as &dyn Any).downcast_ref::<Result<()>>())
        {
            process.note(format!("a task ends with {status}"));
        }
        output
    }))
}

/// The hosts and the network of [`simulate`]. Clones share them.
///
/// At first, packets take a millisecond between any two hosts, at any rate.
#[derive(Clone)]
pub struct Simulation {
    world: Arc<World>,
    seed: u64,
}

impl Simulation {
    /// Returns the host with this name, and adds it if it is new. URLs can contain the name. The test
    /// itself runs on the host `test`.
    #[must_use]
    pub fn host(&self, name: &str) -> Host {
        Host {
            simulation: self.clone(),
            index: self.world.host(name).host,
        }
    }

    /// Drops the packets between two hosts, in both directions.
    pub fn partition(&self, one: &Host, other: &Host) {
        self.note(format!("partitions {one} and {other}"));
        self.both_ways(one, other, |it| it.is_blocked = true);
        self.on_fault(&[one, other]);
    }

    /// Drops the packets in one direction.
    pub fn block(&self, from: &Host, to: &Host) {
        self.note(format!("blocks packets from {from} to {to}"));
        self.world
            .route(from.index, to.index, |it| it.is_blocked = true);
        self.on_fault(&[from, to]);
    }

    /// Sets the time that a packet takes between two hosts. Jitter adds up to a quarter.
    pub fn delay(&self, one: &Host, other: &Host, delay: Duration) {
        self.note(format!(
            "delays packets between {one} and {other} by {delay:?}"
        ));
        self.both_ways(one, other, |it| it.delay = delay.min(MAX_TIME));
    }

    /// Limits the rate between two hosts, in each direction. Zero counts as one.
    pub fn throttle(&self, one: &Host, other: &Host, bytes_per_second: u64) {
        self.note(format!(
            "limits {one} and {other} to {bytes_per_second} bytes a second"
        ));
        self.both_ways(one, other, |it| {
            it.bytes_per_second = Some(bytes_per_second.max(1))
        });
    }

    /// Resets the open connections between two hosts. Data in flight is lost.
    pub fn reset(&self, one: &Host, other: &Host) {
        self.note(format!("resets the connections between {one} and {other}"));
        Network::of(&self.world).reset(&one.process(), other.index);
    }

    /// Ends all partitions, blocks, delays and limits. Frozen hosts stay frozen.
    pub fn heal(&self) {
        self.note("heals the network");
        self.world.heal();
    }

    /// Returns a number that the seed determines.
    ///
    /// # Panics
    /// Panics if the range is empty.
    #[must_use]
    #[track_caller]
    pub fn random(&self, range: Range<u64>) -> u64 {
        assert!(!range.is_empty(), "the range {range:?} is empty");
        range.start + random_u64() % (range.end - range.start)
    }

    /// Returns the virtual time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.world.elapsed()
    }

    /// Adds a line to the timeline, for the host of the caller.
    pub fn note(&self, text: impl fmt::Display) {
        if let Some(process) = Process::current() {
            process.note(OneLine(text));
        }
    }

    /// Returns a line for each fault, connection and note so far, with its time in seconds and its host.
    #[must_use]
    pub fn timeline(&self) -> String {
        self.world.timeline()
    }

    fn on_fault(&self, hosts: &[&Host]) {
        lock(&self.world.strays)
            .faulty
            .extend(hosts.iter().map(|it| it.index));
    }

    fn both_ways(&self, one: &Host, other: &Host, change: impl Fn(&mut Route)) {
        self.world.route(one.index, other.index, &change);
        self.world.route(other.index, one.index, &change);
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation")
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}

/// A simulated machine with one process. It is displayed as its name.
#[derive(Clone, Debug)]
pub struct Host {
    simulation: Simulation,
    index: usize,
}

impl Host {
    /// Returns the address of this host.
    #[must_use]
    pub fn ip(&self) -> std::net::IpAddr {
        self.process().ip()
    }

    /// Runs a future on this host, and waits for it. The servers and channels that it creates belong to
    /// the host.
    ///
    /// # Panics
    /// Panics if the host crashes first. Use [`spawn`](Self::spawn) for programs that a crash should end.
    pub async fn run<F: IntoFuture>(&self, future: F) -> F::Output {
        let (process, mut future) = (self.process(), pin!(future.into_future()));
        self.process()
            .run(poll_fn(|cx| {
                assert!(
                    process.is_alive(),
                    "the host {self} has crashed during `run`; use `spawn` instead"
                );
                future.as_mut().poll(cx)
            }))
            .await
    }

    /// Starts a task on this host. A crash aborts the task, and a panic in it fails the simulation.
    #[track_caller]
    pub fn spawn<F: IntoFuture<Output: Send + 'static, IntoFuture: Send + 'static>>(
        &self,
        future: F,
    ) -> JoinHandle<F::Output> {
        let _entered = self.process().enter();
        spawn(future.into_future())
    }

    /// Returns a secret key that stays the same after a crash, like that in a key file.
    #[cfg(feature = "iroh")]
    #[must_use]
    pub fn key(&self) -> iroh::SecretKey {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&self.simulation.seed.to_le_bytes());
        bytes[8..16].copy_from_slice(&(self.index as u64).to_le_bytes());
        iroh::SecretKey::from_bytes(&bytes)
    }

    /// Returns a connector that dials over iroh with the [key](Self::key) of this host, until the host crashes.
    #[cfg(feature = "iroh")]
    #[doc(hidden)]
    #[must_use]
    pub fn iroh_connector(&self) -> impl crate::call::Connect<Peer = IrohPeer> + Clone + use<> {
        SimulatedConnector::new(self.process(), self.key().public(), None)
    }

    /// Kills the process, like SIGKILL. Its tasks end and its ports close. The host can then run a new
    /// program. For a loss of power, [partition](Simulation::partition) the host first.
    pub fn crash(&self) {
        let process = self.process();
        process.note("crashes");
        self.simulation.on_fault(&[self]);
        process.crash();
        Network::of(&process.world).release(&process);
    }

    /// Makes the host drop packets to closed ports from now on, like a NAT router. Over iroh, its peers then
    /// cannot tell a crash from an outage.
    pub fn firewall(&self) {
        let process = self.process();
        process.note("hides its closed ports");
        Network::of(&process.world).hide(&process);
    }

    /// Stops the process, like SIGSTOP. QUIC falls silent, while the kernel keeps TCP connections open.
    pub fn freeze(&self) {
        self.process().note("freezes");
        self.simulation.on_fault(&[self]);
        self.process().set_frozen(true);
    }

    /// Resumes a frozen process.
    pub fn thaw(&self) {
        let process = self.process();
        process.note("thaws");
        process.set_frozen(false);
        Network::of(&process.world).resume(&process);
    }

    /// Returns the file and the line at which each running task of this host was started.
    #[must_use]
    pub fn tasks(&self) -> Vec<String> {
        self.process().tasks()
    }

    /// Returns the number of open connections of this host.
    #[must_use]
    pub fn connections(&self) -> usize {
        Network::of(&self.simulation.world)
            .sockets(&self.process())
            .len()
    }

    fn process(&self) -> Arc<Process> {
        self.simulation.world.process(self.index)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.process().name)
    }
}

/// The program on a host, from its start until it crashes. Other crates of this workspace simulate their disks with it.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Program(Arc<Process>);

impl Program {
    /// Returns the program of the caller, or `None` outside of a simulation.
    pub fn current() -> Option<Self> {
        Process::current().map(Self)
    }

    /// Returns the name of the host.
    pub fn host(&self) -> &str {
        &self.0.name
    }

    /// Returns whether the host has crashed since the program started.
    pub fn has_crashed(&self) -> bool {
        !self.0.is_alive()
    }

    /// Returns a number that the seed determines.
    pub fn random(&self) -> u64 {
        random_u64()
    }
}

const MAX_TIME: Duration = Duration::from_secs(24 * 3600);

/// Number of rounds of the scheduler at one instant from which a task counts as spinning.
const MAX_STEPS: u32 = 2_000_000;
