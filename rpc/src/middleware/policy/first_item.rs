//! Keeps the attempts of a call going until its stream of responses has an item.
//!
//! A lazy stream, such as a query, fails when it is first read, and gRFC A6 wants such a call repeated. It advises servers to hold back their
//! headers for that. Our servers send them at once, because subscribers wait for them. The client therefore gives the stream to its caller
//! when the headers arrive, and makes the further attempts while the caller reads it.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::{
    call::{Batch, Body, BodyStream, Response},
    dispatch::BoxFuture,
    metadata::Metadata,
    status::Result,
};

/// Runs the attempts of a call. If one of them notifies `opened`, they continue within the body of the response.
pub(super) async fn respond_early(
    opened: Arc<Notify>,
    mut attempts: BoxFuture<'static, Result<Response>>,
) -> Result<Response> {
    tokio::select! {
        biased;
        () = opened.notified() => {}
        result = &mut attempts => return result,
    }
    Ok(Response::new(Body::stream(Late {
        attempts: Some(attempts),
        first: None,
        response: Response::new(Body::empty()),
    })))
}

/// Notifies `opened`, and waits for the first item of a response. Its error is that of the attempt.
pub(super) async fn first_item(opened: &Notify, mut response: Response) -> Result<Response> {
    if !response.metadata.is_empty() || !response.body.is_stream() {
        return Ok(response);
    }
    opened.notify_one();
    // The caller must get its stream first, so that an error of the stream never becomes an error of the call.
    let mut has_yielded = false;
    std::future::poll_fn(|cx| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
    let first = response
        .body
        .next()
        .await
        .transpose()
        .map_err(|it| it.with_accepted())?;
    Ok(Response::new(Body::stream(Late {
        attempts: None,
        first,
        response,
    })))
}

/// A body that follows further attempts, or a message that was read ahead.
struct Late {
    attempts: Option<BoxFuture<'static, Result<Response>>>,
    first: Option<Bytes>,
    response: Response,
}

impl BodyStream for Late {
    fn poll_message(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        if let Some(attempts) = &mut self.attempts {
            let result = ready!(attempts.as_mut().poll(cx));
            self.attempts = None;
            self.response = result?;
        }
        match self.first.take() {
            Some(first) => Poll::Ready(Some(Ok(first))),
            None => self.response.body.poll_next(cx),
        }
    }

    fn poll_batch(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Batch>>> {
        if self.attempts.is_some() || self.first.is_some() {
            return self.poll_message(cx).map_ok(Batch::one);
        }
        self.response.body.poll_batch(cx)
    }

    fn trailers(mut self: Pin<&mut Self>) -> Metadata {
        let mut trailers = mem::take(&mut self.response.metadata);
        trailers.extend(self.response.body.take_trailers());
        trailers
    }
}
