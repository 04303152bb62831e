//! [`Limit`]: limits the number of concurrent calls and the number of waiting calls.

use std::{
    mem::DropGuard,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use crate::{
    call::{
        Dispatch, Expiry, Layer, Method, Observer, Request, Reroute, Response, Side, with_observer,
    },
    message::{Code, Result, Status},
    platform::Instant,
    server::admission::{CallLimiter, LimiterPermit},
};

/// Limits the number of concurrent calls. A streaming call counts until its stream ends. Further calls wait in a queue of limited length,
/// within their deadline. If the queue is full, calls are rejected with `RESOURCE_EXHAUSTED`.
///
/// Clones share one limit: if they are added to several routers or channels, the limit applies to all of them together.
///
/// On a client, the calls of `on_connect` and the health checks of a group do not count towards the limit, because other calls
/// wait for them.
#[derive(Clone, Debug)]
pub struct Limit(Arc<State>);

#[derive(Debug)]
struct State {
    name: &'static str,
    max: usize,
    queue: usize,
    places: Arc<CallLimiter>,
    waiting: AtomicUsize,
}

impl Limit {
    /// Creates a limit of `max` concurrent calls, without a queue. Error messages contain the name.
    #[must_use]
    pub fn new(name: &'static str, max: usize) -> Self {
        Self::with_queue(name, max, 0)
    }

    /// Creates a limit of `max` concurrent calls and a queue for at most `queue` further calls.
    #[must_use]
    pub fn with_queue(name: &'static str, max: usize, queue: usize) -> Self {
        Self(Arc::new(State {
            name,
            max,
            queue,
            places: Arc::new(CallLimiter::new(max)),
            waiting: AtomicUsize::new(0),
        }))
    }

    /// Returns the number of running calls.
    #[must_use]
    pub fn running(&self) -> usize {
        self.0.places.used()
    }

    /// Returns the number of waiting calls.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.0.waiting.load(Ordering::Relaxed)
    }

    async fn acquire(
        &self,
        method: &Method,
        deadline: Option<Instant>,
        reroute: &Reroute,
    ) -> Result<LimiterPermit> {
        let places = &self.0.places;
        if !places.try_enter() && !places.try_enter_spare() {
            let _queued = self.0.queue_place(method.path())?;
            let mut expiry = Expiry::new(method.clone(), Side::Queue, deadline, None)?;
            let entered = async {
                places.enter().await.expect("the places are never closed");
                Ok(())
            };
            expiry
                .run(pin!(reroute.clone().wait(entered)))
                .await
                .map_err(Status::with_not_accepted)?;
        }
        Ok(LimiterPermit::entered(places))
    }
}

impl State {
    /// Takes a place in the queue, which is released when dropped.
    fn queue_place(&self, path: &str) -> Result<impl Send> {
        let place = DropGuard::new(&self.waiting, |it| _ = it.fetch_sub(1, Ordering::Relaxed));
        let (name, max, queue) = (self.name, self.max, self.queue);
        if self.waiting.fetch_add(1, Ordering::Relaxed) < queue {
            return Ok(place);
        }
        Err(Status::resource_exhausted(format!(
            "{path}: the limit {name:?} is met, {max} calls run and {queue} wait; try again later"
        ))
        .with_not_accepted())
    }
}

impl Layer for Limit {
    type Dispatch<D: Dispatch> = Limited<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Limited<D> {
        Limited {
            inner,
            limit: self.clone(),
        }
    }
}

/// A dispatch with a limited number of concurrent calls. See [`Limit`].
#[derive(Clone, Debug)]
pub struct Limited<D> {
    inner: D,
    limit: Limit,
}

impl<D: Dispatch> Dispatch for Limited<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let deadline = request.deadline;
        // The calls that hold all places may be waiting for this login.
        let place = if request.is_hook() {
            None
        } else {
            let reroute = &request.attempt.reroute;
            Some(
                self.limit
                    .acquire(&request.method, deadline, reroute)
                    .await?,
            )
        };
        with_observer(Running(place), deadline, || self.inner.dispatch(request)).await
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}

struct Running(Option<LimiterPermit>);

impl Observer for Running {
    fn end(&mut self, _: Code) {
        self.0 = None;
    }
}
