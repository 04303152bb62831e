//! [`World`]: hosts, routes, the queue of events, and the order in which tasks run.

use std::{
    any::Any,
    cell::RefCell,
    collections::BTreeMap,
    fmt::{self, Write as _},
    mem::{self, DropGuard},
    net::{IpAddr, Ipv4Addr},
    pin::Pin,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Wake},
    time::Duration,
};

use futures_util::task::AtomicWaker;
use tokio::{
    task::AbortHandle,
    time::{Instant, Sleep},
};

use super::strays::Strays;
use crate::platform::lock;
use crate::platform::random_u64;

/// State of a simulation. Only one thread uses it; the locks make its handles `Send`.
pub(crate) struct World {
    start: Instant,
    /// The current process of each host.
    hosts: Mutex<Vec<Arc<Process>>>,
    routes: Mutex<BTreeMap<(usize, usize), Route>>,
    events: Mutex<BTreeMap<(Instant, u64), Event>>,
    woken: Mutex<Vec<Arc<Task>>>,
    pub(crate) driver: Arc<AtomicWaker>,
    pub(crate) strays: Mutex<Strays>,
    ids: AtomicU64,
    timeline: Mutex<String>,
    /// The host on which a task of the test has panicked.
    pub(crate) panicked: OnceLock<String>,
    /// The ports and connections. `port` defines their type.
    pub(super) network: Mutex<Option<Arc<dyn Any + Send + Sync>>>,
}

type Event = Box<dyn FnOnce() + Send>;

/// One direction between two hosts.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub(crate) delay: Duration,
    pub(crate) bytes_per_second: Option<u64>,
    pub(crate) is_blocked: bool,
    pub(super) busy_until: Option<Instant>,
}

impl Default for Route {
    fn default() -> Self {
        Self {
            delay: Duration::from_millis(1),
            bytes_per_second: None,
            is_blocked: false,
            busy_until: None,
        }
    }
}

impl World {
    pub(crate) fn new(driver: Arc<AtomicWaker>) -> Arc<Self> {
        Arc::new(Self {
            start: Instant::now(),
            hosts: Mutex::default(),
            routes: Mutex::default(),
            events: Mutex::default(),
            woken: Mutex::default(),
            driver,
            strays: Mutex::default(),
            ids: AtomicU64::new(0),
            timeline: Mutex::default(),
            panicked: OnceLock::new(),
            network: Mutex::default(),
        })
    }

    /// Returns the process of the host with this name. Adds the host if it is new.
    pub(crate) fn host(self: &Arc<Self>, name: &str) -> Arc<Process> {
        self.find(|it| it.name == name).unwrap_or_else(|| {
            let mut hosts = lock(&self.hosts);
            let process = Process::new(self, hosts.len(), name);
            hosts.push(Arc::clone(&process));
            process
        })
    }

    pub(crate) fn process(&self, host: usize) -> Arc<Process> {
        Arc::clone(&lock(&self.hosts)[host])
    }

    pub(crate) fn find(&self, is_wanted: impl Fn(&Process) -> bool) -> Option<Arc<Process>> {
        lock(&self.hosts).iter().find(|it| is_wanted(it)).cloned()
    }

    pub(crate) fn route<T>(
        &self,
        from: usize,
        to: usize,
        access: impl FnOnce(&mut Route) -> T,
    ) -> T {
        access(lock(&self.routes).entry((from, to)).or_default())
    }

    pub(crate) fn heal(&self) {
        lock(&self.routes).clear();
    }

    pub(super) fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Relaxed)
    }

    /// Schedules an event. Events with the same time run in the order of these calls.
    pub(super) fn at(&self, time: Instant, event: impl FnOnce() + Send + 'static) {
        lock(&self.events).insert((time, self.next_id()), Box::new(event));
        self.driver.wake();
    }

    /// Runs the events that are due, and passes the woken tasks to tokio.
    pub(crate) fn drive(&self, mut timer: Pin<&mut Sleep>, cx: &mut Context<'_>) {
        let now = Instant::now();
        while let Some(event) = self.next_event(now) {
            event();
        }
        // tokio's `watch` wakes its receivers in a random order, so the seed must decide the order
        // here. Different seeds then also try different schedules.
        let mut woken = mem::take(&mut *lock(&self.woken));
        // Registered first, because a task that runs within another one queues that one.
        self.driver.register(cx.waker());
        woken.sort_by_key(|task| task.id);
        while !woken.is_empty() {
            let task = woken.swap_remove((random_u64() % woken.len() as u64) as usize);
            task.is_woken.store(false, Relaxed);
            // On a busy worker, a task can also run after tasks that are woken later. The last task always runs, so each round makes progress.
            if !woken.is_empty() && random_u64().is_multiple_of(4) {
                task.wake();
            } else {
                task.waker.wake();
            }
        }
        if let Some(((next, _), _)) = lock(&self.events).first_key_value() {
            timer.as_mut().reset(*next);
            if timer.poll(cx).is_ready() {
                self.driver.wake();
            }
        }
    }

    fn next_event(&self, now: Instant) -> Option<Event> {
        Some(
            lock(&self.events)
                .first_entry()
                .filter(|it| it.key().0 <= now)?
                .remove(),
        )
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    pub(crate) fn timeline(&self) -> String {
        lock(&self.timeline).clone()
    }

    /// Breaks the cycles of references, after the runtime has dropped its tasks.
    pub(crate) fn end(&self) {
        let network = lock(&self.network).take();
        drop(network);
        loop {
            // Dropping an event can close a connection, which adds an event.
            let events = mem::take(&mut *lock(&self.events));
            if events.is_empty() {
                break;
            }
        }
        lock(&self.woken).clear();
        lock(&self.hosts).clear();
    }
}

