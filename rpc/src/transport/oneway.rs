//! [`OnewayCalls`]: limits the one-way calls of a transport that would otherwise queue any number.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::yield_now,
};

use crate::{
    call::{Delivery, Request, Response, STALLED_AFTER, Turn},
    connection::Destination,
    platform::{Handle, timeout},
    status::{Result, Status},
};

/// The one-way calls in flight on a gRPC connection or in memory.
pub(super) struct OnewayCalls {
    places: Arc<Semaphore>,
    /// Whether the last call has found no place.
    is_stalled: AtomicBool,
    connection: Destination,
}

impl OnewayCalls {
    pub(super) fn new(connection: Destination) -> Arc<Self> {
        Arc::new(Self {
            places: Arc::new(Semaphore::new(MAX_ONEWAY_IN_FLIGHT)),
            is_stalled: AtomicBool::new(false),
            connection,
        })
    }

    /// Makes a one-way call. It counts as queued as soon as it has a place. `call` must report when it has
    /// [sent](Delivery::on_sent) the request.
    pub(super) async fn carry<F>(
        self: &Arc<Self>,
        request: Request,
        call: impl FnOnce(Request) -> F + Send + 'static,
    ) -> Result<Response>
    where
        F: Future<Output = Result<Response>> + Send,
    {
        let calls = Arc::clone(self);
        let call = |request: Request| async move {
            let turn = Delivery::turn(&request, &calls.connection);
            // Later calls, which wait for this one, may hold all places. It had a place on its previous connection.
            let _place = if turn.as_ref().is_some_and(Turn::is_repeated) {
                None
            } else {
                Some(calls.place(request.method.path()).await?)
            };
            if let Ok(runtime) = Handle::try_current() {
                Delivery::queued(&request, runtime);
                // The caller leaves the call to a task before a handler in memory begins.
                yield_now().await;
            }
            match turn {
                Some(turn) => turn.run(request, call).await,
                None => call(request).await,
            }
        };
        if Delivery::is_unclaimed(&request) {
            Delivery::carry(request, call).await
        } else {
            call(request).await
        }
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

/// Maximum number of one-way calls in flight.
pub(super) const MAX_ONEWAY_IN_FLIGHT: usize = 1024;
