//! [`carry`]: owns a one-way call from its dispatch to the answer of the server.

use std::{pin::pin, sync::Arc};

use bytes::Bytes;

use crate::{
    call::{
        Batch, Body, Dispatch, Expiry, Request, Response, Side,
        oneway::{Carrier, Delivery, failed_after_begin, partly_failed},
    },
    message::{Codec, MethodDescriptor, Result, Status},
    platform::Handle,
};

/// Runs `call` until its request is queued, and then on a [`Carrier`].
///
/// # Errors
/// Returns the status of a call that has failed before it was queued.
pub(super) async fn carry<F>(
    delivery: &Arc<Delivery>,
    mut request: Request,
    call: impl FnOnce(Request) -> F + Send + 'static,
) -> Result<()>
where
    F: Future<Output = Result<Response>> + Send,
{
    request.state.attach(delivery);
    let (method, deadline) = (request.method.clone(), request.deadline);
    let message_bytes = request.body.as_one().map_or(0, Bytes::len);
    let mut call = Box::pin(async move {
        let mut body = call(request).await?.body;
        while body.next().await.transpose()?.is_some() {}
        Ok(())
    });
    let (carrier, backlog) = tokio::select! {
        biased;
        result = &mut call => return result.and_then(|()| delivery.check_order()),
        carrier = delivery.until_queued() => (carrier, None),
        backlog = delivery.enter_backlog(message_bytes) => (Carrier::new(Handle::current()), Some(backlog?)),
    };
    delivery.left();
    let carried = Carried(Some(Arc::clone(delivery)));
    carrier.carry(Box::pin(async move {
        let result = async {
            // The timer belongs to the runtime of the task. The caller may have none.
            let mut expiry = Expiry::new(method.clone(), Side::Client, deadline, None)?;
            if let (Some(backlog), Some(delivery)) = (backlog, &carried.0) {
                tokio::select! {
                    biased;
                    _ = delivery.until_queued() => backlog.leave(),
                    result = expiry.run(call.as_mut()) => return result,
                }
            }
            expiry.run(pin!(call)).await
        }
        .await;
        carried.end(method.path(), result);
    }));
    Ok(())
}

/// Sends the calls of a bundle that its server has not taken, one after the other. `result` is that of the bundle.
///
/// It has succeeded if it was sent again to a server that takes no bundles. Later calls then wait for these. Otherwise a layer of the
/// server has refused a call, and later ones may have overtaken it.
pub(super) async fn send_singly(
    channel: &impl Dispatch,
    method: &'static MethodDescriptor,
    (messages, taken): (Bytes, usize),
    mut result: Result<Response>,
) -> Result<Response> {
    let is_late = result.is_err();
    let mut failed = result.as_ref().err().map_or(0, failed_after_begin);
    if is_late && failed == 0 {
        result = Err(Delivery::out_of_order());
    }
    for message in Batch::written(messages).skip(taken) {
        let request = Request::new(method, Codec::Postcard, Body::one(message));
        let sent = channel.dispatch(request).await;
        failed += usize::from(is_late || sent.is_err());
        result = sent.and(result);
    }
    result.map_err(|status| partly_failed(status, failed, 0))
}

/// A call on its carrier. It fails if it is dropped, because the runtime ends.
struct Carried(Option<Arc<Delivery>>);

impl Carried {
    fn end(mut self, path: &str, result: Result<()>) {
        let Some(delivery) = self.0.take() else {
            return;
        };
        match result.and_then(|()| delivery.check_order()) {
            Ok(()) => {}
            Err(status) if status.was_accepted() => {
                tracing::debug!(path, %status, "a one-way call failed");
                delivery.failed(status);
            }
            Err(status) => delivery.dropped(path, status),
        }
    }
}

impl Drop for Carried {
    fn drop(&mut self) {
        if let Some(delivery) = &self.0 {
            let ended = Status::unavailable("the task that carried the call was ended");
            delivery.failed(ended);
        }
    }
}
