//! [`Target`]: the connections of one channel. A peer has one connection, or one connection to each address of its name.

use std::{
    mem::{self, DropGuard},
    pin::pin,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use super::{
    config::PoolConfig,
    entry::{Entry, Events},
    lease::{Answer, Lease},
};
use crate::{
    call::{
        Connect, Dispatch, Expiry, Method, Side, Tried, Wait,
        connection::{ChannelState, Destination},
        oneway::Deliveries,
        retry::Throttle,
    },
    message::{Code, Codec, Result, ServiceDescriptor, Status},
    platform::{
        Instant, after, lock, random_u64, spawn,
        text::{LogLimiter, OneLine},
        timeout, timeout_at,
    },
};

/// Interval at which a name is looked up again while there are calls.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Minimum interval between two runs of [`Target::maintain`].
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of connected addresses of a name. Further addresses are ignored.
pub(crate) const MAX_ADDRESSES: usize = 256;

/// Maximum number of connections to one address.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 256;

/// Number of concurrent calls to one address above which no further connection is opened. By
/// default, an iroh server allows a peer as many.
const MAX_CALLS_PER_ADDRESS: usize = 16_384;

/// Admits one more connection, which is already included in the count. If the pool is full, an idle connection is closed, provided that a
/// call waits for the new connection.
pub(super) type Admit = Box<dyn Fn(HasWaiter) -> Result<()> + Send + Sync>;

/// Whether a call waits for the connection.
pub(super) type HasWaiter = bool;

pub(super) struct Target<C: Connect> {
    pub(super) peer: C::Peer,
    connect: Arc<C>,
    config: PoolConfig,
    restart_time: Duration,
    admit: Admit,
    pub(super) events: Arc<Events>,
    pub(super) destination: Destination,
    addressing: Addressing<C>,
    /// The member that has got the last one-way call that keeps its order.
    pub(super) ordered_member: Mutex<Weak<Entry<C>>>,
    /// Whether a channel was closed, and no call has needed a connection since. Nothing is dialled in the background then.
    pub(super) is_closed: AtomicBool,
    /// Limits the retries of calls to this peer.
    pub(super) throttle: Throttle,
    /// Number of request bytes that are buffered for sending calls to this peer again.
    pub(super) kept_bytes: Arc<AtomicUsize>,
}

enum Addressing<C: Connect> {
    /// The peer is a single address.
    Single(Arc<Entry<C>>),
    /// The peer is a name. Calls are balanced over its addresses.
    Named(Mutex<Addresses<C>>),
}

/// The addresses of a name.
struct Addresses<C: Connect> {
    entries: Vec<Arc<Entry<C>>>,
    look_up: LookUp,
    /// Time of the last lookup, successful or not.
    last_lookup: Option<Instant>,
    /// Number of consecutive failed lookups.
    failures: u32,
    next_maintenance: Instant,
}

enum LookUp {
    /// The program sets the addresses: they are the members of a group.
    Never,
    Done,
    Running,
    Failed {
        reason: Status,
        until: Instant,
    },
}

/// Result of a request for a connection.
enum Acquired<C: Connect> {
    Lease(Lease<C>),
    /// The call must wait for an attempt to connect.
    Connecting,
    /// The open connections are avoided, and the call waits until this time for a better one.
    Expecting(Instant),
    /// The call must wait for the lookup of the name.
    LookingUp,
}

impl<C: Connect> Target<C> {
    pub(super) fn new(
        peer: C::Peer,
        connect: Arc<C>,
        config: PoolConfig,
        restart_time: Duration,
        admit: Admit,
    ) -> Self {
        let events = Arc::<Events>::default();
        let addressing = if connect.resolve(&peer).is_some() {
            Addressing::Named(Mutex::new(Addresses {
                entries: Vec::new(),
                look_up: LookUp::Done,
                last_lookup: None,
                failures: 0,
                next_maintenance: Instant::now(),
            }))
        } else {
            let (peer, connect) = (peer.clone(), Arc::clone(&connect));
            Addressing::Single(Arc::new(Entry::new(
                peer,
                connect,
                config,
                Arc::clone(&events),
            )))
        };
        Self {
            peer,
            connect,
            config,
            restart_time,
            admit,
            destination: events.destination.clone(),
            events,
            addressing,
            ordered_member: Mutex::default(),
            is_closed: AtomicBool::new(false),
            throttle: Throttle::new(),
            kept_bytes: Arc::default(),
        }
    }

    /// Returns a lease of a connection. Opens a connection if necessary.
    ///
    /// # Errors
    /// Returns the reason why there is no connection, or `DEADLINE_EXCEEDED` if the deadline passes first.
    pub(super) async fn connected(
        self: &Arc<Self>,
        method: &Method,
        deadline: Option<Instant>,
        (wait, channel): (Wait, &Deliveries),
    ) -> Result<Lease<C>> {
        let mut expiry = Expiry::new(method.clone(), Side::Connect, deadline, None)?;
        // Limits the rate of attempts if the back-off is zero.
        let mut earliest = Instant::now() + Wait::PAUSE;
        let (mut has_waited, mut refusal) = (false, None);
        loop {
            // The listener is registered before the entries are checked. An event between the check and the wait is therefore not missed.
            let changed = self.destination.changed().notified();
            // `close` waits for one-way calls, and ends the wait of all others.
            let check_open = || match method.descriptor() {
                Some(method) if method.oneway => Ok(()),
                _ => channel.check_open(),
            };
            check_open()?;
            self.is_closed.store(false, Ordering::SeqCst);
            let acquired = self.acquire(has_waited);
            if let (Ok(Acquired::Connecting | Acquired::LookingUp), Err(closed)) =
                (&acquired, check_open())
            {
                // `close` may have missed the attempt that this call has just begun.
                self.is_closed.store(true, Ordering::SeqCst);
                self.evict();
                return Err(closed);
            }
            let retry_at = (wait != Wait::No).then(|| self.hurry()).flatten();
            let mut expected = None;
            match acquired {
                Ok(Acquired::Expecting(until)) => expected = Some(until),
                Ok(Acquired::Lease(lease)) => return Ok(lease),
                Ok(Acquired::Connecting) => has_waited = true,
                Ok(Acquired::LookingUp) => {}
                Err(status) if wait == Wait::Yes && status.code() == Code::Unavailable => {
                    refusal = Some(status);
                }
                Err(status) => return Err(status),
            }
            let changed = async {
                if let Some(until) = expected {
                    let _ = timeout_at(until, changed).await;
                } else if let Some(at) = retry_at.filter(|_| wait == Wait::Yes) {
                    if timeout_at(at.max(earliest), changed).await.is_err() {
                        (has_waited, earliest) = (false, Instant::now() + Wait::PAUSE);
                    }
                } else {
                    changed.await;
                }
                Ok(())
            };
            expiry
                .run(pin!(changed))
                .await
                .map_err(|status| self.connect_expired(&status, refusal.as_ref()))?;
        }
    }

    /// Replaces the lease of a connection that is full of streams. If there is no further connection,
    /// the call keeps `full` and waits for a place on it.
    pub(super) async fn overflow(
        self: &Arc<Self>,
        mut full: Lease<C>,
        method: &Method,
        deadline: Option<Instant>,
        channel: &Deliveries,
    ) -> Lease<C> {
        static FULL: LogLimiter = LogLimiter::new();
        // Each connection with an offer would be another session of this peer.
        if self.connect.stays_connected() {
            return full;
        }
        full.unclaim();
        let max_calls = C::max_calls(&full.connection).max(1);
        let allowed = self.config.max_connections.min(MAX_CONNECTIONS_PER_ADDRESS);
        let mut entry = Arc::clone(full.entry());
        for _ in 1..MAX_CALLS_PER_ADDRESS.div_ceil(max_calls).min(allowed) {
            entry = Arc::clone(
                entry
                    .further
                    .get_or_init(|| self.new_entry(entry.peer.clone())),
            );
            let lease = match entry.try_acquire() {
                Some(lease) => Ok(lease),
                None if entry.is_turned_away() => break,
                None => {
                    Arc::new(self.member(Arc::clone(&entry)))
                        .connected(method, deadline, (Wait::No, channel))
                        .await
                }
            };
            let Ok(mut lease) = lease else { break };
            if lease.claim(method.may_stream(), max_calls) {
                return lease;
            }
        }
        if !full.claim(method.may_stream(), max_calls)
            && let Some(left_out) = FULL.permit()
        {
            tracing::warn!(
                peer = ?entry.peer, max_calls, left_out,
                "streams fill all connections that the pool can open, so calls may wait: end \
                 streams, or raise the server's limit on the calls of a connection"
            );
        }
        full
    }

    fn new_entry(&self, peer: C::Peer) -> Arc<Entry<C>> {
        Arc::new(Entry::new(
            peer,
            Arc::clone(&self.connect),
            self.config,
            Arc::clone(&self.events),
        ))
    }

    /// Returns the entries of all connections.
    pub(super) fn all_entries(&self) -> Vec<Arc<Entry<C>>> {
        self.entries()
            .iter()
            .flat_map(Entry::with_further)
            .cloned()
            .collect()
    }

    /// Shortens the back-offs for a call that waits, and returns the end of the first one.
    fn hurry(&self) -> Option<Instant> {
        let mut ends = Vec::from_iter(
            self.entries()
                .iter()
                .filter_map(|it| it.hurry(Wait::MAX_BACKOFF)),
        );
        if let Addressing::Named(addresses) = &self.addressing
            && let LookUp::Failed { until, .. } = &mut lock(addresses).look_up
        {
            *until = (*until).min(Instant::now() + Wait::MAX_BACKOFF);
            ends.push(*until);
        }
        ends.into_iter().min()
    }

    pub(super) fn state(&self) -> ChannelState {
        let best = self.entries().iter().map(|entry| entry.state()).min();
        match (best, &self.addressing) {
            (None, Addressing::Named(addresses)) => match &lock(addresses).look_up {
                LookUp::Never => no_members().to_state(),
                LookUp::Done => ChannelState::Idle,
                LookUp::Running => ChannelState::Connecting,
                LookUp::Failed { reason, .. } => self.lookup_failed(reason).to_state(),
            },
            (best, _) => best.unwrap_or(ChannelState::Idle),
        }
    }

    /// Replaces the addresses of a name, and ends its lookups.
    pub(super) fn set_members(&self, members: Vec<C::Peer>) {
        let Addressing::Named(addresses) = &self.addressing else {
            return;
        };
        let mut known = lock(addresses);
        known.look_up = LookUp::Never;
        self.events
            .checks_health
            .store(members.len() > 1, Ordering::Relaxed);
        let removed = self.replace(&mut known.entries, members);
        drop(known);
        removed
            .iter()
            .flat_map(Entry::with_further)
            .for_each(|entry| drop(entry.withdraw()));
        self.destination.publish(None);
    }

    /// Returns the target of one address. It shares the connection with this target.
    pub(super) fn member(self: &Arc<Self>, entry: Arc<Entry<C>>) -> Self {
        let group = Arc::clone(self);
        Self {
            peer: entry.peer.clone(),
            connect: Arc::clone(&self.connect),
            config: self.config,
            // The other members answer meanwhile, and the caller should learn of the failure.
            restart_time: Duration::ZERO,
            admit: Box::new(move |has_waiter| (group.admit)(has_waiter)),
            events: Arc::clone(&self.events),
            destination: entry.destination.clone(),
            addressing: Addressing::Single(entry),
            ordered_member: Mutex::default(),
            is_closed: AtomicBool::new(false),
            throttle: Throttle::new(),
            kept_bytes: Arc::clone(&self.kept_bytes),
        }
    }

    pub(super) const fn is_balanced(&self) -> bool {
        matches!(self.addressing, Addressing::Named(_))
    }

    /// Returns the first entry of each address.
    pub(super) fn entries(&self) -> Vec<Arc<Entry<C>>> {
        match &self.addressing {
            Addressing::Single(entry) => vec![Arc::clone(entry)],
            Addressing::Named(addresses) => lock(addresses).entries.clone(),
        }
    }

    /// Returns the codec in which calls should be encoded now: postcard if all addresses are known to
    /// support it. A call can move to an address without a connection, when it is too late to encode it again.
    pub(super) fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        // `connection` returns a clone, so that no lock is held while the connection determines its codec.
        let codec = |entry: &Arc<Entry<C>>| Some(entry.connection()?.terminal().codec(service));
        match &self.addressing {
            Addressing::Single(entry) => codec(entry).unwrap_or(Codec::Protobuf),
            Addressing::Named(_) => {
                let entries = self.entries();
                if !entries.is_empty()
                    && entries.iter().all(|it| codec(it) == Some(Codec::Postcard))
                {
                    Codec::Postcard
                } else {
                    Codec::Protobuf
                }
            }
        }
    }

    /// Removes all connections from the pool. Calls on them continue.
    pub(super) fn evict(&self) {
        for entry in self.all_entries() {
            entry.evict();
        }
    }

    /// Returns a lease of an open connection. For a name, this is the less busy of two connections that are chosen at random.
    pub(super) fn ready(self: &Arc<Self>) -> Option<Lease<C>> {
        self.ready_or(None)
    }

    /// Returns a lease for a one-way call that keeps its order. It follows the calls in flight, because at another member it would have
    /// to wait for their answers.
    pub(super) fn ready_in_order(self: &Arc<Self>) -> Option<Lease<C>> {
        let follows = self.is_balanced() && self.destination.oneway_calls_in_flight() > 1;
        let member = lock(&self.ordered_member).upgrade().filter(|_| follows);
        self.ready_or(member)
    }

    #[inline]
    fn ready_or(self: &Arc<Self>, preferred: Option<Arc<Entry<C>>>) -> Option<Lease<C>> {
        let addresses = match &self.addressing {
            Addressing::Single(entry) => return entry.try_acquire(),
            Addressing::Named(addresses) => addresses,
        };
        let mut addresses = lock(addresses);
        let now = Instant::now();
        let (chosen, all_open) = choose(&addresses.entries, now);
        let chosen = chosen
            .filter(|it| all_open || expected(it, &addresses.entries, now).is_none())
            .map(Arc::clone);
        let is_due = addresses
            .last_lookup
            .is_none_or(|at| now >= at + REFRESH_INTERVAL);
        if (is_due || !all_open) && chosen.is_some() && now >= addresses.next_maintenance {
            addresses.next_maintenance = now + MAINTENANCE_INTERVAL;
            let this = Arc::clone(self);
            spawn(async move { this.maintain() });
        }
        drop(addresses);
        preferred
            .filter(|entry| matches!(entry.load(now), Some((false, _))))
            .or(chosen)?
            .try_acquire()
    }

    /// Returns the connection to a healthy member that the earlier attempts of a call have not used.
    pub(super) fn untried(&self, tried: &Tried) -> Option<Lease<C>> {
        let tried = Some(lock(tried).clone()).filter(|it| !it.is_empty())?;
        let (mut entries, now) = (self.entries(), Instant::now());
        entries.retain(|it| {
            !tried.contains(&Arc::as_ptr(it).addr()) && matches!(it.load(now), Some((false, _)))
        });
        choose(&entries, now).0?.try_acquire()
    }

    fn acquire(self: &Arc<Self>, has_waited: bool) -> Result<Acquired<C>> {
        let (entries, is_looking_up) = match &self.addressing {
            Addressing::Single(entry) => (vec![Arc::clone(entry)], false),
            Addressing::Named(addresses) => self.addresses(addresses, has_waited)?,
        };
        let now = Instant::now();
        if entries.len() > 1
            && let (Some(best), _) = choose(&entries, now)
        {
            if let Some(until) = expected(best, &entries, now) {
                self.dial_missing(&entries);
                return Ok(Acquired::Expecting(until));
            }
            if let Some(lease) = best.try_acquire() {
                return Ok(Acquired::Lease(lease));
            }
        }
        let (mut waits, mut refusal) = (false, None::<Status>);
        for entry in &entries {
            match entry.acquire(has_waited) {
                Answer::Call(lease) => return Ok(Acquired::Lease(lease)),
                Answer::Wait => waits = true,
                Answer::Dial(attempt) => match self.dial(entry, attempt, true) {
                    Ok(()) => waits = true,
                    Err(status) => refusal = Some(status),
                },
                // A group is only unavailable while one member may return, whatever the others say about this client.
                Answer::Refuse(status) => {
                    if refusal.as_ref().is_none_or(|it| {
                        it.code() != Code::Unavailable && status.code() == Code::Unavailable
                    }) {
                        refusal = Some(status);
                    }
                }
            }
        }
        match refusal {
            _ if waits => Ok(Acquired::Connecting),
            Some(status) if !is_looking_up => Err(status),
            // The running lookup may find other addresses.
            _ => Ok(Acquired::LookingUp),
        }
    }

    fn dial(&self, entry: &Arc<Entry<C>>, attempt: u64, has_waiter: HasWaiter) -> Result<()> {
        if let Err(status) = (self.admit)(has_waiter) {
            // The refusal is recorded, so that calls that wait for another address do not request this connection again immediately.
            entry.dialled(attempt, Err(status.clone()), None);
            return Err(status);
        }
        entry.dial(attempt, self.restart_time);
        Ok(())
    }

    /// Returns the known addresses of a name and whether a lookup is running. Starts a lookup if it is due. Calls to working addresses do
    /// not wait for the lookup.
    ///
    /// # Errors
    /// Returns an error if the name cannot be looked up and no address is known.
    fn addresses(
        self: &Arc<Self>,
        addresses: &Mutex<Addresses<C>>,
        has_waited: bool,
    ) -> Result<(Vec<Arc<Entry<C>>>, bool)> {
        let mut addresses = lock(addresses);
        let now = Instant::now();
        let is_fresh = |at: Instant| has_waited || now < at + REFRESH_INTERVAL;
        let entries = addresses.entries.clone();
        match &addresses.look_up {
            LookUp::Never if entries.is_empty() => return Err(no_members()),
            LookUp::Never => return Ok((entries, false)),
            LookUp::Running => return Ok((entries, true)),
            LookUp::Failed { reason, until } if now < *until => {
                // The addresses of the last successful lookup may still be valid.
                return if entries.is_empty() {
                    Err(self.lookup_failed(reason))
                } else {
                    Ok((entries, false))
                };
            }
            LookUp::Done
                if addresses.last_lookup.is_some_and(is_fresh) && !self.events.take_lost() =>
            {
                return Ok((entries, false));
            }
            _ => {}
        }
        addresses.look_up = LookUp::Running;
        drop(addresses);
        self.look_up();
        Ok((entries, true))
    }

    /// Connects to the addresses without a connection, and looks up the name again if that is due.
    fn maintain(self: &Arc<Self>) {
        let Addressing::Named(addresses) = &self.addressing else {
            return;
        };
        self.events.used();
        let mut known = lock(addresses);
        let is_old = known
            .last_lookup
            .is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL);
        let is_free = match &known.look_up {
            LookUp::Done => true,
            LookUp::Running | LookUp::Never => false,
            LookUp::Failed { until, .. } => Instant::now() >= *until,
        };
        if is_free && (self.events.take_lost() || is_old) {
            known.look_up = LookUp::Running;
            drop(known);
            // `lookup_finished` connects to the missing addresses.
            return self.look_up();
        }
        let entries = known.entries.clone();
        drop(known);
        self.dial_missing(&entries);
    }

    pub(super) fn dial_missing(&self, entries: &[Arc<Entry<C>>]) {
        if self.is_closed.load(Ordering::SeqCst) {
            return;
        }
        for entry in entries.iter().filter(|entry| !entry.is_live()) {
            if let Answer::Dial(attempt) = entry.acquire(false) {
                // If the pool is full, the name has fewer connections. A call that finds no open connection receives the error.
                let _ = self.dial(entry, attempt, false);
            }
        }
    }

    /// Looks up the name in a separate task. The caller has already set the state to [`LookUp::Running`].
    fn look_up(self: &Arc<Self>) {
        self.destination.publish(None);
        // Reports a failed lookup when dropped, so that no call waits forever if the connector panics.
        let fail_on_drop = DropGuard::new(Arc::downgrade(self), |target| {
            if let Some(target) = target.upgrade() {
                target.lookup_finished(Err(Status::internal("the look-up broke off")));
            }
        });
        let (connect, peer) = (Arc::clone(&self.connect), self.peer.clone());
        let limit = self.config.connect_timeout;
        spawn(async move {
            let found = match connect.resolve(&peer) {
                Some(found) => timeout(limit, found).await.unwrap_or_else(|_| {
                    Err(Status::unavailable(format!(
                        "the name service did not answer within {} seconds",
                        limit.as_secs_f32()
                    )))
                }),
                None => Ok(vec![peer]),
            };
            if let Some(target) = DropGuard::dismiss(fail_on_drop).upgrade() {
                target.lookup_finished(found);
            }
        });
    }

    fn lookup_finished(self: &Arc<Self>, found: Result<Vec<C::Peer>>) {
        let Addressing::Named(addresses) = &self.addressing else {
            return;
        };
        let found = match found {
            Ok(found) if found.is_empty() => Err(Status::unavailable("it has no address")),
            found => found,
        };
        let now = Instant::now();
        let mut known = lock(addresses);
        known.last_lookup = Some(now);
        let removed = match found {
            Ok(peers) => {
                known.failures = 0;
                known.look_up = LookUp::Done;
                self.replace(&mut known.entries, peers)
            }
            Err(reason) => {
                tracing::debug!(peer = ?self.peer, reason = %OneLine(&reason), "the name cannot be looked up");
                known.failures = known.failures.saturating_add(1);
                let delay = self.config.backoff.delay(known.failures, random_u64());
                known.look_up = LookUp::Failed {
                    reason,
                    until: after(now, delay),
                };
                Vec::new()
            }
        };
        let entries = known.entries.clone();
        drop(known);
        for entry in removed.iter().flat_map(Entry::with_further) {
            entry.evict();
        }
        self.dial_missing(&entries);
        self.destination.publish(None);
    }

    /// Updates `entries` to the addresses in `peers`. Returns the entries that were removed.
    fn replace(&self, entries: &mut Vec<Arc<Entry<C>>>, peers: Vec<C::Peer>) -> Vec<Arc<Entry<C>>> {
        let mut before = mem::take(entries);
        let mut added = Vec::new();
        for peer in peers {
            if entries.iter().chain(&added).any(|entry| entry.peer == peer) {
                continue;
            }
            match before.iter().position(|entry| entry.peer == peer) {
                Some(at) => entries.push(before.swap_remove(at)),
                None => added.push(self.new_entry(peer)),
            }
        }
        // Existing entries come first, so that the limit does not disconnect them.
        entries.append(&mut added);
        if entries.len() > MAX_ADDRESSES {
            tracing::warn!(peer = ?self.peer, addresses = entries.len(), limit = MAX_ADDRESSES, "some addresses of the name are left out");
            before.extend(entries.drain(MAX_ADDRESSES..));
        }
        before
    }

    fn lookup_failed(&self, reason: &Status) -> Status {
        Status::unavailable(format!(
            "{:?} cannot be looked up: {}",
            self.peer,
            reason.message()
        ))
        .with_source(reason.clone())
        .with_not_accepted()
    }

    fn connect_expired(&self, expired: &Status, refusal: Option<&Status>) -> Status {
        let (code, text) = (
            expired.code(),
            format!("{}, to {:?}", expired.message(), self.peer),
        );
        match refusal {
            Some(why) => Status::new(code, format!("{text}; {}", why.message()))
                .with_explained_source(why.clone()),
            None => Status::new(code, text),
        }
        .with_not_accepted()
    }
}

