//! [`Oneway`]: runs one-way calls in the background, in memory and over gRPC.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::{
    call::{Body, Detached, Request, Response},
    status::{Result, Status},
};

/// Runs the one-way calls of a channel.
#[derive(Clone, Debug)]
pub(super) struct Oneway {
    places: Arc<Semaphore>,
    /// Whether the last call has found no place.
    is_stalled: Arc<AtomicBool>,
}

impl Oneway {
    /// Runs `call` in a new task. Without a tokio runtime, the caller waits for the call to complete.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the maximum number of calls is in flight, and none of them ends.
    pub(super) async fn run<F>(
        &self,
        request: Request,
        call: impl FnOnce(Request) -> F,
    ) -> Result<Response>
    where
        F: Future<Output = Result<Response>> + Send + 'static,
    {
        let Some(place) = self.place().await else {
            return Err(Status::resource_exhausted(format!(
                "{}: {MAX_ONEWAY_IN_FLIGHT} one-way calls are in flight already: wait for them with `flush`",
                request.method.path()
            ))
            .with_not_accepted());
        };
        request.executions.count();
        let (detached, call) = (Detached::of(&request), call(request));
        let call = detached.complete(async move {
            let _place = place;
            call.await
        });
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn(call)),
            Err(_) => call.await,
        }
        Ok(Response::new(Body::one(Bytes::new())))
    }

    /// Returns a place. A burst waits for the server, but a stalled server delays callers only once.
    async fn place(&self) -> Option<OwnedSemaphorePermit> {
        let mut place = Arc::clone(&self.places).try_acquire_owned().ok();
        if place.is_none() && !self.is_stalled.load(Relaxed) && Handle::try_current().is_ok() {
            let freed = timeout(STALLED_AFTER, Arc::clone(&self.places).acquire_owned());
            place = freed.await.ok().and_then(Result::ok);
        }
        self.is_stalled.store(place.is_none(), Relaxed);
        place
    }
}

impl Default for Oneway {
    fn default() -> Self {
        Self {
            places: Arc::new(Semaphore::new(MAX_ONEWAY_IN_FLIGHT)),
            is_stalled: Arc::default(),
        }
    }
}

/// Maximum number of one-way calls in flight.
pub(super) const MAX_ONEWAY_IN_FLIGHT: usize = 1024;

/// Maximum time for which a call waits for a place.
const STALLED_AFTER: Duration = Duration::from_secs(5);
