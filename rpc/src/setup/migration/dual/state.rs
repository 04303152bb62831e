//! [`ChannelState`]: the two sides of a channel, and the state that its calls share with its monitor task.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockWriteGuard, Weak,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{sync::Notify, task::AbortHandle};

use super::{
    config::DualConfig,
    counts::{DualStats, SideCounts, SideStats},
    switch::{Event, Switch},
};
use crate::{
    call::{
        Dispatch, Method, Request, RerouteSignal, Response,
        connection::{Answer, Tick},
    },
    message::{Result, Status},
    platform::{Instant, lock, random_u64, text::OneLine, timeout_at},
    setup::migration::{
        mode::Transport,
        strategy::{Migration, Prefer},
    },
};

/// Time for which a redirect is followed before one call tries the preferred side again.
const REDIRECT_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct ChannelState<I, G> {
    pub(super) iroh: I,
    pub(super) grpc: G,
    pub(super) config: DualConfig,
    pub(super) migration: Migration,
    /// Encoded [`Plan`] of the switch, which calls read without taking the lock.
    plan: AtomicU64,
    pub(super) counts: [SideCounts; 2],
    state: Mutex<Routing>,
    /// Notified when the plan changes.
    plan_changed: Notify,
    /// Notified when the waiting calls of a side should continue over the other side.
    pub(super) given_up: [Notify; 2],
    /// Takes back calls that were passed to a side and not sent yet, so that they continue over the other side.
    pub(super) reroute: [Arc<RerouteSignal>; 2],
    /// Notified when the monitor task has something to do.
    pub(super) wake: Arc<Notify>,
    pub(super) this: Weak<Self>,
    /// Whether `redirects` has any entries.
    has_redirects: AtomicBool,
    /// Services that a server has redirected to another transport.
    redirects: RwLock<HashMap<Box<str>, Redirect>>,
    /// Total size of the requests that are kept for being sent again, in bytes.
    pub(super) kept_bytes: Arc<AtomicUsize>,
}

pub(super) struct Routing {
    switch: Switch,
    /// Side that calls used last.
    route: Option<Transport>,
    switches: u64,
    /// The monitor task.
    pub(super) task: Option<AbortHandle>,
}

struct Redirect {
    to: Transport,
    retry_at: Instant,
}

/// First side for a call.
pub(super) struct Route {
    pub(super) first: Transport,
    /// Epoch in which the side was selected.
    pub(super) epoch: u64,
    /// The side has redirected this service before, and the call checks whether it accepts the service again.
    pub(super) retries_preferred: bool,
}

impl<I: Dispatch, G: Dispatch> ChannelState<I, G> {
    pub(super) fn new(iroh: I, grpc: G, config: DualConfig, migration: Migration) -> Arc<Self> {
        let switch = Switch::new(config, Instant::now());
        Arc::new_cyclic(|this| Self {
            iroh,
            grpc,
            config,
            migration,
            plan: AtomicU64::new(Plan::of(&switch).0),
            counts: Default::default(),
            state: Mutex::new(Routing {
                switch,
                route: None,
                switches: 0,
                task: None,
            }),
            plan_changed: Notify::new(),
            given_up: Default::default(),
            reroute: Default::default(),
            wake: Arc::default(),
            this: Weak::clone(this),
            has_redirects: AtomicBool::new(false),
            redirects: RwLock::default(),
            kept_bytes: Arc::default(),
        })
    }

    /// Selects the first side for a call. Waits for the first probes if the state of the sides is not known.
    pub(super) async fn route(&self, method: &Method) -> Route {
        let (prefer, retries_preferred) = self.prefer(method);
        let plan = Plan(self.plan.load(Ordering::Acquire));
        let (first, epoch) = match plan.route(prefer) {
            Some(first) => (first, plan.epoch()),
            // Boxed, because the future is large and rarely needed.
            None => Box::pin(self.wait_for_route(prefer)).await,
        };
        Route {
            first,
            epoch,
            retries_preferred,
        }
    }

    pub(super) async fn send(&self, transport: Transport, request: Request) -> Result<Response> {
        match transport {
            Transport::Iroh => self.iroh.dispatch(request).await,
            Transport::Grpc => self.grpc.dispatch(request).await,
        }
    }

    /// Records that a side rejected a call.
    pub(super) fn refused(&self, transport: Transport, reason: &Status, epoch: u64) {
        let is_news =
            self.change(|switch, now| switch.refused(transport, reason, epoch, now, random_u64()));
        if is_news {
            self.wake_monitor();
        }
    }