/// The program on a host, from its start until it crashes.
pub(crate) struct Process {
    pub(crate) world: Arc<World>,
    pub(crate) host: usize,
    pub(crate) name: String,
    is_alive: AtomicBool,
    is_frozen: AtomicBool,
    pub(super) tasks: Mutex<BTreeMap<u64, Arc<Task>>>,
}

thread_local! {
    static CURRENT: RefCell<Option<Arc<Process>>> = const { RefCell::new(None) };
}

impl Process {
    fn new(world: &Arc<World>, host: usize, name: &str) -> Arc<Self> {
        Arc::new(Self {
            world: Arc::clone(world),
            host,
            name: name.to_owned(),
            is_alive: AtomicBool::new(true),
            is_frozen: AtomicBool::new(false),
            tasks: Mutex::default(),
        })
    }

    /// Returns the process whose code is running, or `None` outside of a simulation.
    pub(crate) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(|it| it.borrow().clone()).ok()?
    }

    /// Returns the process in which code runs that belongs to no task of the simulation.
    pub(crate) fn for_strays(&self) -> Arc<Self> {
        Self::new(&self.world, self.host, &self.name)
    }

    /// Records that this process opens a connection or a port.
    pub(super) fn on_socket(self: &Arc<Self>) {
        let is_stray = self.is_alive() && !Arc::ptr_eq(self, &self.world.process(self.host));
        lock(&self.world.strays).has_socket |= is_stray;
    }

    /// Runs code of this process, and notices the tasks that it starts with `tokio::spawn`.
    pub(super) fn execute<T>(self: &Arc<Self>, code: impl FnOnce() -> T) -> T {
        let _entered = self.enter();
        let Ok(metrics) = tokio::runtime::Handle::try_current().map(|it| it.metrics()) else {
            return code();
        };
        let unexplained = || {
            metrics
                .num_alive_tasks()
                .wrapping_sub(lock(&self.world.strays).explained)
        };
        let (before, output) = (unexplained(), code());
        if let started @ 1.. = unexplained().wrapping_sub(before).cast_signed() {
            let mut strays = lock(&self.world.strays);
            strays.explained += started.unsigned_abs();
            if strays.parents.insert(self.host) {
                self.warn("a task of `tokio::spawn` survives the crash of its host, and the seed does not decide when a `watch` wakes it: use `blixard_rpc::spawn`");
            }
        }
        output
    }

    /// Reports a part of the program that is not simulated, in the timeline, and once on standard error.
    pub(crate) fn warn(&self, text: &'static str) {
        static PRINTED: Mutex<Vec<&str>> = Mutex::new(Vec::new());
        self.note(format!("WARNING: {text}"));
        let mut printed = lock(&PRINTED);
        if !printed.contains(&text) {
            printed.push(text);
            // The harness of tests would hide the output of `eprintln!` if the test passes.
            let _ = std::io::Write::write_all(
                &mut std::io::stderr(),
                format!("warning of the simulation: {text}\n").as_bytes(),
            );
        }
    }

    pub(crate) fn enter(self: &Arc<Self>) -> impl Sized + use<> {
        // Restores the previous process when it is dropped.
        DropGuard::new(CURRENT.replace(Some(Arc::clone(self))), |it| {
            CURRENT.set(it)
        })
    }

    /// Returns the address of the host, in the range for benchmarks (RFC 2544).
    pub(crate) fn ip(&self) -> IpAddr {
        Ipv4Addr::from(0xC612_0001 + self.host as u32).into()
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.is_alive.load(Relaxed)
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.is_frozen.load(Relaxed)
    }

    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        self.is_frozen.store(is_frozen, Relaxed);
        lock(&self.tasks).values().for_each(Wake::wake_by_ref);
    }

    /// Aborts all tasks, and gives the host a new process. The destructors of the tasks still run,
    /// but the network takes nothing from a dead process.
    pub(crate) fn crash(&self) {
        self.is_alive.store(false, Relaxed);
        self.is_frozen.store(false, Relaxed);
        lock(&self.world.hosts)[self.host] = Self::new(&self.world, self.host, &self.name);
        let tasks = mem::take(&mut *lock(&self.tasks));
        tasks.values().for_each(Wake::wake_by_ref);
        tasks
            .values()
            .filter_map(|it| it.abort.get())
            .for_each(AbortHandle::abort);
    }

    /// Returns the places in the source at which the running tasks were started.
    pub(crate) fn tasks(&self) -> Vec<String> {
        lock(&self.tasks)
            .values()
            .map(|it| it.origin.to_string())
            .collect()
    }

    /// Fails the simulation.
    pub(crate) fn report_panic(&self) {
        self.world.panicked.get_or_init(|| self.name.clone());
        self.world.driver.wake();
    }

    /// Adds a line to the timeline.
    pub(crate) fn note(&self, text: impl fmt::Display) {
        let (seconds, text) = (self.world.elapsed().as_secs_f64(), text.to_string());
        let _ = writeln!(
            lock(&self.world.timeline),
            "{seconds:9.3}  {:<10} {text}",
            self.name
        );
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// A task of a process. As a waker, it queues the task for [`World::drive`].
pub(super) struct Task {
    pub(super) id: u64,
    pub(super) process: Arc<Process>,
    pub(super) origin: &'static std::panic::Location<'static>,
    /// The waker of tokio.
    pub(super) waker: AtomicWaker,
    pub(super) abort: OnceLock<AbortHandle>,
    pub(super) is_woken: AtomicBool,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if !self.is_woken.swap(true, Relaxed) {
            let world = &self.process.world;
            lock(&world.woken).push(Arc::clone(&self));
            world.driver.wake();
        }
    }
}
