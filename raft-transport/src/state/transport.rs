//! [`TransportState`]: the state that all handles of a transport share; and [`PeerState`], the state of one member.

use std::{
    any::Any,
    collections::HashMap,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Waker,
    time::Duration,
};

use blixard_rpc::{Result, Status, call::KeyId, internal::LogLimiter, runner::Mode};
use tokio::{sync::watch, task::AbortHandle, time::Instant};

use crate::{
    class::{Class, Purpose},
    config::TransportConfig,
    engine::{Dropped, Engine, Event},
    health::{Health, Standing},
    member::{Member, MemberId},
    network::{Link, Network, Pools},
    schedule::{
        Heartbeats,
        lane::{Drops, Lane, Next},
        rate::Rate,
    },
};

use super::{
    counts::{ClassCounts, RefusedCounts},
    incoming_snapshot::IncomingSnapshot,
    snapshot_directory::SnapshotDirectory,
};

/// State that all handles of a transport share.
pub(crate) struct TransportState {
    pub(crate) config: TransportConfig,
    pub(crate) mode: watch::Sender<Mode>,
    pub(crate) common: Arc<Common>,
    pub(crate) refused: RefusedCounts,
    pub(crate) snapshots: SnapshotDirectory,
    members: RwLock<HashMap<MemberId, Arc<PeerState>>>,
    /// Number of changes to the members. Streams compare it, to look their sender up again only after a change.
    version: AtomicU64,
    sink: Mutex<Option<Weak<dyn EventSink>>>,
    /// This member as a caller of its own services. It is `Memory` until the member learns its identity.
    pub(crate) own: Mutex<blixard_rpc::Peer>,
}

/// State that the transports of several groups have in common.
pub(crate) struct Common {
    pub(crate) pools: Pools,
    pub(crate) rate: Mutex<Rate>,
    groups: Mutex<Vec<Weak<TransportState>>>,
}

impl Common {
    pub(crate) fn new(config: &TransportConfig, network: Network) -> Arc<Self> {
        Arc::new(Self {
            pools: Pools::new(network, config.redial),
            rate: Mutex::new(Rate::new(config.snapshot.bytes_per_second, Instant::now())),
            groups: Mutex::default(),
        })
    }

    /// Returns the members of all groups.
    pub(crate) fn peers(&self) -> Vec<Arc<PeerState>> {
        let groups = lock(&self.groups).clone();
        groups
            .iter()
            .filter_map(Weak::upgrade)
            .flat_map(|it| it.peers())
            .collect()
    }

    /// Returns the members of all groups that use the connections to `member`.
    fn users_of(&self, member: &Member) -> Vec<Arc<PeerState>> {
        let mut peers = self.peers();
        peers.retain(|it| it.member.shares_address(member) && !it.ended.load(Ordering::Acquire));
        peers
    }
}

/// Handle that a transport and its peers share. Dropping the last one stops all background tasks.
pub(crate) struct Handle(pub(crate) Arc<TransportState>);

impl Drop for Handle {
    fn drop(&mut self) {
        for peer in self.0.peers() {
            peer.end(&self.0);
        }
    }
}

/// Receiver of events: the part of [`Engine`] that does not depend on its type.
pub(crate) trait EventSink: Send + Sync {
    fn event(&self, event: Event);

    #[cfg_attr(
        not(feature = "openraft-0-10"),
        allow(dead_code, reason = "only one adapter has such state")
    )]
    fn adapter_state(&self) -> Option<Arc<dyn Any + Send + Sync>>;
}

impl<E: Engine> EventSink for E {
    fn event(&self, event: Event) {
        Engine::event(self, event);
    }

    fn adapter_state(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        Engine::adapter_state(self)
    }
}

