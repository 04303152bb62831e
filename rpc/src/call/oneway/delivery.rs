//! [`Delivery`]: follows one call from its caller to the answer of the server.
//!
//! The delivery travels in the request, so layers need not know it. Every channel on the way adds the call to the account of its
//! [`Destination`].

use std::{
    future::{pending, poll_fn},
    mem,
    sync::{Arc, Mutex, OnceLock, atomic::Ordering},
    task::{Poll, Waker},
};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    account::{Account, QueueKey},
    backlog::Backlog,
    bundle::{Bundle, OpenFrame},
    carrier::Carrier,
    exit::Watched,
    flush::Deliveries,
    position::{Position, Turn},
};
use crate::{
    call::{connection::Destination, observe},
    message::{MethodDescriptor, Result, Status},
    platform::{Handle, lock},
};

impl Deliveries {
    /// Lets a call of any kind pass the channel. Only a one-way call has a delivery.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if the channel is closed.
    #[inline]
    pub(crate) fn admit(self: &Arc<Self>, delivery: Option<Arc<Delivery>>) -> Result<()> {
        if let Some(delivery) = delivery {
            delivery.add_to(self);
        }
        self.check_open()
    }
}

/// A one-way call. It ends when this value is dropped.
pub(crate) struct Delivery {
    /// The destination of the caller's handle, whose queues order the call.
    destination: Destination,
    /// All destinations of the call, and its number in each.
    entries: Mutex<SmallVec<(Destination, u64), 3>>,
    handles: Mutex<SmallVec<Arc<Deliveries>, 2>>,
    /// Set when the request is queued, with the waker of the caller that waits for this.
    carrier: Mutex<(Option<Carrier>, Option<Waker>)>,
    /// Names the caller of a relay.
    pub(crate) origin: u64,
    /// The status, and the number of calls that have failed.
    failure: OnceLock<(Status, u64)>,
    /// Set if later calls may join this one.
    bundle: OnceLock<Mutex<Bundle>>,
    /// `None` if the call has no order to keep.
    queue: Option<QueueKey>,
    /// Taken when the call reaches a transport or a backlog. An earlier position would let concurrent callers wait for each other's layers.
    position: OnceLock<Arc<Position>>,
    /// Set if a failure that no flush reports changes the exit code.
    watched: Option<Watched>,
}

impl Delivery {
    /// Begins a call through a handle. It keeps its order among the calls with the same `queue`.
    pub(crate) fn new(handle: &Arc<Deliveries>, queue: Option<QueueKey>, origin: u64) -> Arc<Self> {
        let destination = handle.destination();
        // A server has no handle of its connected peers that it could close, and learns of their departure through events.
        let is_connected_peer = destination.with_parents().all(Destination::is_one_of_many);
        let this = Arc::new(Self {
            destination: destination.clone(),
            entries: Mutex::default(),
            handles: Mutex::default(),
            carrier: Mutex::default(),
            origin,
            failure: OnceLock::new(),
            bundle: OnceLock::new(),
            // Without a runtime, the caller waits for each call.
            queue: queue.filter(|_| Handle::try_current().is_ok()),
            position: OnceLock::new(),
            watched: (!is_connected_peer).then(Watched::new).flatten(),
        });
        this.add_to(handle);
        this
    }

    /// Records a call that has failed before it was queued.
    pub(crate) fn dropped(&self, path: &str, status: Status) {
        (0..self.count_failed(&status)).for_each(|_| observe::oneway_dropped(path, &status));
        self.failed(status);
    }

    /// Records a call that has failed, although the server may have accepted it.
    pub(crate) fn failed(&self, status: Status) {
        let calls = self.count_failed(&status);
        let _ = self.failure.set((status, calls));
    }

    fn count_failed(&self, status: &Status) -> u64 {
        self.bundle
            .get()
            .map_or(1, |bundle| lock(bundle).fail(status))
    }

    /// Lets later calls to the same method through the same handle join this one. They then pass no layer.
    pub(crate) fn lead(&self, method: &'static MethodDescriptor) {
        self.bundle.get_or_init(|| Mutex::new(Bundle::new(method)));
    }

    pub(crate) fn leads(&self) -> bool {
        self.bundle.get().is_some()
    }

    /// Adds a message to the bundle of the last call in `queue`. Returns false if it needs a call of its own.
    pub(crate) fn join(
        handle: &Arc<Deliveries>,
        queue: QueueKey,
        method: &'static MethodDescriptor,
        message: &[u8],
    ) -> bool {
        let queue = Account::of(handle.destination()).queue(queue);
        let last = lock(&queue).open.upgrade();
        let Some(last) = last.and_then(|last| last.downcast::<Self>().ok()) else {
            return false;
        };
        let is_own = lock(&last.handles)
            .first()
            .is_some_and(|first| Arc::ptr_eq(first, handle));
        last.bundle.get().filter(|_| is_own).is_some_and(|bundle| {
            let mut bundle = lock(bundle);
            std::ptr::eq(bundle.method, method) && bundle.join(message)
        })
    }

