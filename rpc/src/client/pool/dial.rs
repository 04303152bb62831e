//! The task of an [`Entry`], which opens its connection, logs in, and watches the connection until it ends.

use std::{
    error::Error as _,
    future::pending,
    mem::DropGuard,
    sync::{Arc, OnceLock, Weak, atomic::Ordering},
    time::Duration,
};

use futures_util::FutureExt as _;

use super::{
    config::PoolConfig,
    entry::{Entry, Events},
    slot::REFUSED_WITHIN,
};
use crate::{
    call::{
        Channel, Connect, Dispatch as _, GRACE, Refused, Silent,
        connection::{self, Counts, Health, Monitored, Surroundings, Tick, Timings, monitor},
    },
    message::{Code, Status},
    platform::{
        Instant, after, random_u64, sleep, sleep_until, spawn,
        text::{OneLine, no_answer},
        timeout,
    },
};

impl<C: Connect> Entry<C> {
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
}

/// Times until which a failed attempt to connect is repeated while the calls keep waiting.
struct Retries {
    refused_until: Option<Instant>,
    /// Applies only to attempts without an answer.
    silent_until: Option<Instant>,
}

/// Follows an attempt with the next one, unless a call or an eviction comes first.
async fn redial<C: Connect>(
    entry: Weak<Entry<C>>,
    attempt: u64,
    lasted: Option<Duration>,
    restart_time: Duration,
) -> Option<()> {
    let delay = {
        let entry = entry.upgrade()?;
        entry
            .lock()
            .slot
            .redial_delay(lasted, &entry.config, random_u64())
    };
    sleep(delay).await;
    let entry = entry.upgrade()?;
    let next = entry.lock().slot.redial(attempt, Instant::now())?;
    entry.dial(next, restart_time);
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