    /// Records that a side lost an accepted call, or answered as if it had.
    pub(super) fn suspect(&self, transport: Transport) {
        self.change(|switch, now| switch.suspect(transport, now));
    }

    /// Records that a side has redirected a service.
    pub(super) fn redirected(&self, method: &Method, to: Transport) {
        let name = service_of(method);
        let redirect = Redirect {
            to,
            retry_at: Instant::now() + REDIRECT_INTERVAL,
        };
        let mut all = self.write_redirects();
        // The callers of a relay choose the names, which could fill the memory.
        if method.descriptor().is_none() && all.len() >= MAX_REDIRECTS && !all.contains_key(name) {
            return;
        }
        let before = all.insert(name.into(), redirect);
        self.has_redirects.store(true, Ordering::Release);
        drop(all);
        if before.is_none_or(|before| before.to != to) {
            tracing::info!(
                service = name,
                to = to.name(),
                "the server redirects the service to another transport"
            );
        }
    }

    /// Records that a side accepts a service again that it had redirected.
    pub(super) fn redirect_ended(&self, method: &Method, by: Transport) {
        let name = service_of(method);
        let mut all = self.write_redirects();
        let was_moved = all.get(name).is_some_and(|redirect| redirect.to != by);
        if was_moved {
            all.remove(name);
        }
        self.has_redirects.store(!all.is_empty(), Ordering::Release);
        drop(all);
        if was_moved {
            tracing::info!(
                service = name,
                "the preferred transport accepts the service again"
            );
        }
    }

    pub(super) fn epoch(&self) -> u64 {
        Plan(self.plan.load(Ordering::Acquire)).epoch()
    }

    pub(super) fn is_up(&self, transport: Transport) -> bool {
        self.lock().switch.side(transport).is_up()
    }

    pub(super) fn is_away(&self, transport: Transport) -> bool {
        self.lock().switch.side(transport).is_away()
    }

    /// Makes a tick of one side.
    pub(super) fn tick(&self, transport: Transport) -> Tick {
        let counts = [self.counts[0].now(), self.counts[1].now()];
        let (tick, is_given_up) = self.change(|switch, now| {
            (
                switch.tick(transport, counts, now, random_u64()),
                switch.is_given_up(transport),
            )
        });
        if is_given_up {
            self.given_up[transport.index()].notify_waiters();
        }
        tick
    }

    /// Records the result of a probe.
    pub(super) fn finish_probe(&self, transport: Transport, number: u64, answer: Answer) {
        let compare = self.migration.compares();
        self.change(|switch, now| {
            switch.finish_probe(transport, number, answer, compare, now, random_u64());
        });
    }

    pub(super) fn stats(&self) -> DualStats {
        let state = self.lock();
        let side = |transport: Transport| {
            let counts = &self.counts[transport.index()];
            let now = counts.now();
            SideStats {
                calls: now.begun,
                waiting: now.waiting(),
                moved: counts.moved_total(),
                standing: state.switch.standing(transport),
                latency: state.switch.side(transport).latency(),
            }
        };
        DualStats {
            iroh: side(Transport::Iroh),
            grpc: side(Transport::Grpc),
            route: state.switch.route(self.default_prefer(), false),
            switches: state.switches,
        }
    }

    /// Returns the preference for a call, and whether the call checks a redirect.
    fn prefer(&self, method: &Method) -> (Prefer, bool) {
        let service = || service_of(method);
        let mut retries_preferred = false;
        if self.has_redirects.load(Ordering::Acquire) {
            match self.redirect_of(service()) {
                Some(Ok(to)) => return (preferring(to), false),
                Some(Err(RetryPreferred)) => retries_preferred = true,
                None => {}
            }
        }
        (self.migration.of(service).prefer(), retries_preferred)
    }

    fn redirect_of(&self, service: &str) -> Option<Result<Transport, RetryPreferred>> {
        let now = Instant::now();
        let all = self
            .redirects
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let redirect = all.get(service)?;
        if now < redirect.retry_at {
            return Some(Ok(redirect.to));
        }
        drop(all);
        // Only one call tries the preferred side. Other calls follow the redirect until that call is answered.
        let mut all = self.write_redirects();
        let redirect = all.get_mut(service)?;
        if now < redirect.retry_at {
            return Some(Ok(redirect.to));
        }
        redirect.retry_at = now + REDIRECT_INTERVAL;
        Some(Err(RetryPreferred))
    }

