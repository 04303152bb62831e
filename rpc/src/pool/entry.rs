//! [`Entry`]: the connection to one address, with the task that opens and watches it. The state machine in [`slot`](super::slot) makes all
//! decisions.

use std::sync::atomic::AtomicUsize;
use std::{
    error::Error as _,
    future::pending,
    mem::DropGuard,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt as _;
use tokio::{sync::Notify, task::JoinHandle};

use super::{
    config::PoolConfig,
    hooks::{Hooks, Login},
    slot::{Next, REFUSED_WITHIN, Slot},
};
use crate::{
    call::GRACE,
    code::Code,
    connection::ChannelState,
    connection::{
        self, Counts, Destination, Health, Monitored, NetworkPath, Surroundings, Tick, Timings,
        monitor,
    },
    dispatch::{Channel, Connect, Dispatch as _, Refused, Silent},
    platform::after,
    platform::lock,
    platform::random_u64,
    platform::{Handle, Instant, sleep, sleep_until, spawn, timeout},
    status::{OneLine, Result, Status},
    text::no_answer,
};

pub(super) struct Entry<C: Connect> {
    pub(super) peer: C::Peer,
    connect: Arc<C>,
    config: PoolConfig,
    state: Mutex<State<C::Connection>>,
    events: Arc<Events>,
    pub(super) destination: Destination,
    /// Number of the last attempt whose lost connection was counted as a failed call.
    counted_attempt: AtomicU64,
    /// Number of calls in flight that may be streams.
    streams: AtomicUsize,
    /// Whether the program has ended its offer to the peer. A late call must not renew it.
    pub(super) is_withdrawn: AtomicBool,
    /// Next connection to the same address, for the calls that find this one full of streams.
    pub(super) further: OnceLock<Arc<Self>>,
}

struct State<K> {
    slot: Slot<K>,
    health: Health,
    /// Time of a member's connection, until its first probe has ended. The server may not even have admitted it.
    unchecked_since: Option<Instant>,
    /// The task that opens or watches the connection.
    task: Option<JoinHandle<()>>,
    /// Whether the connection was evicted, and no call has needed it since.
    is_evicted: bool,
    /// Number of consecutive attempts that gave no lasting connection, if the entry stays connected.
    redials: u32,
    /// Reason why the last connection has ended, if the entry stays connected.
    ended: Option<Status>,
    /// The calls of the last login. They survive a silence and an idle time, until the next connection begins its own.
    login: Option<Login>,
}

/// Events of all entries of one channel.
#[derive(Default)]
pub(super) struct Events {
    pub(super) destination: Destination,
    /// Whether the channel is a group that has a choice.
    pub(super) checks_health: AtomicBool,
    /// Number of calls of [`used`](Self::used), and their notification.
    uses: AtomicU64,
    on_use: Notify,
    pub(super) hooks: OnceLock<Hooks>,
    /// Whether a connection has ended since the last call of [`take_lost`](Self::take_lost).
    lost: AtomicBool,
}

impl Events {
    /// Lets the members of a group be probed. It is called at intervals while the group balances calls.
    pub(super) fn used(&self) {
        self.uses.fetch_add(1, Ordering::Relaxed);
        self.on_use.notify_waiters();
    }

    /// Returns whether a connection has ended since the previous call of this method.
    pub(super) fn take_lost(&self) -> bool {
        self.lost.load(Ordering::Relaxed) && self.lost.swap(false, Ordering::Relaxed)
    }
}

/// Result of a request for a connection.
pub(super) enum Answer<C: Connect> {
    Call(Lease<C>),
    /// The caller must call [`dial`](Entry::dial) with this attempt number and then wait.
    Dial(u64),
    Wait,
    /// There is no connection at the moment, for the given reason.
    Refuse(Status),
}

impl<C: Connect> Entry<C> {
    pub(super) fn new(
        peer: C::Peer,
        connect: Arc<C>,
        mut config: PoolConfig,
        events: Arc<Events>,
    ) -> Self {
        if connect.stays_connected() {
            config.idle_timeout = Duration::MAX;
        }
        let destination = Destination::one_of_many();
        destination.join(&events.destination);
        Self {
            peer,
            connect,
            config,
            destination,
            further: OnceLock::new(),
            state: Mutex::new(State {
                slot: Slot::new(Instant::now()),
                task: None,
                health: Health::new(Timings::GROUP, Instant::now()),
                unchecked_since: None,
                is_evicted: false,
                redials: 0,
                ended: None,
                login: None,
            }),
            events,
            counted_attempt: AtomicU64::new(0),
            streams: AtomicUsize::new(0),
            is_withdrawn: AtomicBool::new(false),
        }
    }

    /// Returns a lease of the connection, if the connection is open.
    pub(super) fn try_acquire(self: &Arc<Self>) -> Option<Lease<C>> {
        let mut state = self.lock();
        let connection = state.slot.try_acquire()?;
        state.health.ejection.begin(Instant::now);
        Some(self.lease(state.slot.attempt(), connection))
    }

    pub(super) fn acquire(self: &Arc<Self>, has_waited: bool) -> Answer<C> {
        let mut state = self.lock();
        if self.is_withdrawn.load(Ordering::Relaxed) {
            let why = "the channel was closed, or the member was removed from its group";
            return Answer::Refuse(self.unreachable(&Status::failed_precondition(why)));
        }
        state.is_evicted = false;
        match state.slot.acquire(Instant::now(), has_waited) {
            Next::Call(connection) => Answer::Call(self.lease(state.slot.attempt(), connection)),
            Next::Dial(attempt) => Answer::Dial(attempt),
            Next::Wait => Answer::Wait,
            Next::Refuse(reason) => Answer::Refuse(self.unreachable(&reason)),
        }
    }

    /// Returns whether balancing avoids the address, and the number of calls in flight. Returns `None`
    /// unless the connection is ready.
    pub(super) fn load(&self, now: Instant) -> Option<(bool, usize)> {
        let state = self.lock();
        let is_silent = C::is_silent(state.slot.connection()?);
        let is_avoided = state.unchecked_since.is_some() || state.health.is_avoided(now);
        (!is_silent).then(|| (is_avoided, state.slot.calls()))
    }

    /// Returns the time until which calls would rather wait for this address than use one that is avoided.
    pub(super) fn expected_until(&self, now: Instant) -> Option<Instant> {
        let state = self.lock();
        let since = match state.slot.connection() {
            Some(_) => state.unchecked_since,
            None => state.slot.first_attempt_since(now),
        };
        Some(since? + Timings::MEMBER_TIMEOUT).filter(|it| *it > now)
    }

    pub(super) fn state(&self) -> ChannelState {
        let of_connection = self.connection().map(|it| it.terminal().channel_state());
        let known = of_connection.filter(|state| *state != ChannelState::Unknown);
        known.unwrap_or_else(|| {
            let state = self.lock();
            match (state.slot.state(), &state.ended) {
                (ChannelState::Idle, Some(reason)) if !state.is_evicted => reason.to_state(),
                (of_slot, _) => of_slot,
            }
        })
    }

    /// Ends the back-off within this time, and returns its end.
    pub(super) fn hurry(&self, within: Duration) -> Option<Instant> {
        self.lock().slot.hurry(Instant::now() + within)
    }

    /// Returns whether the server has recently closed a connection that has answered no call.
    pub(super) fn is_turned_away(&self) -> bool {
        let at = self.lock().slot.turned_away_at();
        at.is_some_and(|at| at.elapsed() < self.config.backoff.longest)
    }

    pub(super) fn is_live(&self) -> bool {
        self.lock().slot.is_live()
    }

    pub(super) fn idle_since(&self) -> Option<Instant> {
        self.lock().slot.idle_since()
    }

    /// Returns a handle of the connection that does not count as a call.
    pub(super) fn connection(&self) -> Option<C::Connection> {
        self.lock().slot.connection().cloned()
    }

    /// Removes the connection from the pool. Calls on the connection continue. Returns the aborted task.
    pub(super) fn evict(&self) -> Option<JoinHandle<()>> {
        // The slot is reset and the task is taken under one lock. The result of the aborted task is then ignored instead of being counted
        // as a failed attempt, and the task of a later attempt cannot be aborted by mistake.
        let (task, discarded, login) = {
            let mut state = self.lock();
            state.slot.reset();
            state.is_evicted = true;
            (
                state.task.take(),
                state.slot.take_discarded(),
                state.login.take(),
            )
        };
        drop(login);
        if let Some(task) = &task {
            task.abort();
        }
        if let Some(connection) = discarded.filter(|_| self.connect.stays_connected())
            && let Ok(runtime) = Handle::try_current()
        {
            // Ends the offer, although streams keep the connection open.
            runtime.spawn(async move { connection.terminal().close_channel().await });
        }
        self.destination.publish(None);
        task
    }

    /// Evicts the connection, and ends an offer of services.
    pub(super) fn withdraw(&self) -> Option<JoinHandle<()>> {
        self.is_withdrawn
            .store(self.connect.stays_connected(), Ordering::Relaxed);
        self.evict()
    }

    /// Returns the entries of all connections to the address, beginning with this one.
    pub(super) fn with_further(self: &Arc<Self>) -> impl Iterator<Item = &Arc<Self>> {
        std::iter::successors(Some(self), |entry| entry.further.get())
    }

    /// Removes the connection from the pool, and closes it unless a call uses it.
    pub(super) async fn close(&self) -> Result<()> {
        let connection = self.connection();
        if let Some(task) = self.withdraw()
            && self.events.checks_health.load(Ordering::Relaxed)
        {
            // Its health check would count as a call that keeps the connection open.
            let _ = task.await;
        }
        // After the eviction, no further call can get this connection.
        let is_idle = self.lock().slot.calls() == 0;
        match connection {
            Some(connection) if is_idle => connection.terminal().close_channel().await,
            _ => Ok(()),
        }
    }

    /// Opens a connection in a separate task, because other calls may still wait for the connection when the caller gives up. No lock is
    /// held while connecting.
    ///
    /// If the server has closed a working connection, the task keeps trying until `restart_time` after that. It also keeps trying for
    /// some time if the last connection went silent.
    pub(super) fn dial(self: &Arc<Self>, attempt: u64, restart_time: Duration) {
        self.destination.publish(None);
        let retries = {
            let slot = &self.lock().slot;
            Retries {
                refused_until: slot.drained_at().map(|at| at + restart_time),
                silent_until: slot.silent_until(),
            }
        };
        let watched = dial_and_watch(
            Arc::downgrade(self),
            Arc::clone(&self.connect),
            self.peer.clone(),
            self.config,
            attempt,
            retries,
        );
        let task = if self.connect.stays_connected() {
            let entry = Arc::downgrade(self);
            spawn(
                watched
                    .then(move |lasted| redial(entry, attempt, lasted, restart_time))
                    .map(drop),
            )
        } else {
            spawn(watched.map(drop))
        };
        let mut state = self.lock();
        if attempt == state.slot.attempt() {
            state.task = Some(task);
        } else {
            // The connection was evicted meanwhile, and a later attempt has stored its task.
            drop(state);
            task.abort();
        }
    }

    /// Records that the connection of this attempt accepts no new calls.
    fn closed(&self, attempt: u64, reason: Status) {
        let (config, now, random) = (&self.config, Instant::now(), random_u64());
        if self.connect.stays_connected() {
            self.lock().ended = Some(reason.clone());
        }
        self.events.lost.store(true, Ordering::Relaxed);
        self.change(|slot| slot.closed(attempt, reason, config, now, random));
    }

    /// Changes the slot. A connection that the slot discards is dropped after the lock is released.
    fn change<T>(&self, change: impl FnOnce(&mut Slot<C::Connection>) -> T) -> T {
        let (value, discarded) = {
            let mut state = self.lock();
            (change(&mut state.slot), state.slot.take_discarded())
        };
        drop(discarded);
        self.destination.publish(None);
        value
    }

    fn lock(&self) -> MutexGuard<'_, State<C::Connection>> {
        lock(&self.state)
    }

    fn lease(self: &Arc<Self>, attempt: u64, connection: C::Connection) -> Lease<C> {
        Lease {
            entry: Arc::clone(self),
            attempt,
            answered: false,
            has_failed: None,
            waits_since: None,
            deadline: None,
            is_stream: false,
            connection,
        }
    }

    /// Records the result of an attempt. Returns whether its connection is now the one that calls use.
    pub(super) fn dialled(
        &self,
        attempt: u64,
        result: Result<C::Connection>,
        mut login: Option<Login>,
    ) -> bool {
        let opened = result.as_ref().ok().map(|connection| {
            connection
                .terminal()
                .destination()
                .inspect(|it| it.join(&self.destination));
            Some(connection.terminal().channel_state())
                .filter(ChannelState::is_connected)
                .unwrap_or_else(|| ChannelState::Connected {
                    since: Instant::now(),
                    path: NetworkPath::Other,
                })
        });
        let mut state = self.lock();
        let is_current =
            state
                .slot
                .dialled(attempt, result, &self.config, Instant::now(), random_u64());
        if is_current {
            state.health = Health::new(Timings::GROUP, Instant::now());
            state.unchecked_since = self
                .events
                .checks_health
                .load(Ordering::Relaxed)
                .then(Instant::now);
            std::mem::swap(&mut state.login, &mut login);
        }
        // Under the lock, so that no reader sees the connection before its announcement, and then twice.
        self.destination
            .publish(opened.as_ref().filter(|_| is_current));
        is_current
    }

    fn unreachable(&self, reason: &Status) -> Status {
        let (peer, mut why) = (format!("{:?}", self.peer), reason.message().to_owned());
        if !why.contains(&peer) {
            why = if Refused::is_source_of(reason) {
                format!("the server {peer} refuses this client: {why}")
            } else {
                format!("cannot reach {peer}: {why}")
            };
        }
        let code = reason.code().of_connection();
        if (code, &*why) == (reason.code(), reason.message()) {
            return reason.clone().with_not_accepted();
        }
        Status::new(code, why)
            .with_source(reason.clone())
            .with_not_accepted()
    }
}