/// Returns the time until which a call waits for another member, because the best open connection is not ready.
fn expected<C: Connect>(
    best: &Entry<C>,
    entries: &[Arc<Entry<C>>],
    now: Instant,
) -> Option<Instant> {
    best.load(now)
        .filter(|(is_avoided, _)| *is_avoided && entries.len() > 1)?;
    entries.iter().filter_map(|it| it.expected_until(now)).max()
}

fn no_members() -> Status {
    Status::unavailable("the group has no members: add some with `Group::set`").with_not_accepted()
}

/// Chooses two connections at random and returns the less busy one, and whether both were open. If one of them is not open or
/// is avoided, returns the best of all open connections, so that a group never avoids all members.
fn choose<C: Connect>(entries: &[Arc<Entry<C>>], now: Instant) -> (Option<&Arc<Entry<C>>>, bool) {
    let count = entries.len();
    if count == 0 {
        return (None, false);
    }
    let random = random_u64();
    let first = (random >> 32) as usize % count;
    // A different entry, if there is more than one.
    let second = (first + 1 + (random as u32) as usize % count.max(2).saturating_sub(1)) % count;
    match (entries[first].load(now), entries[second].load(now)) {
        (Some((false, one)), Some((false, other))) => {
            let at = if other < one { second } else { first };
            (Some(&entries[at]), true)
        }
        _ => {
            // The random beginning spreads calls over connections that are equally busy.
            let open = entries[first..]
                .iter()
                .chain(&entries[..first])
                .filter_map(|entry| Some((entry.load(now)?, entry)));
            let least = open.min_by_key(|(calls, _)| *calls);
            (least.map(|(_, entry)| entry), false)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeMap,
        future::pending,
        sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    };

    use tokio::{sync::watch, time::sleep};

    use super::*;
    use crate::{
        Pool, PooledChannel,
        call::{Body, BoxFuture, Request, Response},
        fixture::*,
    };

    const SECOND: Duration = Duration::from_secs(1);

    /// A network with one name. Addresses that begin with `dead` refuse connections, and addresses that begin with `silent` do not respond.
    #[derive(Default)]
    struct Net {
        addresses: Mutex<Vec<&'static str>>,
        /// Whether the name service fails.
        is_down: AtomicBool,
        look_ups: AtomicUsize,
        calls: Mutex<BTreeMap<&'static str, usize>>,
        cut: watch::Sender<usize>,
    }

    #[derive(Clone)]
    struct Connection {
        address: &'static str,
        net: Arc<Net>,
        cut: watch::Receiver<usize>,
    }

    impl Dispatch for Connection {
        async fn dispatch(&self, _: Request) -> Result<Response> {
            // Long enough for several calls to be in flight at the same time.
            sleep(SECOND / 10).await;
            *self
                .net
                .calls
                .lock()
                .unwrap()
                .entry(self.address)
                .or_default() += 1;
            Ok(Response::new(Body::one("ok".into())))
        }
    }

    impl Connect for Arc<Net> {
        type Peer = &'static str;
        type Connection = Connection;

        async fn connect(&self, peer: &&'static str) -> Result<Connection> {
            if peer.starts_with("silent") {
                return pending().await;
            }
            if peer.starts_with("dead") {
                return Err(Status::unavailable("refused"));
            }
            let mut cut = self.cut.subscribe();
            cut.mark_unchanged();
            Ok(Connection {
                address: peer,
                net: Self::clone(self),
                cut,
            })
        }

        async fn closed(connection: &Connection) -> Status {
            let _ = connection.cut.clone().changed().await;
            Status::unavailable("cut")
        }

        fn resolve(
            &self,
            peer: &&'static str,
        ) -> Option<BoxFuture<'static, Result<Vec<&'static str>>>> {
            if *peer != "name" {
                return None;
            }
            self.look_ups.fetch_add(1, Ordering::Relaxed);
            let found = if self.is_down.load(Ordering::Relaxed) {
                Err(Status::unavailable("no answer"))
            } else {
                Ok(self.addresses.lock().unwrap().clone())
            };
            Some(Box::pin(async move { found }))
        }
    }

    impl Net {
        fn set(&self, addresses: &[&'static str]) {
            *self.addresses.lock().unwrap() = addresses.to_vec();
        }

        /// Returns the number of calls that each address has answered since the previous call of this method.
        fn take_calls(&self) -> BTreeMap<&'static str, usize> {
            mem::take(&mut *self.calls.lock().unwrap())
        }
    }

    fn channel(addresses: &[&'static str]) -> (Arc<Net>, PooledChannel<Arc<Net>>) {
        let net = Arc::new(Net::default());
        net.set(addresses);
        let pool = Pool::new(Arc::clone(&net));
        (net, pool.channel("name"))
    }

    async fn call(channel: &PooledChannel<Arc<Net>>) -> Result<Response> {
        let request = Request::new(method(UNARY), Codec::Protobuf, Body::empty());
        channel.dispatch(request).await
    }

    /// Makes calls for the given time, several of them concurrently.
    async fn busy(channel: &PooledChannel<Arc<Net>>, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            let calls = (0..8).map(|_| call(channel));
            for answer in futures_util::future::join_all(calls).await {
                answer.unwrap();
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_are_balanced_over_all_addresses() {
        let (net, channel) = channel(&["a", "b", "c"]);
        busy(&channel, SECOND).await;
        net.take_calls();
        busy(&channel, 10 * SECOND).await;
        let calls = net.take_calls();
        let total: usize = calls.values().sum();
        assert_eq!(calls.len(), 3);
        assert!(calls.values().all(|count| *count > total / 5), "{calls:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn broken_addresses_fail_no_calls() {
        for dead in ["dead", "silent"] {
            let (net, channel) = channel(&[dead, "a"]);
            let began = Instant::now();
            call(&channel).await.unwrap();
            assert!(began.elapsed() < SECOND / 2);
            busy(&channel, 60 * SECOND).await;
            assert_eq!(net.take_calls().len(), 1);
        }
        let (_, channel) = channel(&["dead 1", "dead 2"]);
        let status = call(&channel).await.unwrap_err();
        assert!(status.message().contains("refused"), "{status}");
        assert!(!status.was_accepted());
    }

    #[tokio::test(start_paused = true)]
    async fn added_servers_receive_calls_and_removed_ones_do_not() {
        let (net, channel) = channel(&["a"]);
        busy(&channel, SECOND).await;
        net.set(&["a", "b"]);
        busy(&channel, REFRESH_INTERVAL + SECOND).await;
        net.take_calls();
        busy(&channel, SECOND).await;
        assert_eq!(net.take_calls().len(), 2);
        net.set(&["b"]);
        busy(&channel, REFRESH_INTERVAL + SECOND).await;
        net.take_calls();
        busy(&channel, SECOND).await;
        assert_eq!(net.take_calls().into_keys().collect::<Vec<_>>(), ["b"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_connection_triggers_a_new_lookup() {
        let (net, channel) = channel(&["a"]);
        busy(&channel, SECOND).await;
        net.set(&["b"]);
        net.cut.send_modify(|cut| *cut += 1);
        sleep(SECOND / 10).await;
        // The call does not wait for the name service.
        call(&channel).await.unwrap();
        net.take_calls();
        call(&channel).await.unwrap();
        assert_eq!(net.take_calls().get("b"), Some(&1));
        assert_eq!(
            net.look_ups.load(Ordering::Relaxed),
            3,
            "the first only asks whether it is a name"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_lookup_is_reported() {
        let (net, channel) = channel(&[]);
        let status = call(&channel).await.unwrap_err();
        assert!(status.message().contains("it has no address"), "{status}");
        net.is_down.store(true, Ordering::Relaxed);
        sleep(SECOND).await;
        let status = call(&channel).await.unwrap_err();
        assert!(status.message().contains("no answer"), "{status}");
        net.is_down.store(false, Ordering::Relaxed);
        net.set(&["a"]);
        sleep(SECOND).await;
        busy(&channel, SECOND).await;
        // Known addresses stay in use when the name service fails.
        net.is_down.store(true, Ordering::Relaxed);
        busy(&channel, 2 * REFRESH_INTERVAL).await;
    }
}
