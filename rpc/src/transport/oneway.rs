//! The duties of a transport towards one-way calls: it sends each call [in its turn](in_turn), and limits their number with [`Permits`].

use std::sync::Arc;

use bytes::Bytes;
use tokio::{sync::Semaphore, task::yield_now};

use crate::{
    call::{
        Request, Response,
        connection::Destination,
        oneway::{Carrier, Turn},
    },
    message::Result,
    platform::Handle,
};

/// The one-way calls in flight on a gRPC connection or in memory. A caller waits while there are too many.
pub(crate) struct Permits {
    permits: Semaphore,
    connection: Destination,
}

impl Permits {
    pub(crate) fn new(connection: Destination) -> Arc<Self> {
        Arc::new(Self {
            permits: Semaphore::new(MAX_ONEWAY_IN_FLIGHT),
            connection,
        })
    }

    /// Makes a one-way call. It counts as queued as soon as it has a permit. `call` must report when it has
    /// [sent](crate::call::oneway::Delivery::sent) the request.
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
            let bytes = request.body.as_one().map_or(0, Bytes::len);
            let waits = request.method.descriptor().is_some_and(|it| !it.concurrent);
            let unread_bytes = if waits {
                bytes.min(STREAM_WINDOW_BYTES)
            } else {
                0
            };
            let count = bytes
                .div_ceil(PERMIT_BYTES)
                .max(unread_bytes / PERMIT_UNREAD_BYTES)
                .clamp(1, MAX_ONEWAY_IN_FLIGHT);
            self.permits.acquire_many(count as u32).await.ok()
        };
        if let Ok(runtime) = Handle::try_current() {
            if let Some(delivery) = request.state.delivery() {
                // A handler in memory runs in this future, and so needs a task of its own.
                delivery.queued(Carrier::new(runtime));
            }
            // The caller leaves the call to a task before a handler in memory begins.
            yield_now().await;
        }
        match turn {
            Some(turn) => in_turn(turn, request, call).await,
            None => call(request).await,
        }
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

/// A larger call counts as several, so that the calls in flight have at most 256 MiB.
const PERMIT_BYTES: usize = 256 * 1024;

/// The same for the part of a call that waits unread for its turn. With more than 16 MiB of that, a server shrinks the windows of all streams.
const PERMIT_UNREAD_BYTES: usize = 16 * 1024;

/// The window of a stream, which bounds that part.
const STREAM_WINDOW_BYTES: usize = 512 * 1024;