impl<C: Connect> Drop for Entry<C> {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        if let Some(task) = &state.unwrap_or_else(PoisonError::into_inner).task {
            task.abort();
        }
    }
}

/// Times until which a failed attempt to connect is repeated while the calls keep waiting.
struct Retries {
    refused_until: Option<Instant>,
    /// Applies only to attempts without an answer.
    silent_until: Option<Instant>,
}

/// Follows an attempt with the next one, unless a call or an eviction comes first.
///
/// A connection that did not last counts towards the back-off, because the server may close each
/// connection of this client.
async fn redial<C: Connect>(
    entry: Weak<Entry<C>>,
    attempt: u64,
    lasted: Option<Duration>,
    restart_time: Duration,
) -> Option<()> {
    let delay = {
        let entry = entry.upgrade()?;
        let (backoff, mut state) = (entry.config.backoff, entry.lock());
        if lasted >= Some(backoff.longest) {
            state.redials = 0;
        }
        state.redials = state.redials.saturating_add(1);
        backoff.jittered(state.redials)
    };
    sleep(delay).await;
    let (entry, now) = (entry.upgrade()?, Instant::now());
    let mut state = entry.lock();
    if state.is_evicted || state.slot.attempt() != attempt || state.slot.is_live() {
        return None;
    }
    state.slot.hurry(now);
    let next = state.slot.acquire(now, false);
    drop(state);
    if let Next::Dial(attempt) = next {
        entry.dial(attempt, restart_time);
    }
    Some(())
}

