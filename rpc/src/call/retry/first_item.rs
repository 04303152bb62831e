//! Keeps the attempts of a call going until its stream of responses has an item.
//!
//! A lazy stream, such as a query, fails when it is first read, and gRFC A6 wants such a call repeated. It advises servers to hold back their
//! headers for that. Our servers send them at once, because subscribers wait for them. The client therefore gives the stream to its caller
//! when the headers arrive, and makes the further attempts while the caller reads it.

use std::{
    mem,
    sync::Arc,
    task::{Poll, ready},
};

use tokio::sync::Notify;

use crate::{
    call::{Batch, Body, Part, Response, dispatch::BoxFuture},
    message::Result,
    platform::requeue,
};

/// Runs the attempts of a call. If one of them notifies `opened`, they continue within the body of the response.
pub(crate) async fn respond_early(
    opened: Arc<Notify>,
    mut attempts: BoxFuture<'static, Result<Response>>,
) -> Result<Response> {
    tokio::select! {
        biased;
        () = opened.notified() => {}
        result = &mut attempts => return result,
    }
    let mut answer = None;
    Ok(Response::new(Body::from_fn(move |cx, amount| {
        let Response { metadata, body } = match &mut answer {
            Some(answer) => answer,
            None => answer.insert(ready!(attempts.as_mut().poll(cx))?),
        };
        let mut part = ready!(body.poll_part(cx, amount))?;
        // The caller has got its initial metadata before this attempt.
        if let Part::End(trailers) = &mut part {
            metadata.extend(mem::take(trailers));
            *trailers = mem::take(metadata);
        }
        Poll::Ready(Ok(part))
    })))
}

/// Notifies `opened`, and waits for the first item of a response. Its error is that of the attempt.
pub(super) async fn first_item(opened: &Notify, mut response: Response) -> Result<Response> {
    if !response.metadata.is_empty() || !response.body.is_stream() {
        return Ok(response);
    }
    opened.notify_one();
    // The caller must get its stream first, so that an error of the stream never becomes an error of the call.
    requeue().await;
    let first = response
        .body
        .next()
        .await
        .transpose()
        .map_err(|status| status.with_accepted())?;
    response
        .body
        .put_back(first.map_or(Batch::EMPTY, Batch::one));
    Ok(response)
}
