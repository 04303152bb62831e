//! [`Permits`]: limits the one-way calls of a transport that would otherwise queue any number.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::yield_now,
};

use super::{delivery::Delivery, position::Turn, sequencer::STALLED_AFTER};
use crate::{
    call::{Request, Response},
    connection::Destination,
    platform::{Handle, timeout},
    status::{Result, Status},
};

/// The one-way calls in flight on a gRPC connection or in memory.
pub(crate) struct Permits {
    permits: Arc<Semaphore>,
    /// Whether the last call has found no permit.
    is_stalled: AtomicBool,
    connection: Destination,
}

impl Permits {
    pub(crate) fn new(connection: Destination) -> Arc<Self> {
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(MAX_ONEWAY_IN_FLIGHT)),
            is_stalled: AtomicBool::new(false),
            connection,
        })
    }

    /// Makes a one-way call. It counts as queued as soon as it has a permit. `call` must report when it has
    /// [sent](Delivery::on_sent) the request.
    pub(crate) async fn call<F: Future<Output = Result<Response>>>(
        &self,
        request: Request,
        call: impl FnOnce(Request) -> F,
    ) -> Result<Response> {
        let turn = Delivery::turn(&request, &self.connection);
        // Later calls, which wait for this one, may hold all permits. It had a permit on its previous connection.
        let _permit = if turn.as_ref().is_some_and(Turn::is_repeated) {
            None
        } else {
            Some(self.permit(request.method.path()).await?)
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
    }

    /// Returns a permit. A burst waits for the server, but a stalled server delays callers only once.
    async fn permit(&self, path: &str) -> Result<OwnedSemaphorePermit> {
        let mut permit = Arc::clone(&self.permits).try_acquire_owned().ok();
        if permit.is_none()
            && !self.is_stalled.load(Ordering::Relaxed)
            && Handle::try_current().is_ok()
        {
            let freed = timeout(STALLED_AFTER, Arc::clone(&self.permits).acquire_owned());
            permit = freed.await.ok().and_then(Result::ok);
        }
        self.is_stalled.store(permit.is_none(), Ordering::Relaxed);
        permit.ok_or_else(|| {
            Status::resource_exhausted(format!(
                "{path}: {MAX_ONEWAY_IN_FLIGHT} one-way calls are in flight already: wait for them \
                 with `flush`"
            ))
            .with_not_accepted()
        })
    }
}

/// Maximum number of one-way calls in flight.
pub(crate) const MAX_ONEWAY_IN_FLIGHT: usize = 1024;