/// Opens a connection and watches it until it ends or is no longer needed. Returns the age of a
/// connection that has ended.
async fn dial_and_watch<C: Connect>(
    entry: Weak<Entry<C>>,
    connect: Arc<C>,
    peer: C::Peer,
    config: PoolConfig,
    attempt: u64,
    retries: Retries,
) -> Option<Duration> {
    // Reports a failed attempt when dropped, so that no call waits forever if the connector panics.
    let fail_on_drop = DropGuard::new(&entry, |entry| {
        if let Some(entry) = entry.upgrade() {
            let reason = Status::internal("the attempt to connect broke off");
            entry.dialled(attempt, Err(reason), None);
        }
    });
    let limit = config.connect_timeout;
    let events = Arc::clone(&entry.upgrade()?.events);
    let (hooks, mut login) = (events.hooks.get().filter(|it| it.login.is_some()), None);
    let mut replacement = None;
    let result = loop {
        let began = Instant::now();
        // A server that goes silent in each login must not keep the calls waiting for ever.
        let may_replace = replacement.is_none();
        let result = match replacement.take() {
            Some(connection) => Ok(Ok(connection)),
            None => timeout(limit, connect.connect(&peer)).await,
        };
        let (result, is_silent) = match result {
            Ok(result) => (result, began.elapsed() >= REFUSED_WITHIN),
            Err(_) => (Err(Status::unavailable(no_answer(limit))), true),
        };
        let result = match (result, hooks) {
            (Ok(connection), Some(hooks)) => {
                let earlier = entry.upgrade()?.lock().login.take();
                drop(earlier);
                let logged_in = select! {
                    result = Box::pin(hooks.log_in(connection.clone(), &peer, limit)) => result,
                    next = Box::pin(replace_if_silent(&*connect, &peer, &connection)), if may_replace => {
                        replacement = Some(next);
                        continue;
                    }
                };
                match logged_in {
                    Ok(done) => {
                        login = Some(done);
                        Ok(connection)
                    }
                    // The server has answered, so a further attempt must wait for the back-off.
                    Err(status) if C::closed(&connection).now_or_never().is_none() => {
                        // Tells the server at once that an offer has ended.
                        spawn(async move { connection.terminal().close_channel().await });
                        break Err(status);
                    }
                    Err(status) => Err(status),
                }
            }
            (result, _) => result,
        };
        // Over iroh, the closed port of a server that restarts is silent too.
        let until = retries
            .refused_until
            .max(retries.silent_until.filter(|_| is_silent));
        match result {
            Err(status)
                if status.code() == Code::Unavailable
                    && Some(Instant::now()) < until
                    && !Refused::is_source_of(&status) => {}
            result => break result,
        }
        if !is_silent {
            sleep(RESTART_INTERVAL).await;
        }
    };
    let has_offer = connect.stays_connected();
    drop(connect);
    if let Err(reason) = &result {
        tracing::debug!(?peer, attempt, reason = %OneLine(&reason), "the attempt to connect failed");
    }
    let connection = result.as_ref().ok().cloned();
    DropGuard::dismiss(fail_on_drop);
    let open = entry.upgrade()?;
    let is_current = open.dialled(attempt, result, login);
    drop(open);
    let (connection, since) = (connection.filter(|_| is_current)?, Instant::now());
    tracing::debug!(?peer, attempt, "connected");
    let closed = C::closed(&connection);
    tokio::pin!(closed);
    let member = Member {
        entry: &entry,
        connection: &connection,
        events: &events,
        attempt,
        channel: OnceLock::new(),
    };
    let mut health = Box::pin(monitor(member, &events.on_use).fuse());
    // `close` first waits for the one-way calls. A slow handler must not keep its server in command.
    let mut dismissed = Box::pin(events.destination.closing().then(|()| sleep(GRACE)));
    let mut next_check = after(Instant::now(), config.idle_timeout);
    loop {
        select! {
            reason = &mut closed => {
                tracing::debug!(?peer, attempt, reason = %OneLine(&reason), "the connection takes no new calls");
                entry.upgrade()?.closed(attempt, reason);
                return Some(since.elapsed());
            }
            () = &mut health => {}
            () = &mut dismissed, if has_offer => {
                entry.upgrade()?.withdraw();
                return None;
            }
            () = sleep_until(next_check) => {
                let entry = entry.upgrade()?;
                let next = entry.change(|slot| slot.expire(attempt, &config, Instant::now()));
                match next {
                    Some(at) => next_check = at,
                    None => {
                        tracing::debug!(?peer, attempt, "the idle connection is given up");
                        return None;
                    }
                }
            }
        }
    }
}

