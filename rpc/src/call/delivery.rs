//! Runs one-way calls, and follows them so that a program can wait for them.
//!
//! The first dual channel, pool or transport that a one-way call reaches [carries](Delivery::carry)
//! it: it returns to the caller when a transport reports that the request is
//! [queued](Delivery::queued), and leaves the rest to a task. Layers above see the call end there.
//! Below, it is like a unary call, so that a refused call is sent again. Every channel on the way
//! adds the call to its [`Deliveries`]. The [`Delivery`] travels in the request, so layers need not
//! know it.

use std::{
    collections::BTreeSet,
    mem,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use tokio::sync::Notify;

use super::{Body, Executions, Expiry, Peer, Request, Response, Side};
use crate::{
    observe,
    platform::Handle,
    status::{Result, Status},
};

/// The one-way calls of a channel or a client.
#[derive(Default)]
pub(crate) struct Deliveries {
    is_closed: AtomicBool,
    state: Mutex<State>,
    on_end: Notify,
}

#[derive(Default)]
struct State {
    /// Number of the next call.
    next: u64,
    in_flight: BTreeSet<u64>,
    failed: u64,
    /// Value of `failed` at the end of the last flush.
    reported: u64,
    last_failure: Option<Status>,
}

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

    #[inline]
    pub(crate) fn check_open(&self) -> Result<()> {
        if self.is_closed() {
            return Err(closed());
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Waits for the calls that have begun so far.
    ///
    /// # Errors
    /// Fails if a call has failed since the last flush. Concurrent flushes all report it.
    pub(crate) async fn flush(&self) -> Result<()> {
        let reported = lock(&self.state).reported;
        self.wait().await;
        let mut state = lock(&self.state);
        state.reported = state.failed;
        let (Some(last), failed @ 1..) = (&state.last_failure, state.failed - reported) else {
            return Ok(());
        };
        let message = match failed {
            1 => format!("a one-way call failed: {}", last.message()),
            _ => format!(
                "{failed} one-way calls failed; the last one: {}",
                last.message()
            ),
        };
        Err(Status::new(last.code(), message).with_source(last.clone()))
    }

    /// Refuses further calls, and waits for the others. A later flush reports their failures.
    pub(crate) async fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.wait().await;
    }

    async fn wait(&self) {
        let end = lock(&self.state).next;
        loop {
            // Created before the check, so that no notification is missed.
            let ended = self.on_end.notified();
            if lock(&self.state)
                .in_flight
                .first()
                .is_none_or(|first| *first >= end)
            {
                break;
            }
            ended.await;
        }
    }
}

/// A one-way call. It ends when this value is dropped.
#[derive(Default)]
pub(crate) struct Delivery {
    /// The channels that the call has passed, and its number in each.
    channels: Mutex<Vec<(Arc<Deliveries>, u64)>>,
    /// Whether the call is being carried.
    is_claimed: AtomicBool,
    /// Runtime that completes the call. Set when the request is queued.
    runtime: Mutex<Option<Handle>>,
    on_queued: Notify,
    failure: OnceLock<Status>,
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
        // A layer above may give up this attempt, and make another one.
        let mut claim = Claim::new(&this);
        // For the layers above, all attempts below are one.
        let refused = mem::replace(&mut request.executions, Executions::UNWATCHED).send();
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
        let mut channels = lock(&self.channels);
        if !channels
            .iter()
            .any(|(known, _)| Arc::ptr_eq(known, deliveries))
        {
            let mut state = lock(&deliveries.state);
            let number = state.next;
            state.next += 1;
            state.in_flight.insert(number);
            channels.push((Arc::clone(deliveries), number));
        }
    }

    pub(crate) fn fail(&self, status: Status) {
        let _ = self.failure.set(status);
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        for (deliveries, number) in lock(&self.channels).drain(..) {
            let mut state = lock(&deliveries.state);
            state.in_flight.remove(&number);
            if let Some(status) = self.failure.get() {
                state.failed += 1;
                state.last_failure = Some(status.clone());
            }
            drop(state);
            deliveries.on_end.notify_waiters();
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
        if self.is_detached {
            let ended = Status::unavailable("the task that carried the call was ended");
            self.delivery.fail(ended);
        }
    }
}

#[cold]
fn closed() -> Status {
    Status::failed_precondition("the channel was closed: connect again for further calls")
        .with_not_accepted()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
