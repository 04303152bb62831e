//! [`Entry`]: the connection to one address, and the lock around its state. The state machine in [`slot`](super::slot) decides when the
//! connection is opened and given up. `dial` runs its task, and `lease` lends it to calls.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{sync::Notify, task::JoinHandle};

use super::{
    config::PoolConfig,
    hooks::{Hooks, Login},
    slot::Slot,
};
use crate::{
    call::{
        Connect, Dispatch as _,
        connection::{ChannelState, Destination, Health, NetworkPath, Timings},
    },
    message::{Result, Status},
    platform::{Handle, Instant, lock, random_u64},
};

pub(super) struct Entry<C: Connect> {
    pub(super) peer: C::Peer,
    pub(super) connect: Arc<C>,
    pub(super) config: PoolConfig,
    state: Mutex<State<C::Connection>>,
    pub(super) events: Arc<Events>,
    pub(super) destination: Destination,
    /// Number of calls in flight that may be streams.
    pub(super) streams: AtomicUsize,
    /// Next connection to the same address, for the calls that find this one full of streams.
    pub(super) further: OnceLock<Arc<Self>>,
}

pub(super) struct State<K> {
    pub(super) slot: Slot<K>,
    pub(super) health: Health,
    /// Time of a member's connection, until its first probe has ended. The server may not even have admitted it.
    pub(super) unchecked_since: Option<Instant>,
    /// The task that opens or watches the connection.
    pub(super) task: Option<JoinHandle<()>>,
    /// The calls of the last login. They survive a silence and an idle time, until the next connection begins its own.
    pub(super) login: Option<Login>,
}

/// Events of all entries of one channel.
#[derive(Default)]
pub(super) struct Events {
    pub(super) destination: Destination,
    /// Whether the channel is a group that has a choice.
    pub(super) checks_health: AtomicBool,
    /// Number of calls of [`used`](Self::used), and their notification.
    pub(super) uses: AtomicU64,
    pub(super) on_use: Notify,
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

impl<C: Connect> Entry<C> {
    pub(super) fn new(
        peer: C::Peer,
        connect: Arc<C>,
        mut config: PoolConfig,
        events: Arc<Events>,
    ) -> Self {
        let has_offer = connect.stays_connected();
        if has_offer {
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
                slot: Slot::new(Instant::now(), has_offer),
                task: None,
                health: Health::new(Timings::GROUP, Instant::now()),
                unchecked_since: None,
                login: None,
            }),
            events,
            streams: AtomicUsize::new(0),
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
        known.unwrap_or_else(|| self.lock().slot.state())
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
        self.remove(Slot::evict)
    }

    /// Evicts the connection, and ends an offer of services.
    pub(super) fn withdraw(&self) -> Option<JoinHandle<()>> {
        self.remove(Slot::withdraw)
    }

    /// Lets the next call renew an offer that was withdrawn.
    pub(super) fn renew(&self) {
        self.lock().slot.renew();
    }

    fn remove(&self, reset: fn(&mut Slot<C::Connection>)) -> Option<JoinHandle<()>> {
        // The slot is reset and the task is taken under one lock. The result of the aborted task is then ignored instead of being counted
        // as a failed attempt, and the task of a later attempt cannot be aborted by mistake.
        let (task, discarded, login) = {
            let mut state = self.lock();
            reset(&mut state.slot);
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

    /// Records that the connection of this attempt accepts no new calls.
    pub(super) fn closed(&self, attempt: u64, reason: Status) {
        let (config, now, random) = (&self.config, Instant::now(), random_u64());
        self.events.lost.store(true, Ordering::Relaxed);
        self.change(|slot| slot.closed(attempt, reason, config, now, random));
    }

    /// Changes the slot. A connection that the slot discards is dropped after the lock is released.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Slot<C::Connection>) -> T) -> T {
        let (value, discarded) = {
            let mut state = self.lock();
            (change(&mut state.slot), state.slot.take_discarded())
        };
        drop(discarded);
        self.destination.publish(None);
        value
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State<C::Connection>> {
        lock(&self.state)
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
}

impl<C: Connect> Drop for Entry<C> {
    fn drop(&mut self) {
        let state = self.state.get_mut();
        if let Some(task) = &state.unwrap_or_else(PoisonError::into_inner).task {
            task.abort();
        }
    }
}