/// Opens another connection when this one goes silent, because its server may have restarted. Otherwise it never returns.
async fn replace_if_silent<C: Connect>(
    connect: &C,
    peer: &C::Peer,
    connection: &C::Connection,
) -> C::Connection {
    let reason = C::closed(connection).await;
    if !reason.source().is_some_and(|it| it.is::<Silent>()) {
        return pending().await;
    }
    loop {
        if let Ok(next) = connect.connect(peer).await {
            return next;
        }
        sleep(RESTART_INTERVAL).await;
    }
}

/// The connection to a member of a group, for its monitor.
///
/// A member without a health service is probed only to see whether it still answers. A stream of `Watch` would hold a place in the
/// server's limits, and delay its shutdown.
struct Member<'a, C: Connect> {
    entry: &'a Weak<Entry<C>>,
    attempt: u64,
    connection: &'a C::Connection,
    events: &'a Events,
    /// The connection below the layers of its client.
    channel: OnceLock<Channel>,
}

impl<C: Connect> Member<'_, C> {
    /// Changes the health, and tells waiting calls when the first probe has ended.
    fn update<T>(&self, change: impl FnOnce(&mut Health) -> T) -> Option<T> {
        let entry = self.entry.upgrade()?;
        let mut state = Some(entry.lock()).filter(|state| state.slot.attempt() == self.attempt)?;
        let value = change(&mut state.health);
        let is_first = !state.health.is_unknown() && state.unchecked_since.take().is_some();
        drop(state);
        if is_first {
            entry.destination.publish(None);
        }
        Some(value)
    }
}

