//! Runs one-way calls, and follows them so that a program can wait for them.
//!
//! The first dual channel, pool or transport that a one-way call reaches [carries](Delivery::carry)
//! it: it returns to the caller when a transport reports that the request is
//! [queued](Delivery::queued), and leaves the rest to a task. Layers above see the call end there.
//! Below, it is like a unary call, so that a refused call is sent again. Every channel on the way
//! adds the call to the account of its [`Destination`]. The [`Delivery`] travels in the request, so layers need not
//! know it.

use std::{
    mem,
    pin::pin,
    sync::{
        Arc, Mutex, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use futures_util::future::OptionFuture;
use tokio::sync::Notify;

use super::{
    Body, Executions, Expiry, Peer, Request, Response, Side,
    order::{Position, STALLED_AFTER, Turn},
};
use crate::{
    connection::{Deliveries, Destination},
    observe,
    platform::{Handle, lock, sleep},
    status::{Result, Status},
};

impl Deliveries {
    /// Lets a call of any kind pass the channel.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` if the channel is closed.
    #[inline]
    pub(crate) fn admit(self: &Arc<Self>, request: &Request) -> Result<()> {
        if request.is_oneway()
            && let Some(delivery) = Delivery::of(request)
        {
            delivery.add_to(self);
        }
        self.check_open()
    }
}

/// A one-way call. It ends when this value is dropped.
#[derive(Default)]
pub(crate) struct Delivery {
    /// The destinations of the call, and its number in each.
    entries: Mutex<Vec<(Destination, u64)>>,
    handles: Mutex<Vec<Arc<Deliveries>>>,
    /// Whether the call is being carried.
    is_claimed: AtomicBool,
    /// Runtime that completes the call. Set when the request is queued.
    runtime: Mutex<Option<Handle>>,
    on_queued: Notify,
    failure: OnceLock<Status>,
    /// Set while the call is carried.
    position: Mutex<Option<Arc<Position>>>,
    /// Whether the call is ordered only among the calls to the member that gets it.
    is_balanced: AtomicBool,
}

impl Delivery {
    /// Returns whether this is a one-way call that nothing [carries](Self::carry) yet. A gateway
    /// does not carry the calls of its peers but waits for the answer, because they may flush.
    #[inline]
    pub(crate) fn is_unclaimed(request: &Request) -> bool {
        request.is_oneway()
            && matches!(request.peer, Peer::Memory)
            && Self::of(request).is_none_or(|it| !it.is_claimed.load(Ordering::Relaxed))
    }

    /// Runs `call` until its request is queued, and then in a task.
    ///
    /// # Errors
    /// Returns the status of a call that has failed before it was queued.
    pub(crate) async fn carry<F>(
        mut request: Request,
        call: impl FnOnce(Request) -> F + Send + 'static,
    ) -> Result<Response>
    where
        F: Future<Output = Result<Response>> + Send,
    {
        let this = Self::of(&request).unwrap_or_default();
        this.attach(&mut request);
        let mut backlog = Backlog::of(&this, &request)?;
        // A layer above may give up this attempt, and make another one.
        let mut claim = Claim::new(&this);
        // Without a runtime, the caller waits for each call.
        let first = lock(&this.entries)
            .first()
            .map(|it| it.0.clone())
            .filter(|_| Handle::try_current().is_ok());
        *lock(&this.position) = first.and_then(|it| Position::at(&it, &request, None));
        // For the layers above, all attempts below are one.
        let refused = mem::replace(&mut request.attempt.executions, Executions::UNWATCHED).send();
        let (method, deadline) = (request.method.clone(), request.deadline);
        let mut call = Box::pin(async move {
            let mut body = call(request).await?.body;
            while body.next().await.transpose()?.is_some() {}
            Ok(())
        });
        let queued = || Response::new(Body::one(Bytes::new()));
        let runtime = loop {
            tokio::select! {
                biased;
                result = &mut call => return result.map(|()| queued()).inspect_err(refused),
                () = this.on_queued.notified() => {}
                Some(runtime) = OptionFuture::from(backlog.as_mut().map(Backlog::enter)) => break runtime,
            }
            if let Some(runtime) = lock(&this.runtime).take() {
                break runtime;
            }
        };
        claim.is_detached = true;
        runtime.spawn(async move {
            // The timer belongs to the runtime of the task. The caller may have none.
            let result = async {
                let mut expiry = Expiry::new(method.clone(), Side::Client, deadline, None)?;
                // The place in the backlog is free as soon as a transport takes the call.
                if let Some(backlog) = backlog.filter(|it| it.is_entered) {
                    tokio::select! {
                        biased;
                        () = this.on_queued.notified() => backlog.destination.account().is_stalled = false,
                        result = expiry.run(call.as_mut()) => return result,
                    }
                }
                expiry.run(pin!(call)).await
            };
            if let Err(status) = result.await {
                if status.was_accepted() {
                    tracing::debug!(path = method.path(), %status, "a one-way call failed");
                } else {
                    observe::oneway_dropped(method.path(), &status);
                }
                claim.delivery.fail(status);
            }
            claim.end();
        });
        Ok(queued())
    }

    /// Lets the caller of a one-way call continue, and `runtime` complete the call.
    pub(crate) fn queued(request: &Request, runtime: Handle) {
        if let Some(delivery) = Self::of(request) {
            *lock(&delivery.runtime) = Some(runtime);
            delivery.on_queued.notify_one();
        }
    }

    /// Adds the delivery to a request. The reference is weak, because a handler in the same process
    /// may keep the extensions of its request for ever.
    pub(crate) fn attach(self: &Arc<Self>, request: &mut Request) {
        request.set_extension(Arc::downgrade(self));
    }

    fn of(request: &Request) -> Option<Arc<Self>> {
        request.extension::<Weak<Self>>()?.upgrade()
    }

    pub(crate) fn add_to(&self, deliveries: &Arc<Deliveries>) {
        let mut handles = lock(&self.handles);
        if !handles.iter().any(|known| Arc::ptr_eq(known, deliveries)) {
            handles.push(Arc::clone(deliveries));
            deliveries.destination().begin(&mut lock(&self.entries));
        }
    }

    /// Takes a call out of the queue of its group. Otherwise, each call would wait for the calls to other members.
    pub(crate) fn balance(request: &Request) {
        if let Some(this) = Self::of(request) {
            this.is_balanced.store(true, Ordering::Relaxed);
            *lock(&this.position) = None;
        }
    }

    /// Enters a one-way call at the member that carries it.
    pub(crate) fn passes(request: &Request, member: &Destination) {
        let Some(this) = Self::of(request) else {
            return;
        };
        member.begin(&mut lock(&this.entries));
        if this.is_balanced.load(Ordering::Relaxed) {
            let mut position = lock(&this.position);
            *position = Position::at(member, request, position.take());
        }
    }

    /// Begins an attempt on a connection. Returns `None` if the call has no order to keep, or has its turn already.
    #[inline]
    pub(crate) fn turn(request: &Request, connection: &Destination) -> Option<Turn> {
        Self::position(request)?.turn(connection)
    }

    /// Returns the function with which a transport reports that no later request on its connection can overtake this one.
    pub(crate) fn on_sent(request: &Request) -> impl FnOnce() + use<> {
        let position = Self::position(request);
        move || position.iter().for_each(|it| it.sent())
    }

    #[inline]
    fn position(request: &Request) -> Option<Arc<Position>> {
        if !request.is_oneway() {
            return None;
        }
        lock(&Self::of(request)?.position).clone()
    }

    pub(crate) fn fail(&self, status: Status) {
        let _ = self.failure.set(status);
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        let failure = self.failure.get();
        for handle in lock(&self.handles).iter().filter(|_| failure.is_some()) {
            handle.own_failures.fetch_add(1, Ordering::Relaxed);
        }
        for (destination, number) in lock(&self.entries).drain(..) {
            destination.end(number, failure);
        }
    }
}

/// Marks a call as carried. Fails it if its task is dropped, because the runtime ends.
struct Claim {
    delivery: Arc<Delivery>,
    is_detached: bool,
}

impl Claim {
    fn new(delivery: &Arc<Delivery>) -> Self {
        delivery.is_claimed.store(true, Ordering::Relaxed);
        // An earlier attempt may have been queued, and refused at once.
        *lock(&delivery.runtime) = None;
        Self {
            delivery: Arc::clone(delivery),
            is_detached: false,
        }
    }

    fn end(mut self) {
        self.is_detached = false;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.delivery.is_claimed.store(false, Ordering::Relaxed);
        let position = lock(&self.delivery.position).take();
        if position.is_some_and(|it| it.is_in_doubt.load(Ordering::Relaxed)) {
            self.delivery.fail(Status::aborted("it was handled, but possibly out of order, because a call had to be sent again or on another connection"));
        }
        if self.is_detached {
            let ended = Status::unavailable("the task that carried the call was ended");
            self.delivery.fail(ended);
        }
    }
}

/// Place of a call among those that wait for a stalled member or peer, without their callers. A caller
/// that waited for it would keep its calls from all other peers.
struct Backlog {
    destination: Destination,
    bytes: usize,
    is_entered: bool,
}

impl Backlog {
    /// Returns `None` if the caller waits until the call is queued.
    fn of(delivery: &Delivery, request: &Request) -> Result<Option<Self>> {
        let entries = lock(&delivery.entries);
        let Some((destination, _)) = entries
            .iter()
            .find(|it| it.0.is_one_of_many())
            .filter(|_| Handle::try_current().is_ok())
        else {
            return Ok(None);
        };
        let account = destination.account();
        if account.is_stalled && account.backlog_bytes >= MAX_BACKLOG_BYTES {
            return Err(Status::resource_exhausted(format!(
                "the peer takes no calls, and {MAX_BACKLOG_BYTES} bytes of one-way calls wait for it \
                 (`MAX_BACKLOG_BYTES`): wait for them with `flush`")).with_not_accepted());
        }
        let bytes = request.body.as_one().map_or(0, Bytes::len) + TASK_BYTES;
        Ok(Some(Self {
            destination: destination.clone(),
            bytes,
            is_entered: false,
        }))
    }

    /// Resolves when the caller may leave. A stalled peer delays its callers only once.
    async fn enter(&mut self) -> Handle {
        if !self.destination.account().is_stalled {
            sleep(STALLED_AFTER).await;
        }
        let mut account = self.destination.account();
        account.backlog_bytes += self.bytes;
        account.is_stalled = true;
        self.is_entered = true;
        Handle::current()
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        if self.is_entered {
            let mut account = self.destination.account();
            account.backlog_bytes -= self.bytes;
            account.is_stalled &= account.backlog_bytes > 0;
        }
    }
}

/// Maximum size of the backlog of one destination.
const MAX_BACKLOG_BYTES: usize = 4 << 20;

/// Memory of a waiting call apart from its message.
const TASK_BYTES: usize = 4096;
