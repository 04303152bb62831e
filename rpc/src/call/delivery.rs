//! Follows one-way calls after their caller has continued, so that a program can wait for them.
//!
//! The client creates a [`Delivery`] for each call. Every channel on the way adds the call to its
//! [`Deliveries`], and the transport keeps the delivery until the server has answered ([`Detached`]).
//! The delivery travels in the request, so layers need not know about it, and it outlives the
//! connections that a pool replaces.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::{sync::Notify, time::Instant};

use super::{Expiry, Method, Request, Response, Side};
use crate::{
    observe,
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
}

/// A one-way call. It ends when this value is dropped.
#[derive(Default)]
pub(crate) struct Delivery {
    /// The channels that the call has passed, and its number in each.
    channels: Mutex<Vec<(Arc<Deliveries>, u64)>>,
    failure: OnceLock<Status>,
}

impl Delivery {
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

/// Takes the place of the caller of a one-way call that a transport has queued.
pub(crate) struct Detached {
    /// `None` after the end of the call, and for requests that no client has created.
    delivery: Option<Arc<Delivery>>,
    method: Method,
    deadline: Option<Instant>,
}

impl Detached {
    pub(crate) fn of(request: &Request) -> Self {
        Self {
            delivery: Delivery::of(request),
            method: request.method.clone(),
            deadline: request.deadline,
        }
    }

    /// Waits for the end of `call` within its deadline, and records the result.
    pub(crate) async fn complete(mut self, call: impl Future<Output = Result<Response>>) {
        let answered = async {
            let mut body = call.await?.body;
            while body.next().await.transpose()?.is_some() {}
            Ok(())
        };
        let result = match Expiry::new(self.method.clone(), Side::Client, self.deadline, None) {
            Ok(mut expiry) => expiry.run(pin!(answered)).await,
            // The request may be on its way already.
            Err(status) => Err(status.with_accepted()),
        };
        let delivery = self.delivery.take();
        let Err(status) = result else { return };
        if status.was_accepted() {
            tracing::debug!(path = self.method.path(), %status, "a one-way call failed");
        } else {
            observe::oneway_dropped(self.method.path(), &status);
        }
        if let Some(delivery) = delivery {
            delivery.fail(status);
        }
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        if let Some(delivery) = &self.delivery {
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
