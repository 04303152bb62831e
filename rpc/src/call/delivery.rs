//! Runs one-way calls, and follows them so that a program can wait for them.
//!
//! A one-way call passes layers, pools and transports like a unary call, so that a refused call is
//! sent again. Its caller polls the call until a transport reports that the request is
//! [queued](Delivery::queued), and then leaves the rest to a task. Every channel on the way adds the
//! call to its [`Deliveries`]. The [`Delivery`] travels in the request, so layers need not know it.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    runtime::Handle,
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use super::{Body, Expiry, Method, Peer, Request, Response, Side};
use crate::{
    observe,
    status::{Result, Status},
};

/// The one-way calls of a channel or a client.
pub(crate) struct Deliveries {
    is_closed: AtomicBool,
    places: Arc<Semaphore>,
    /// Whether the last call has found no place.
    is_stalled: AtomicBool,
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
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(closed());
        }
        Ok(())
    }

    /// Waits for the calls that have begun so far.
    ///
    /// # Errors
    /// Fails if a call has failed since the last flush. Concurrent flushes all report it.
    pub(crate) async fn flush(&self) -> Result<()> {
        let (end, reported) = {
            let state = lock(&self.state);
            (state.next, state.reported)
        };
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

    /// Refuses further calls, and then flushes.
    pub(crate) async fn close(&self) -> Result<()> {
        self.is_closed.store(true, Ordering::Relaxed);
        self.flush().await
    }

    /// Makes a one-way call for a transport. If the program has built the request without a
    /// generated client, the transport runs the call. A gateway waits for the answer, because its
    /// caller may flush.
    pub(crate) async fn carry<F>(
        &self,
        mut request: Request,
        call: impl FnOnce(Request) -> F + Send + 'static,
    ) -> Result<Response>
    where
        F: Future<Output = Result<Response>> + Send,
    {
        if !Delivery::is_missing(&request) {
            return call(request).await;
        }
        let delivery = Delivery::of(&request).unwrap_or_default();
        delivery.attach(&mut request);
        let (method, executions) = (request.method.clone(), request.executions.clone());
        let mut expiry = Expiry::new(method.clone(), Side::Client, request.deadline, None)?;
        let call = async move { expiry.run(pin!(call(request))).await };
        delivery.run(self, method, call).await?;
        executions.count();
        Ok(Response::new(Body::one(bytes::Bytes::new())))
    }

    /// Returns a place. A burst waits for the server, but a stalled server delays callers only once.
    async fn place(&self, path: &str) -> Result<OwnedSemaphorePermit> {
        let mut place = Arc::clone(&self.places).try_acquire_owned().ok();
        if place.is_none()
            && !self.is_stalled.load(Ordering::Relaxed)
            && Handle::try_current().is_ok()
        {
            let freed = timeout(STALLED_AFTER, Arc::clone(&self.places).acquire_owned());
            place = freed.await.ok().and_then(Result::ok);
        }
        self.is_stalled.store(place.is_none(), Ordering::Relaxed);
        place.ok_or_else(|| {
            Status::resource_exhausted(format!(
                "{path}: {MAX_ONEWAY_IN_FLIGHT} one-way calls are in flight already: wait for them \
                 with `flush`"
            ))
            .with_not_accepted()
        })
    }
}

impl Default for Deliveries {
    fn default() -> Self {
        Self {
            is_closed: AtomicBool::new(false),
            places: Arc::new(Semaphore::new(MAX_ONEWAY_IN_FLIGHT)),
            is_stalled: AtomicBool::new(false),
            state: Mutex::default(),
            on_end: Notify::new(),
        }
    }
}

/// A one-way call. It ends when this value is dropped.
#[derive(Default)]
pub(crate) struct Delivery {
    /// The channels that the call has passed, and its number in each.
    channels: Mutex<Vec<(Arc<Deliveries>, u64)>>,
    is_running: AtomicBool,
    /// Runtime that completes the call. Set when the request is queued.
    runtime: OnceLock<Handle>,
    on_queued: Notify,
    failure: OnceLock<Status>,
}

impl Delivery {
    /// Runs `call` until its request is queued, and then in a task.
    ///
    /// # Errors
    /// Returns the status of a call that has failed before it was queued.
    pub(crate) async fn run(
        self: &Arc<Self>,
        deliveries: &Deliveries,
        method: Method,
        call: impl Future<Output = Result<Response>> + Send + 'static,
    ) -> Result<()> {
        let place = deliveries.place(method.path()).await?;
        self.is_running.store(true, Ordering::Relaxed);
        let mut call = Box::pin(async move {
            let (_place, mut body) = (place, call.await?.body);
            while body.next().await.transpose()?.is_some() {}
            Ok(())
        });
        let runtime = loop {
            tokio::select! {
                biased;
                result = &mut call => return result,
                () = self.on_queued.notified() => {}
            }
            if let Some(runtime) = self.runtime.get() {
                break runtime;
            }
        };
        let mut unfinished = Unfinished(Some(Arc::clone(self)));
        runtime.spawn(async move {
            let result = call.await;
            if let (Some(delivery), Err(status)) = (unfinished.take(), result) {
                if status.was_accepted() {
                    tracing::debug!(path = method.path(), %status, "a one-way call failed");
                } else {
                    observe::oneway_dropped(method.path(), &status);
                }
                delivery.fail(status);
            }
        });
        Ok(())
    }

    /// Lets the caller of a one-way call continue. Without a runtime, the caller completes the call.
    pub(crate) fn queued(request: &Request, runtime: Option<Handle>) {
        if let Some(delivery) = Self::of(request)
            && let Some(runtime) = runtime
            && delivery.runtime.set(runtime).is_ok()
        {
            delivery.on_queued.notify_one();
        }
    }

    /// Returns whether this program has built the request, and nothing [runs](Self::run) the call.
    pub(crate) fn is_missing(request: &Request) -> bool {
        matches!(request.peer, Peer::Memory)
            && Self::of(request).is_none_or(|it| !it.is_running.load(Ordering::Relaxed))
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

/// Fails a call whose task is dropped, because its runtime ends.
struct Unfinished(Option<Arc<Delivery>>);

impl Unfinished {
    fn take(&mut self) -> Option<Arc<Delivery>> {
        self.0.take()
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if let Some(delivery) = &self.0 {
            delivery.fail(Status::unavailable(
                "the task that carried the call was ended",
            ));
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

/// Maximum number of one-way calls in flight on a channel.
pub(crate) const MAX_ONEWAY_IN_FLIGHT: usize = 4096;

/// Maximum time for which a call waits for a place.
const STALLED_AFTER: Duration = Duration::from_secs(5);
