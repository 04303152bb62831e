//! [`Destination`]: the account of one-way calls and the changes of state that all handles share.

use std::{
    collections::{BTreeSet, VecDeque},
    fmt, iter,
    sync::{Arc, Mutex, MutexGuard, OnceLock, Weak},
    time::Duration,
};

use futures_util::{future::select_all, stream};
use tokio::sync::Notify;

use super::{events::Events, queue::Queue, state::ChannelState};
use crate::{
    method::Priority,
    platform::{lock, timeout, until},
    status::Status,
};

/// The connection, server, key or group to which a channel leads.
///
/// All channels with the same destination [flush](crate::Channel::flush) the same one-way calls. Middleware
/// only passes this value on, in [`Dispatch::destination`](crate::Dispatch::destination).
#[derive(Clone, Default)]
pub struct Destination(Arc<Node>);

#[derive(Default)]
struct Node {
    /// The larger destination whose flush covers this one: a connection belongs to a member or a key,
    /// and a member to a group.
    parent: OnceLock<Destination>,
    is_one_of_many: bool,
    account: Mutex<Account>,
    settled: Notify,
    changed: Notify,
    closing: Notify,
    subscribers: Mutex<Vec<Weak<Self>>>,
    /// New connections that a reader of [`Destination::states`] has not seen.
    unread: Option<Mutex<VecDeque<ChannelState>>>,
}

/// The one-way calls to a destination.
#[derive(Default)]
pub(crate) struct Account {
    /// Number of the next call.
    next: u64,
    in_flight: BTreeSet<u64>,
    pub(super) failed: u64,
    /// Value of `failed` at the end of the last flush through any handle.
    pub(super) reported: u64,
    pub(super) last_failure: Option<Status>,
    /// Size of the calls that their callers have left before a transport took them.
    pub(crate) backlog_bytes: usize,
    /// Whether the transport has taken none of those calls since the last one began to wait.
    pub(crate) is_stalled: bool,
    /// The queue of each service and priority.
    queues: Vec<((&'static str, Priority), SharedQueue)>,
    /// Whether this is a connection whose server has announced its end, and whether it takes no new calls for any reason.
    pub(crate) has_drained: bool,
    pub(crate) refuses_calls: bool,
}

pub(crate) type SharedQueue = Arc<Mutex<Queue<Route>>>;

/// The destination of a connection, as the identity of that connection.
#[derive(Clone)]
pub(crate) struct Route(pub(crate) Destination);

impl PartialEq for Route {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0.0, &other.0.0)
    }
}

impl Destination {
    /// Creates the destination of a member or a connected peer, whose callers also call others.
    pub(crate) fn one_of_many() -> Self {
        Self(Arc::new(Node {
            is_one_of_many: true,
            ..Node::default()
        }))
    }

    pub(crate) fn is_one_of_many(&self) -> bool {
        self.0.is_one_of_many
    }

    /// Makes this destination a part of another one.
    pub(crate) fn join(&self, parent: &Self) {
        // A connector may return one connection to several pools.
        let _ = self.0.parent.set(parent.clone());
        parent.follow(self);
        self.0.changed.notify_waiters();
    }

    /// Publishes the changes of `source` here too.
    pub(crate) fn follow(&self, source: &Self) {
        let (this, mut subscribers) = (Arc::downgrade(&self.0), lock(&source.0.subscribers));
        subscribers.retain(|it| it.strong_count() > 0 && !it.ptr_eq(&this));
        subscribers.push(this);
    }