    /// Returns the messages of the calls that have joined this one, each after its length, unless the current attempt has them.
    pub(crate) fn left_behind(&self) -> Option<Bytes> {
        lock(self.bundle.get()?).left_behind()
    }

    /// Returns the same messages and the number of those that the server has taken, if `status` refuses the others.
    pub(crate) fn refused(&self, status: &Status) -> Option<(Bytes, usize)> {
        lock(self.bundle.get()?).refused(status)
    }

    /// Records that `frame` has this call, and those that were left behind.
    pub(crate) fn bundled(&self, frame: Box<dyn OpenFrame>) {
        if let Some(bundle) = self.bundle.get() {
            lock(bundle).carried_by(frame);
        }
    }

    /// Lets the caller continue, and `carrier` complete the call.
    pub(crate) fn queued(&self, carrier: Carrier) {
        let (_, caller) = mem::replace(&mut *lock(&self.carrier), (Some(carrier), None));
        caller.into_iter().for_each(Waker::wake);
    }

    /// Begins an attempt on a connection. Returns `None` if the call has no order to keep, or has its turn already.
    pub(crate) fn turn(&self, connection: &Destination) -> Option<Turn> {
        let turn = Arc::clone(self.position()?).turn(connection)?;
        self.bundle
            .get()
            .inspect(|bundle| lock(bundle).begin_attempt());
        Some(turn)
    }

    /// Records that no later request on the connection can overtake this one.
    pub(crate) fn sent(&self) {
        if self.left_behind().is_none() {
            self.position.get().inspect(|position| position.sent());
        }
    }

    /// Records that the caller goes on, and may make its next call.
    pub(crate) fn left(self: &Arc<Self>) {
        if let Some(position) = self.position.get() {
            position.left(Arc::downgrade(self) as _);
        }
    }

    /// Returns whether the call keeps its order.
    pub(crate) const fn is_ordered(&self) -> bool {
        self.queue.is_some()
    }

    /// Forgets an earlier attempt, which may have been queued and then refused at once.
    pub(crate) fn begin_attempt(&self) {
        lock(&self.carrier).0 = None;
    }

    pub(crate) fn until_queued(&self) -> impl Future<Output = Carrier> {
        poll_fn(|cx| {
            let (carrier, caller) = &mut *lock(&self.carrier);
            *caller = carrier.is_none().then(|| cx.waker().clone());
            carrier.take().map_or(Poll::Pending, Poll::Ready)
        })
    }

    /// Checks that a call that was handled has kept its order.
    pub(crate) fn check_order(&self) -> Result<()> {
        match self.position.get() {
            Some(position) if position.is_in_doubt.load(Ordering::Relaxed) => {
                Err(Self::out_of_order())
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn out_of_order() -> Status {
        Status::aborted(
            "it was handled, but possibly out of order, because a call had to be sent again or on another connection",
        )
    }

    fn position(&self) -> Option<&Arc<Position>> {
        let key = self.queue?;
        Some(self.position.get_or_init(|| {
            let queue = Account::of(&self.destination).queue(key);
            Position::last_in(queue)
        }))
    }

    /// Never resolves unless the caller also calls other members or peers.
    pub(crate) async fn enter_backlog(&self, message_bytes: usize) -> Result<Backlog> {
        let stalled = lock(&self.handles)
            .iter()
            .flat_map(|handle| handle.destination().with_parents())
            .find(|destination| destination.is_one_of_many())
            .cloned();
        let (Some(stalled), Ok(_)) = (stalled, Handle::try_current()) else {
            return pending().await;
        };
        let backlog = Backlog::enter(stalled, message_bytes).await?;
        // The next call of this caller must not get an earlier position.
        self.position();
        Ok(backlog)
    }

    fn add_to(&self, handle: &Arc<Deliveries>) {
        let mut handles = lock(&self.handles);
        if !handles.iter().any(|known| Arc::ptr_eq(known, handle)) {
            handles.push(Arc::clone(handle));
            handle.own_calls.fetch_add(1, Ordering::Relaxed);
            self.enter(handle.destination());
        }
    }

    /// Enters the call at a destination, and at all larger ones.
    pub(crate) fn enter(&self, destination: &Destination) {
        let mut entries = lock(&self.entries);
        for destination in destination.with_parents() {
            if !entries.iter().any(|(known, _)| known == destination) {
                let number = Account::of(destination).begin();
                entries.push((destination.clone(), number));
            }
        }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.position.take();
        let (failure, entries) = (self.failure.get(), lock(&self.entries));
        if let Some((status, calls)) = failure {
            for handle in &*lock(&self.handles) {
                handle.own_failures.fetch_add(*calls, Ordering::Relaxed);
            }
            if self.watched.is_some() {
                Account::record_loss(entries.iter().map(|(destination, _)| destination), status);
            }
        }
        for (destination, number) in &*entries {
            let flushes = Account::of(destination).end(*number, failure);
            flushes.into_iter().for_each(Waker::wake);
        }
        for handle in &*lock(&self.handles) {
            if handle.own_calls.fetch_sub(1, Ordering::Release) == 1 {
                handle.own_calls_ended.notify_waiters();
            }
        }
    }
}