    async fn wait_for_route(&self, prefer: Prefer) -> (Transport, u64) {
        let until = Instant::now() + self.config.probe_timeout + self.config.timings().tick() * 2;
        self.change(Switch::wake);
        let mut has_waited = !self.wake_monitor();
        loop {
            // Created before the switch is read, so that no change between the two is missed.
            let plan_changed = self.plan_changed.notified();
            {
                let state = self.lock();
                if let Some(first) = state.switch.route(prefer, has_waited) {
                    return (first, state.switch.epoch());
                }
            }
            if timeout_at(until, plan_changed).await.is_err() {
                has_waited = true;
            }
        }
    }

    fn write_redirects(&self) -> RwLockWriteGuard<'_, HashMap<Box<str>, Redirect>> {
        let all = self.redirects.write();
        all.unwrap_or_else(PoisonError::into_inner)
    }

    fn default_prefer(&self) -> Prefer {
        self.migration.of(|| "").prefer()
    }

    /// Stops the monitor task.
    pub(super) fn end(&self) {
        let task = self.lock().task.take();
        if let Some(task) = task {
            task.abort();
        }
    }

    /// Changes the switch, updates the plan, and logs the events.
    fn change<T>(&self, change: impl FnOnce(&mut Switch, Instant) -> T) -> T {
        let prefer = self.default_prefer();
        let mut state = self.lock();
        let value = change(&mut state.switch, Instant::now());
        let events = state.switch.take_events();
        let plan = Plan::of(&state.switch).0;
        let before = self.plan.swap(plan, Ordering::AcqRel);
        let route = state.switch.route(prefer, false);
        let switched = match (state.route, route) {
            (Some(before), Some(now)) if before != now => {
                state.switches += 1;
                Some(now)
            }
            _ => None,
        };
        state.route = route.or(state.route);
        for transport in Transport::ALL {
            let is_better_there = state.switch.side(transport).is_away()
                && state.switch.side(transport.other()).is_up();
            self.reroute[transport.index()].set(is_better_there);
        }
        drop(state);
        for event in &events {
            log_event(event);
        }
        if let Some(to) = switched {
            tracing::info!(to = to.name(), "calls now use another transport");
        }
        if plan != before {
            self.plan_changed.notify_waiters();
        }
        value
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Routing> {
        lock(&self.state)
    }
}

/// The call should try the preferred side again.
struct RetryPreferred;

/// Routes for all preferences, and the epoch, encoded in a single word that calls can load atomically. Each preference takes two bits,
/// which are 0 while the route is being determined.
#[derive(Clone, Copy)]
struct Plan(u64);

const EPOCH_SHIFT: u32 = 8;

impl Plan {
    fn of(switch: &Switch) -> Self {
        let mut bits = switch.epoch() << EPOCH_SHIFT;
        for prefer in [Prefer::Iroh, Prefer::Grpc, Prefer::Adaptive] {
            let route = switch.route(prefer, false);
            let code = route.map_or(0, |it| it.index() as u64 + 1);
            bits |= code << Self::shift(prefer);
        }
        Self(bits)
    }

    const fn route(self, prefer: Prefer) -> Option<Transport> {
        match (self.0 >> Self::shift(prefer)) & 3 {
            1 => Some(Transport::Iroh),
            2 => Some(Transport::Grpc),
            _ => None,
        }
    }

    const fn epoch(self) -> u64 {
        self.0 >> EPOCH_SHIFT
    }

    const fn shift(prefer: Prefer) -> u32 {
        2 * prefer as u32
    }
}

fn preferring(transport: Transport) -> Prefer {
    match transport {
        Transport::Iroh => Prefer::Iroh,
        Transport::Grpc => Prefer::Grpc,
    }
}

/// Returns the full name of the service that a call is for.
fn service_of(method: &Method) -> &str {
    match method {
        Method::Known(method) => method.service().name,
        Method::Path(_) => method
            .path()
            .trim_start_matches('/')
            .split('/')
            .next()
            .unwrap_or_default(),
    }
}

/// Number of redirects from which those of services without a descriptor are not remembered.
const MAX_REDIRECTS: usize = 1024;

fn log_event(event: &Event) {
    match event {
        Event::Away(transport, reason) => {
            tracing::warn!(transport = transport.name(), reason = %OneLine(&reason), "a transport is away");
        }
        Event::Back(transport) => {
            tracing::info!(transport = transport.name(), "a transport is back");
        }
        Event::Faster(transport) => {
            tracing::info!(
                transport = transport.name(),
                "a transport is now the faster one"
            );
        }
    }
}
