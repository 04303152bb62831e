//! [`Delivery`]: follows one call from its caller to the answer of the server.
//!
//! The delivery travels in the request, so layers need not know it. Every channel on the way adds the call to the account of its
//! [`Destination`].

use std::{
    future::pending,
    pin::pin,
    sync::{Arc, Mutex, OnceLock, atomic::Ordering},
    task::Waker,
};

use bytes::Bytes;
use smallvec::SmallVec;
use tokio::sync::Notify;

use super::{
    account::{Account, QueueKey},
    backlog::Backlog,
    exit::Watched,
    flush::Deliveries,
    position::{Position, Turn},
};
use crate::{
    call::{Expiry, Request, Response, Side},
    connection::Destination,
    observe,
    platform::{Handle, lock},
    status::{Result, Status},
};

impl Deliveries {
    /// Lets a call of any kind pass the channel.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if the channel is closed.
    #[inline]
    pub(crate) fn admit(self: &Arc<Self>, request: &Request) -> Result<()> {
        if let Some(delivery) = Delivery::of(request) {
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
    /// Runtime that completes the call. Set when the request is queued.
    runtime: Mutex<Option<Handle>>,
    on_queued: Notify,
    failure: OnceLock<Status>,
    /// `None` if the call has no order to keep.
    queue: Option<QueueKey>,
    /// Taken when the call reaches a transport or a backlog. An earlier position would let concurrent callers wait for each other's layers.
    position: OnceLock<Arc<Position>>,
    /// Set if a failure that no flush reports changes the exit code.
    watched: Option<Watched>,
}

impl Delivery {
    /// Begins a call through a handle. It keeps its order among the calls with the same `queue`.
    pub(crate) fn new(handle: &Arc<Deliveries>, queue: Option<QueueKey>) -> Arc<Self> {
        let destination = handle.destination();
        // A server has no handle of its connected peers that it could close, and learns of their departure through events.
        let is_connected_peer = destination.with_parents().all(Destination::is_one_of_many);
        let this = Arc::new(Self {
            destination: destination.clone(),
            entries: Mutex::default(),
            handles: Mutex::default(),
            runtime: Mutex::default(),
            on_queued: Notify::new(),
            failure: OnceLock::new(),
            // Without a runtime, the caller waits for each call.
            queue: queue.filter(|_| Handle::try_current().is_ok()),
            position: OnceLock::new(),
            watched: (!is_connected_peer).then(Watched::new).flatten(),
        });
        this.add_to(handle);
        this
    }

    /// Runs `call` until its request is queued, and then in a task.
    ///
    /// # Errors
    /// Returns the status of a call that has failed before it was queued.
    pub(crate) async fn carry<F>(
        self: &Arc<Self>,
        mut request: Request,
        call: impl FnOnce(Request) -> F + Send + 'static,
    ) -> Result<()>
    where
        F: Future<Output = Result<Response>> + Send,
    {
        self.attach(&mut request);
        let (method, deadline) = (request.method.clone(), request.deadline);
        let message_bytes = request.body.as_one().map_or(0, Bytes::len);
        let mut call = Box::pin(async move {
            let mut body = call(request).await?.body;
            while body.next().await.transpose()?.is_some() {}
            Ok(())
        });
        let (runtime, backlog) = tokio::select! {
            biased;
            result = &mut call => return result.and_then(|()| self.check_order()),
            runtime = self.until_queued() => (runtime, None),
            backlog = self.enter_backlog(message_bytes) => (Handle::current(), Some(backlog?)),
        };
        let carried = Carried(Some(Arc::clone(self)));
        runtime.spawn(async move {
            let result = async {
                // The timer belongs to the runtime of the task. The caller may have none.
                let mut expiry = Expiry::new(method.clone(), Side::Client, deadline, None)?;
                if let (Some(backlog), Some(this)) = (backlog, &carried.0) {
                    tokio::select! {
                        biased;
                        _ = this.until_queued() => backlog.leave(),
                        result = expiry.run(call.as_mut()) => return result,
                    }
                }
                expiry.run(pin!(call)).await
            }
            .await;
            carried.end(method.path(), result);
        });
        Ok(())
    }

    /// Records a call that has failed before it was queued.
    pub(crate) fn dropped(&self, path: &str, status: Status) {
        observe::oneway_dropped(path, &status);
        let _ = self.failure.set(status);
    }

    /// Lets the caller of a one-way call continue, and `runtime` complete the call.
    pub(crate) fn queued(request: &Request, runtime: Handle) {
        if let Some(this) = Self::of(request) {
            *lock(&this.runtime) = Some(runtime);
            this.on_queued.notify_one();
        }
    }

    /// Begins an attempt on a connection. Returns `None` if the call has no order to keep, or has its turn already.
    #[inline]
    pub(crate) fn turn(request: &Request, connection: &Destination) -> Option<Turn> {
        Arc::clone(Self::of(request)?.position()?).turn(connection)
    }

    /// Returns the function with which a transport reports that no later request on its connection can overtake this one.
    pub(crate) fn on_sent(request: &Request) -> impl FnOnce() + use<> {
        let position = Self::of(request).and_then(|this| this.position.get().cloned());
        move || {
            if let Some(position) = position {
                position.sent();
            }
        }
    }

    /// Returns whether the request is a one-way call that keeps its order.
    #[inline]
    pub(crate) fn is_ordered(request: &Request) -> bool {
        Self::of(request).is_some_and(|this| this.queue.is_some())
    }

    /// Enters a one-way call at the member that a pool has chosen.
    #[inline]
    pub(crate) fn passes(request: &Request, member: &Destination) {
        if let Some(this) = Self::of(request) {
            this.enter(member);
        }
    }

    pub(super) fn attach(self: &Arc<Self>, request: &mut Request) {
        // An earlier attempt may have been queued, and refused at once.
        *lock(&self.runtime) = None;
        request.state.rare_mut().delivery = Some(Arc::downgrade(self) as _);
    }

    pub(super) async fn until_queued(&self) -> Handle {
        loop {
            if let Some(runtime) = lock(&self.runtime).take() {
                return runtime;
            }
            self.on_queued.notified().await;
        }
    }

    /// Checks that a call that was handled has kept its order.
    pub(super) fn check_order(&self) -> Result<()> {
        match self.position.get() {
            Some(position) if position.is_in_doubt.load(Ordering::Relaxed) => Err(Status::aborted(
                "it was handled, but possibly out of order, because a call had to be sent again or on another connection",
            )),
            _ => Ok(()),
        }
    }

    #[inline]
    fn of(request: &Request) -> Option<Arc<Self>> {
        let delivery = request.state.rare()?.delivery.as_ref()?;
        delivery.upgrade()?.downcast().ok()
    }

    fn position(&self) -> Option<&Arc<Position>> {
        let key = self.queue?;
        Some(self.position.get_or_init(|| {
            let queue = Account::of(&self.destination).queue(key);
            Position::last_in(queue)
        }))
    }

    /// Never resolves unless the caller also calls other members or peers.
    async fn enter_backlog(&self, message_bytes: usize) -> Result<Backlog> {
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
    fn enter(&self, destination: &Destination) {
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
        if let Some(status) = failure {
            for handle in &*lock(&self.handles) {
                handle.own_failures.fetch_add(1, Ordering::Relaxed);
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

/// A call in its task. It fails if the task is dropped, because the runtime ends.
struct Carried(Option<Arc<Delivery>>);

impl Carried {
    fn end(mut self, path: &str, result: Result<()>) {
        let Some(delivery) = self.0.take() else {
            return;
        };
        match result.and_then(|()| delivery.check_order()) {
            Ok(()) => {}
            Err(status) if status.was_accepted() => {
                tracing::debug!(path, %status, "a one-way call failed");
                let _ = delivery.failure.set(status);
            }
            Err(status) => delivery.dropped(path, status),
        }
    }
}

impl Drop for Carried {
    fn drop(&mut self) {
        if let Some(delivery) = &self.0 {
            let ended = Status::unavailable("the task that carried the call was ended");
            let _ = delivery.failure.set(ended);
        }
    }
}
