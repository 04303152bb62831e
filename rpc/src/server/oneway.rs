//! [`forward`]: passes a one-way call from a server on to a client, in its order.

use std::{pin::pin, sync::Arc};

use crate::call::oneway::{Deliveries, Delivery, SequenceSlot};
use crate::{
    call::{Body, Request, Response, connection::Destination},
    message::{Result, Status},
};

/// Forwards a call like a caller that awaits each of its calls: the next call of the sequence begins when this one is queued. Unlike such
/// a caller, it then waits for the answer, because its own caller may flush.
///
/// # Errors
/// Returns the status of the call, or `ABORTED` if the call was handled, but possibly out of order.
pub(crate) async fn forward<F: Future<Output = Result<Response>>>(
    mut request: Request,
    slot: Arc<SequenceSlot>,
    upstream: Destination,
    call: impl FnOnce(Request) -> F,
) -> Result<Response> {
    request.state.rare_mut().oneway.slot = None;
    // All callers share the queue of the upstream. A message that is still arriving would hold up the others.
    if request.body.is_stream() {
        let messages = (
            request.body.next().await.transpose()?,
            request.body.next().await.transpose()?,
        );
        let (Some(message), None) = messages else {
            return Err(Status::unimplemented(
                "a one-way call takes exactly one request message",
            ));
        };
        request.body = Body::one(message);
    }
    let handle = Arc::<Deliveries>::default();
    handle.bind(|| Some(upstream));
    let service = request
        .method
        .descriptor()
        .map_or("", |method| method.service().name);
    let delivery = Delivery::new(&handle, Some((service, request.priority)), slot.origin());
    request.state.attach(&delivery);

    let mut call = pin!(call(request));
    let answer = tokio::select! {
        biased;
        answer = &mut call => Some(answer),
        _ = delivery.until_queued() => None,
    };
    delivery.left();
    slot.release();
    let response = match answer {
        Some(answer) => answer?,
        None => call.await?,
    };
    delivery.check_order().map(|()| response)
}
