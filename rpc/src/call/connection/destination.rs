//! [`Destination`]: the end of a channel, with the changes of state that all its handles share.

use std::{
    any::Any,
    collections::VecDeque,
    fmt, iter,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{future::select_all, stream};
use tokio::sync::Notify;

use super::{events::Events, state::ChannelState};
use crate::platform::{lock, timeout, until};

/// The connection, server, key or group to which a channel leads.
///
/// All channels with the same destination [flush](crate::Channel::flush) the same one-way calls. Middleware
/// only passes this value on, in [`Terminal::destination`](crate::Terminal::destination).
#[derive(Clone, Default)]
pub struct Destination(Arc<Node>);

#[derive(Default)]
struct Node {
    /// The larger destination whose flush covers this one: a connection belongs to a member or a key,
    /// and a member to a group.
    parent: OnceLock<Destination>,
    is_one_of_many: bool,
    /// The account of one-way calls. Its type belongs to a higher floor.
    attachment: OnceLock<Box<dyn Any + Send + Sync>>,
    /// Whether this is a connection that takes no new calls.
    refuses_calls: AtomicBool,
    changed: Notify,
    closing: Notify,
    subscribers: Mutex<Vec<Weak<Self>>>,
    /// New connections that a reader of [`Destination::states`] has not seen.
    unread: Option<Mutex<VecDeque<ChannelState>>>,
}

/// A destination is equal only to its clones.
impl PartialEq for Destination {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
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

    pub(crate) fn with_parents(&self) -> impl Iterator<Item = &Self> + Clone {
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

    /// Returns the value that a higher floor keeps for this destination. All callers must name the same type.
    pub(crate) fn attachment<T: Any + Default + Send + Sync>(&self) -> &T {
        let value = self.0.attachment.get_or_init(|| Box::new(T::default()));
        value
            .downcast_ref()
            .expect("only one-way calls attach a value")
    }

    pub(super) fn refuse_calls(&self) {
        self.0.refuses_calls.store(true, Ordering::SeqCst);
    }

    pub(crate) fn refuses_calls(&self) -> bool {
        self.0.refuses_calls.load(Ordering::SeqCst)
    }

    /// Returns whether a handle, a call or a connection refers to this destination.
    pub(crate) fn is_used(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

impl fmt::Debug for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Destination").finish_non_exhaustive()
    }
}

/// Number of new connections by which a reader of the states may lag before it misses the oldest.
const MAX_UNREAD_CONNECTIONS: usize = 1024;