impl TransportState {
    pub(crate) fn new(config: TransportConfig, common: &Arc<Common>) -> Arc<Self> {
        let state = Arc::new(Self {
            mode: watch::Sender::new(config.mode),
            common: Arc::clone(common),
            refused: RefusedCounts::default(),
            snapshots: SnapshotDirectory::new(&config),
            members: RwLock::default(),
            version: AtomicU64::new(0),
            sink: Mutex::default(),
            own: Mutex::new(blixard_rpc::Peer::Memory),
            config,
        });
        let mut groups = lock(&common.groups);
        groups.retain(|it| it.strong_count() > 0);
        groups.push(Arc::downgrade(&state));
        state
    }

    pub(crate) fn mode(&self) -> Mode {
        *self.mode.borrow()
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub(crate) fn peer(&self, id: MemberId) -> Option<Arc<PeerState>> {
        self.read().get(&id).cloned()
    }

    pub(crate) fn peers(&self) -> Vec<Arc<PeerState>> {
        let mut peers: Vec<_> = self.read().values().cloned().collect();
        peers.sort_by_key(|peer| peer.member.id);
        peers
    }

    /// Returns the member that matches the authenticated caller. A key takes precedence over the names in a certificate.
    pub(crate) fn identify(&self, caller: &blixard_rpc::Peer) -> Option<Arc<PeerState>> {
        let members = self.read();
        let by_key = KeyId::of(caller)
            .find_map(|key| members.values().find(|peer| peer.member.keys.has(&key)));
        by_key
            .or_else(|| members.values().find(|peer| peer.member.is(caller)))
            .cloned()
    }

    /// Adds or replaces a member.
    ///
    /// # Errors
    /// Returns `INVALID_ARGUMENT` if another member has the same key or certificate name.
    pub(crate) fn set_member(&self, member: Member) -> Result<()> {
        let peer = Arc::new(PeerState::new(member, self));
        let replaced = {
            let mut members = self.members.write().unwrap_or_else(PoisonError::into_inner);
            let member = &peer.member;
            let duplicate = members
                .values()
                .find(|other| other.member.id != member.id && other.member.shares_identity(member));
            if let Some(duplicate) = duplicate {
                return Err(Status::invalid_argument(format!(
                    "members {} and {} have a key or a certificate name in common: a caller with this identity could be either member",
                    duplicate.member.id, member.id
                )));
            }
            if members
                .get(&member.id)
                .is_some_and(|known| known.member == *member)
            {
                return Ok(());
            }
            members.insert(member.id, peer)
        };
        self.version.fetch_add(1, Ordering::Release);
        if let Some(replaced) = replaced {
            replaced.end(self);
            // The new state starts with the standing `Up`, so the engine must learn about the change.
            for class in Class::ALL {
                let state = replaced.class(class);
                if lock(&state.call_health)
                    .reported
                    .max(lock(&state.lane).reported)
                    != Standing::Up
                {
                    self.report(Event::Standing {
                        peer: replaced.id(),
                        class,
                        standing: Standing::Up,
                    });
                }
            }
        }
        Ok(())
    }

    pub(crate) fn remove_member(&self, id: MemberId) {
        let removed = {
            let mut members = self.members.write().unwrap_or_else(PoisonError::into_inner);
            members.remove(&id)
        };
        if let Some(removed) = removed {
            self.version.fetch_add(1, Ordering::Release);
            removed.end(self);
        }
    }

    /// Sets the receiver of events, unless an earlier one still exists.
    pub(crate) fn set_sink(&self, sink: Weak<dyn EventSink>) {
        let mut known = lock(&self.sink);
        if known.as_ref().is_none_or(|it| it.strong_count() == 0) {
            *known = Some(sink);
        }
    }

    pub(crate) fn sink(&self) -> Option<Arc<dyn EventSink>> {
        lock(&self.sink).as_ref()?.upgrade()
    }

    pub(crate) fn report(&self, event: Event) {
        if let Some(sink) = self.sink() {
            sink.event(event);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, HashMap<MemberId, Arc<PeerState>>> {
        self.members.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// State of one member.
pub(crate) struct PeerState {
    pub(crate) member: Member,
    links: [Link; Purpose::ALL.len()],
    classes: [ClassState; Class::ALL.len()],
    /// Snapshot that the member is uploading.
    pub(crate) upload: Mutex<Option<Arc<IncomingSnapshot>>>,
    pub(crate) ended: AtomicBool,
    common: Arc<Common>,
    /// Time of the last reconnection that a call from the member has triggered, and the minimum time until the next one.
    last_redial: Mutex<Option<(Instant, Duration)>>,
}

/// State of one member in one class.
pub(crate) struct ClassState {
    pub(crate) counts: ClassCounts,
    failed_at: Mutex<Option<Instant>>,
    failure_line: LogLimiter<60>,
    /// Health according to calls and append streams.
    call_health: Mutex<Watched<Health>>,
    /// One-way messages, with their own health.
    lane: Mutex<Watched<Lane>>,
    /// Wakes the task that manages the lane's stream.
    pub(crate) lane_wake: tokio::sync::Notify,
    /// Wakes tasks that wait for room in the lane's queue.
    room: tokio::sync::Notify,
    pub(crate) task: OnceLock<AbortHandle>,
    /// Number of running calls, and the sum of their payload sizes.
    pub(crate) running_calls: Mutex<(usize, usize)>,
    /// Admission of heartbeats that await a response.
    pub(crate) heartbeats: Mutex<Heartbeats>,
    /// Number of streams that the member has opened. It numbers the streams.
    pub(crate) streams_opened: AtomicU64,
    /// Number of the newest stream that has delivered a valid batch. Batches of older streams are refused.
    pub(crate) newest_stream: AtomicU64,
    /// Time of the last request or message from the member.
    received_at: Mutex<Option<Instant>>,
    /// Held while a stream delivers messages to the engine, so that messages of an older stream never follow those of a newer one.
    pub(crate) delivery_lock: tokio::sync::Mutex<()>,
}

/// Numbers of queued messages and messages in flight in one class.
pub(crate) struct Queued {
    pub(crate) messages: usize,
    pub(crate) bytes: usize,
    pub(crate) in_flight: usize,
}

/// Value whose changes are reported to the engine and to waiting tasks.
struct Watched<T> {
    inner: T,
    /// Standing that was last reported to the engine.
    reported: Standing,
    /// Waker of the stream that waits for messages.
    stream_waker: Option<Waker>,
    /// Whether a task waits for room in the queue.
    room_awaited: bool,
}

impl<T> Watched<T> {
    const fn new(inner: T) -> Mutex<Self> {
        Mutex::new(Self {
            inner,
            reported: Standing::Up,
            stream_waker: None,
            room_awaited: false,
        })
    }
}

impl PeerState {
    fn new(member: Member, shared: &TransportState) -> Self {
        let links = Purpose::ALL.map(|purpose| shared.common.pools.link(&member, purpose));
        let classes = Class::ALL.map(|class| ClassState {
            counts: ClassCounts::default(),
            failed_at: Mutex::default(),
            failure_line: LogLimiter::new(),
            call_health: Watched::new(Health::new(shared.config.suspect_after)),
            lane: Watched::new(Lane::new(class, &shared.config)),
            lane_wake: tokio::sync::Notify::new(),
            room: tokio::sync::Notify::new(),
            task: OnceLock::new(),
            running_calls: Mutex::default(),
            heartbeats: Mutex::default(),
            streams_opened: AtomicU64::new(0),
            newest_stream: AtomicU64::new(0),
            received_at: Mutex::default(),
            delivery_lock: tokio::sync::Mutex::new(()),
        });
        Self {
            member,
            links,
            classes,
            upload: Mutex::default(),
            ended: AtomicBool::new(false),
            common: Arc::clone(&shared.common),
            last_redial: Mutex::default(),
        }
    }

    pub(crate) const fn id(&self) -> MemberId {
        self.member.id
    }

    pub(crate) const fn class(&self, class: Class) -> &ClassState {
        &self.classes[class.index()]
    }

    pub(crate) const fn link(&self, purpose: Purpose) -> &Link {
        &self.links[purpose.index()]
    }

    /// Returns the standing in this class: the worse one of calls and one-way messages.
    pub(crate) fn standing(&self, class: Class) -> Standing {
        let now = Instant::now();
        let state = self.class(class);
        let call_health = lock(&state.call_health).inner.check(now);
        call_health.max(lock(&state.lane).inner.check(now))
    }

    /// Logs the cause of a failure if another one has preceded it. Single failures are normal, for example when the mode changes.
    pub(crate) fn log_failure(&self, shared: &TransportState, class: Class, status: &Status) {
        let state = self.class(class);
        let before = lock(&state.failed_at).replace(Instant::now());
        if before.is_some_and(|at| at.elapsed() < REPEATED_WITHIN)
            && let Some(suppressed) = state.failure_line.permit()
        {
            let (cluster, peer, class) = (&shared.config.cluster, self.id(), class.name());
            tracing::warn!(cluster, peer, class, suppressed, %status, "requests to a member fail repeatedly");
        }
    }

    /// Records received messages.
    pub(crate) fn received(&self, class: Class, messages: usize, bytes: usize) {
        let state = self.class(class);
        state.counts.received(messages, bytes);
        *lock(&state.received_at) = Some(Instant::now());
    }

    /// Returns the time of the last request or message from the member.
    pub(crate) fn received_at(&self, class: Class) -> Option<Instant> {
        *lock(&self.class(class).received_at)
    }

    /// Returns the smoothed round-trip time of acknowledgements.
    pub(crate) fn round_trip(&self, class: Class) -> Option<Duration> {
        let state = self.class(class);
        let call_health = lock(&state.call_health).inner.round_trip();
        call_health.or_else(|| lock(&state.lane).inner.health().round_trip())
    }

    /// Returns the time of the last acknowledgement on the connection for this purpose.
    fn answered_at(&self, purpose: Purpose) -> Option<Instant> {
        let classes = Class::ALL.iter().filter(|it| it.purpose() == purpose);
        let answered = classes.flat_map(|class| {
            let state = self.class(*class);
            let call_health = lock(&state.call_health).inner.acked_at();
            [call_health, lock(&state.lane).inner.health().acked_at()]
        });
        answered.flatten().max()
    }

    /// Returns the numbers of queued messages and messages in flight.
    pub(crate) fn queued(&self, class: Class) -> Queued {
        let state = self.class(class);
        let lane = lock(&state.lane);
        let (in_flight, _) = lane.inner.in_flight();
        let queue = lane.inner.queue();
        Queued {
            messages: queue.len(),
            bytes: queue.bytes(),
            in_flight: in_flight + lock(&state.running_calls).0,
        }
    }

    /// Changes the health of calls, and reports a new standing to the engine.
    pub(crate) fn update_health<T>(
        &self,
        shared: &TransportState,
        class: Class,
        change: impl FnOnce(&mut Health) -> T,
    ) -> T {
        let mut watched = lock(&self.class(class).call_health);
        let value = change(&mut watched.inner);
        let standing = watched.inner.standing();
        let before = std::mem::replace(&mut watched.reported, standing);
        drop(watched);
        self.report_standing(shared, class, before, standing);
        value
    }

    /// Returns what to send next on a stream of the lane. Stores `waker` if there is nothing to send yet.
    pub(crate) fn lane_next(
        &self,
        shared: &TransportState,
        class: Class,
        stream: u64,
        waker: &Waker,
    ) -> Next {
        self.lane(
            shared,
            class,
            |lane| lane.next(Instant::now(), stream),
            |stream_waker, next| {
                if matches!(next, Next::Wait(_))
                    && !stream_waker
                        .as_ref()
                        .is_some_and(|stream_waker| stream_waker.will_wake(waker))
                {
                    *stream_waker = Some(waker.clone());
                }
            },
        )
    }

    /// Waits until the lane's queue is at most half full.
    pub(crate) async fn room(&self, class: Class) {
        let state = self.class(class);
        loop {
            let mut notified = pin!(state.room.notified());
            // Registered before the check, so that a notification between the check and the wait is not missed.
            notified.as_mut().enable();
            {
                let mut lane = lock(&state.lane);
                if lane.inner.queue().has_room() {
                    return;
                }
                lane.room_awaited = true;
            }
            notified.await;
        }
    }

    /// Changes the lane, reports the effects to the engine, and wakes the stream if there is something to send.
    pub(crate) fn with_lane<T>(
        &self,
        shared: &TransportState,
        class: Class,
        change: impl FnOnce(&mut Lane) -> T,
    ) -> T {
        let mut woken = None;
        let value = self.lane(
            shared,
            class,
            |lane| {
                let value = change(lane);
                (value, lane.has_next())
            },
            |stream_waker, (_, has_next)| {
                if *has_next {
                    woken = stream_waker.take();
                }
            },
        );
        if let Some(stream_waker) = woken {
            stream_waker.wake();
        }
        value.0
    }

    /// Changes the lane, and reports the effects to the engine after the lock is released. `stream_waker` can update the waker under the
    /// lock.
    fn lane<T>(
        &self,
        shared: &TransportState,
        class: Class,
        change: impl FnOnce(&mut Lane) -> T,
        stream_waker: impl FnOnce(&mut Option<Waker>, &T),
    ) -> T {
        let mut watched = lock(&self.class(class).lane);
        let value = change(&mut watched.inner);
        stream_waker(&mut watched.stream_waker, &value);
        let drops = watched.inner.take_drops();
        let standing = watched.inner.health().standing();
        let before = std::mem::replace(&mut watched.reported, standing);
        let has_room = watched.room_awaited && watched.inner.queue().has_room();
        watched.room_awaited &= !has_room;
        drop(watched);
        if has_room {
            self.class(class).room.notify_waiters();
        }
        let Drops {
            stale,
            superseded,
            cut,
            down,
        } = drops;
        for (reason, messages) in [
            (Dropped::Stale, stale),
            (Dropped::Superseded, superseded),
            (Dropped::Cut, cut),
            (Dropped::Down, down),
        ] {
            self.dropped(shared, class, reason, messages);
        }
        self.report_standing(shared, class, before, standing);
        value
    }

    pub(crate) fn dropped(
        &self,
        shared: &TransportState,
        class: Class,
        reason: Dropped,
        messages: usize,
    ) {
        if messages == 0 {
            return;
        }
        self.class(class).counts.dropped(reason).add(messages);
        shared.report(Event::Dropped {
            peer: self.id(),
            class,
            messages,
            reason,
        });
    }

    fn report_standing(
        &self,
        shared: &TransportState,
        class: Class,
        before: Standing,
        standing: Standing,
    ) {
        // After a replacement, the engine knows another state by this id.
        if before == standing || self.ended.load(Ordering::Acquire) {
            return;
        }
        let peer = self.id();
        if standing == Standing::Down {
            tracing::info!(peer, class = class.name(), "a member is down");
        } else {
            tracing::debug!(
                peer,
                class = class.name(),
                standing = standing.name(),
                "the standing of a member has changed"
            );
        }
        shared.report(Event::Standing {
            peer,
            class,
            standing,
        });
    }

    /// Records a call from the member, which shows that it is running. If the member was down, running back-offs end.
    ///
    /// This happens at most once per second, because the member may reach this node while this node cannot reach the member.
    ///
    /// A member that was killed and has restarted does not know the old connection, and this node would notice that only after seconds.
    /// Connections without a recent acknowledgement in any class are therefore closed.
    pub(crate) fn record_contact(&self, shared: &TransportState) {
        let is_away = Class::ALL
            .into_iter()
            .any(|class| self.standing(class) == Standing::Down);
        if !is_away {
            return;
        }
        let now = Instant::now();
        let redial = {
            let mut last = lock(&self.last_redial);
            let pause = match *last {
                Some((at, pause)) if now.saturating_duration_since(at) < pause => return,
                // The previous attempt had no success. On a slow path, an attempt may need more time than it was given.
                Some((at, pause)) if self.answered_at(Purpose::Calls) < Some(at) => pause * 2,
                _ => REDIAL_INTERVAL,
            };
            *last.insert((now, pause.min(LONGEST_REDIAL_INTERVAL)))
        };
        // This is done for all groups at once, so that none of them closes the connection that another one has just opened.
        let users = self.common.users_of(&self.member);
        users
            .iter()
            .for_each(|it| *lock(&it.last_redial) = Some(redial));
        for purpose in Purpose::ALL {
            let answered = users.iter().filter_map(|it| it.answered_at(purpose)).max();
            let is_silent = answered
                .is_some_and(|at| now.saturating_duration_since(at) >= shared.config.suspect_after);
            self.link(purpose).redial(is_silent);
            if is_silent {
                users.iter().for_each(|it| it.link(purpose).end_streams());
            }
        }
        for class in Class::ALL {
            self.with_lane(shared, class, Lane::heard);
            self.class(class).lane_wake.notify_one();
        }
    }

    /// Ends all activity for the member, because it was removed or replaced.
    pub(crate) fn end(&self, shared: &TransportState) {
        self.ended.store(true, Ordering::Release);
        for class in Class::ALL {
            let state = self.class(class);
            if let Some(task) = state.task.get() {
                task.abort();
            }
            let dropped = self.with_lane(shared, class, Lane::retire);
            self.dropped(shared, class, Dropped::Removed, dropped);
        }
        self.release_links();
    }

    /// Ends append streams, and closes the connections after their last call unless they have another user.
    fn release_links(&self) {
        let users = self.common.users_of(&self.member);
        for link in &self.links {
            link.release(&self.member, users.iter().map(|it| &it.member));
        }
    }
}

impl Drop for PeerState {
    fn drop(&mut self) {
        if !*self.ended.get_mut() {
            // This state was never added to the members, so the connections may belong to another state.
            return;
        }
        // A call that was waiting for a connection when the state ended may have opened another one.
        self.release_links();
    }
}

/// Minimum time between reconnections that calls from an unreachable member trigger.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum of this time. It doubles while the member does not answer.
const LONGEST_REDIAL_INTERVAL: Duration = Duration::from_secs(8);

/// Time within which a second failure counts as repeated.
const REPEATED_WITHIN: Duration = Duration::from_secs(120);

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Failure;

    /// A pool gives such a connection up too, but only after several election timeouts.
    #[tokio::test(start_paused = true)]
    async fn a_call_of_a_member_that_is_down_closes_its_silent_connection() {
        let config = TransportConfig::new("orders", 1);
        let shared = TransportState::new(config.clone(), &Common::new(&config, Network::new()));
        shared.set_member(Member::new(2)).unwrap();
        let peer = shared.peer(2).unwrap();
        peer.update_health(&shared, Class::Election, |health| {
            health.sent(Instant::now(), 1, 1);
            health.acked(Instant::now(), Duration::ZERO, 1, 1);
        });
        tokio::time::sleep(shared.config.suspect_after).await;
        let closed_after_contact = || {
            peer.record_contact(&shared);
            Purpose::ALL.map(|it| peer.link(it).closed_connections())
        };
        assert_eq!(closed_after_contact(), [0, 0]);
        peer.update_health(&shared, Class::Election, |it| {
            it.failed(Instant::now(), Failure::Dial)
        });
        assert_eq!(closed_after_contact(), [1, 0]);
    }
}