impl<C: Connect> Monitored for Member<'_, C> {
    fn tick(&self) -> Option<Tick> {
        if !self.events.checks_health.load(Ordering::Relaxed) {
            return Some(Tick::default());
        }
        // Opening the connection was the first use.
        let uses = self.events.uses.load(Ordering::Relaxed) + 1;
        let around = Surroundings {
            calls: Counts {
                begun: uses,
                answered: uses,
                unanswered: 0,
            },
            ..Surroundings::default()
        };
        self.update(|health| health.tick(Counts::default(), around, Instant::now(), random_u64()))
    }

    async fn probe(&self, grace: Duration) -> connection::Answer {
        let Some(hooks) = self.events.hooks.get() else {
            return connection::Answer::Alive(Duration::ZERO);
        };
        let channel = self
            .channel
            .get_or_init(|| hooks.channel(self.connection.clone()));
        let answer = C::probe(channel.clone(), Timings::GROUP.probe_timeout + grace).await;
        // A server that has not admitted the connection answers the probe with its refusal.
        C::closed(self.connection)
            .now_or_never()
            .map_or(answer, connection::Answer::Bad)
    }

    fn finish_probe(&self, number: u64, answer: connection::Answer) {
        let around = Surroundings {
            probes_regularly: matches!(answer, connection::Answer::Serving(_)),
            ..Surroundings::default()
        };
        self.update(|health| {
            health.finish_probe(number, answer, around, Instant::now(), random_u64())
        });
    }
}

