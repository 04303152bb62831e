//! The duties of a transport towards one-way calls: it sends each call [in its turn](in_turn), and limits their number with [`Permits`].

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::yield_now,
};

use crate::{
    call::{
        Request, Response,
        connection::Destination,
        oneway::{STALLED_AFTER, Turn},
    },
    message::{Result, Status},
    platform::{Handle, timeout},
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
    /// [sent](crate::call::oneway::Delivery::on_sent) the request.
    pub(crate) async fn call<F: Future<Output = Result<Response>>>(
        &self,
        request: Request,
        call: impl FnOnce(Request) -> F,
    ) -> Result<Response> {
        let turn = request
            .state
            .delivery()
            .and_then(|delivery| delivery.turn(&self.connection));
        // Later calls, which wait for this one, may hold all permits. It had a permit on its previous connection.
        let _permit = if turn.as_ref().is_some_and(Turn::is_repeated) {
            None
        } else {
            Some(self.permit(request.method.path()).await?)
        };
        if let Ok(runtime) = Handle::try_current() {
            if let Some(delivery) = request.state.delivery() {
                delivery.queued(runtime);
            }
            // The caller leaves the call to a task before a handler in memory begins.
            yield_now().await;
        }
        match turn {
            Some(turn) => in_turn(turn, request, call).await,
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

/// Waits for the earlier calls of the queue, and then makes the attempt.
pub(super) async fn in_turn<F: Future<Output = Result<Response>>>(
    turn: Turn,
    request: Request,
    call: impl FnOnce(Request) -> F,
) -> Result<Response> {
    if let Some(earlier_calls) = turn.earlier_calls().await {
        Box::pin(request.attempt.reroute.clone().wait(earlier_calls)).await?;
    }
    let response = call(request).await?;
    turn.succeeded();
    Ok(response)
}

/// Maximum number of one-way calls in flight.
pub(crate) const MAX_ONEWAY_IN_FLIGHT: usize = 1024;