    /// Announces a change of state. `opened` is the state of a new connection.
    pub(crate) fn publish(&self, opened: Option<&ChannelState>) {
        if let Some(mut unread) = self.0.unread.as_ref().map(lock) {
            unread.extend(opened.cloned());
            if unread.len() > MAX_UNREAD_CONNECTIONS {
                unread.pop_front();
            }
        }
        self.0.changed.notify_waiters();
        let subscribers = lock(&self.0.subscribers).clone();
        subscribers
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|it| Self(it).publish(opened));
    }

    pub(crate) fn begin_close(&self) {
        self.0.closing.notify_waiters();
        self.publish(None);
    }

    /// Resolves when a channel to this destination, or to a larger one, begins to close.
    pub(crate) async fn closing(&self) {
        select_all(
            self.with_parents()
                .map(|it| Box::pin(it.0.closing.notified())),
        )
        .await;
    }

    pub(super) fn with_parents(&self) -> impl Iterator<Item = &Self> {
        iter::successors(Some(self), |it| it.0.parent.get())
    }

    pub(crate) fn changed(&self) -> &Notify {
        &self.0.changed
    }

    /// Waits until `check` returns a value. It runs after each change.
    pub(crate) fn until<T>(&self, check: impl FnMut() -> Option<T>) -> impl Future<Output = T> {
        until(self.changed(), check)
    }

    /// Returns each new connection, and the changes of `current`, which is `None` after its channel was
    /// dropped. A channel that does not publish its changes is sampled at an `interval`.
    pub(crate) fn states(
        &self,
        interval: Option<Duration>,
        current: impl Fn() -> Option<ChannelState> + Send + Sync + 'static,
    ) -> Events<ChannelState> {
        let reader = Self(Arc::new(Node {
            unread: Some(Mutex::default()),
            ..Node::default()
        }));
        reader.follow(self);
        Events::new(stream::unfold(
            (reader, current, None),
            move |(reader, current, mut last)| async move {
                while last != Some(ChannelState::Closed) {
                    let next = reader.until(|| {
                        current().map_or(Some(None), |now| {
                            reader
                                .next_state(now, &mut last, interval.is_some())
                                .map(Some)
                        })
                    });
                    let next = match interval {
                        Some(interval) => timeout(interval, next).await,
                        None => Ok(next.await),
                    };
                    if let Ok(next) = next {
                        return Some((next?, (reader, current, last)));
                    }
                }
                None
            },
        ))
    }

    fn next_state(
        &self,
        now: ChannelState,
        last: &mut Option<ChannelState>,
        is_sampled: bool,
    ) -> Option<ChannelState> {
        let since = |state: &ChannelState| match state {
            ChannelState::Connected { since, .. } => Some(*since),
            _ => None,
        };
        let mut unread = lock(self.0.unread.as_ref()?);
        if let Some(opened) = unread.pop_front() {
            // The current state of the newest connection has the current path.
            let is_current = unread.is_empty() && since(&now) >= since(&opened);
            return Some(last.insert(if is_current { now } else { opened }).clone());
        }
        let before = last.replace(now.clone());
        // An older connection that becomes the best one was announced when it began.
        let is_known = !is_sampled
            && before
                .as_ref()
                .and_then(since)
                .zip(since(&now))
                .is_some_and(|(one, other)| one != other);
        (!is_known && before != *last).then_some(now)
    }

    pub(crate) fn account(&self) -> MutexGuard<'_, Account> {
        lock(&self.0.account)
    }

    /// Returns the queue that orders one-way calls. Services have separate queues, because they can use different transports.
    pub(crate) fn queue(&self, service: &'static str, priority: Priority) -> SharedQueue {
        let (queues, key) = (&mut self.account().queues, (service, priority));
        let at = queues.iter().position(|it| it.0 == key).unwrap_or_else(|| {
            queues.push((key, Arc::default()));
            queues.len() - 1
        });
        Arc::clone(&queues[at].1)
    }

    /// Enters a one-way call here and in all larger destinations, unless `entries` has them.
    pub(crate) fn begin(&self, entries: &mut Vec<(Self, u64)>) {
        for this in self.with_parents() {
            if !entries
                .iter()
                .any(|(known, _)| Arc::ptr_eq(&known.0, &this.0))
            {
                let account = &mut *this.account();
                account.in_flight.insert(account.next);
                entries.push((this.clone(), account.next));
                account.next += 1;
            }
        }
    }

    pub(crate) fn end(&self, number: u64, failure: Option<&Status>) {
        let mut account = self.account();
        account.in_flight.remove(&number);
        if let Some(status) = failure {
            account.failed += 1;
            account.last_failure = Some(status.clone());
        }
        drop(account);
        self.0.settled.notify_waiters();
    }

    /// Waits for the one-way calls that have begun so far.
    pub(super) async fn settled(&self) {
        let end = self.account().next;
        until(&self.0.settled, || {
            self.account()
                .in_flight
                .range(..end)
                .next()
                .is_none()
                .then_some(())
        })
        .await;
    }

    /// Returns whether a handle, a call or a connection refers to this destination.
    pub(crate) fn is_used(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(crate) fn has_unreported_failure(&self) -> bool {
        let account = self.account();
        account.failed > account.reported
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Destination").finish_non_exhaustive()
    }
}

/// Number of new connections by which a reader of the states may lag before it misses the oldest.
const MAX_UNREAD_CONNECTIONS: usize = 1024;