/// Pause between the attempts to reach a server that restarts.
const RESTART_INTERVAL: Duration = Duration::from_millis(100);

/// A connection that is in use by a call. The connection does not count as idle until the lease is dropped.
pub(super) struct Lease<C: Connect> {
    entry: Arc<Entry<C>>,
    attempt: u64,
    answered: bool,
    /// Whether the server has failed the call. `None` if the call was cancelled.
    pub(super) has_failed: Option<bool>,
    /// The beginning of a call that waits for the answer of its server.
    pub(super) waits_since: Option<Instant>,
    /// The deadline of such a call. A call that times out is cancelled by its caller.
    pub(super) deadline: Option<Instant>,
    is_stream: bool,
    pub(super) connection: C::Connection,
}

impl<C: Connect> Lease<C> {
    /// Counts the call, and returns whether the earlier streams leave room for it. An eighth of the
    /// places remains for the unary calls that are in flight. A new connection may not know its limit
    /// yet, so `at_most` is that of an earlier one.
    #[inline]
    pub(super) fn claim(&mut self, is_stream: bool, at_most: usize) -> bool {
        let streams = &self.entry.streams;
        self.is_stream = is_stream;
        let before = if is_stream {
            streams.fetch_add(1, Ordering::Relaxed)
        } else {
            streams.load(Ordering::Relaxed)
        };
        before == 0 || {
            let max = C::max_calls(&self.connection).min(at_most);
            before < max - max / 8
        }
    }

    /// Undoes [`claim`](Self::claim).
    #[inline]
    pub(super) fn unclaim(&mut self) {
        if std::mem::take(&mut self.is_stream) {
            self.entry.streams.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub(super) const fn entry(&self) -> &Arc<Entry<C>> {
        &self.entry
    }

    /// Records that the call was answered. The connection then counts as useful, even if the server closes it early.
    pub(super) const fn answered(&mut self) {
        self.answered = true;
    }

    /// Returns whether this is the first call to report the loss of its connection. All calls on a lost connection count as one failure.
    pub(super) fn is_first_lost(&self) -> bool {
        self.entry
            .counted_attempt
            .swap(self.attempt, Ordering::Relaxed)
            != self.attempt
    }

    /// Waits up to `limit` for the end of the connection. Returns whether the connection accepts no new calls. In that case, later calls
    /// use a new connection.
    pub(super) async fn is_over(&self, limit: Duration) -> bool {
        match timeout(limit, C::closed(&self.connection)).await {
            Ok(reason) => {
                self.entry.closed(self.attempt, reason);
                true
            }
            Err(_) => false,
        }
    }
}

impl<C: Connect> Drop for Lease<C> {
    fn drop(&mut self) {
        self.unclaim();
        let mut state = self.entry.lock();
        state
            .slot
            .release(self.attempt, self.answered, Instant::now);
        if self.has_failed.is_none() {
            state.health.suspect(Instant::now());
        }
        if self.attempt != state.slot.attempt() {
            return;
        }
        match (self.has_failed, self.waits_since) {
            _ if self.deadline.is_some_and(|it| Instant::now() >= it) => {
                state.health.ejection.end(true, Instant::now)
            }
            (Some(has_failed), _) => state.health.ejection.end(has_failed, Instant::now),
            (None, Some(since)) => state.health.ejection.given_up(since, Instant::now()),
            (None, _) => {}
        }
    }
}
