//! Calls tonic services that were added to a router, and catches their panics. The relay in front of them enforces deadlines.

use std::{
    convert::Infallible,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame};
use tonic::body::Body as TonicBody;

use super::call::refused;
use crate::{
    call::{BoxFuture, Contained, contained},
    server::panicked,
    transport::grpc::protocol::{headers::NOT_ACCEPTED, status},
};

/// A tonic service of any type.
pub(crate) type TonicService = dyn Fn(http::Request<TonicBody>) -> Answer + Send + Sync;

type Answer = BoxFuture<'static, Result<http::Response<TonicBody>, Infallible>>;

/// Awaits the answer of a tonic service. A panic ends only this call.
pub(crate) async fn answer_by_tonic(
    answer: Answer,
) -> Result<http::Response<TonicBody>, Infallible> {
    let mut answer = contained(answer);
    let answering = AssertUnwindSafe(poll_fn(move |cx| answer.as_mut().poll(cx)));
    let Ok(Ok(mut response)) = answering.catch_unwind().await else {
        return Ok(refused(&panicked()).map(TonicBody::new));
    };
    // The service has run. It may have returned the status of a call of its own, with the trailers.
    response.headers_mut().remove(NOT_ACCEPTED);
    Ok(response.map(|body| {
        TonicBody::new(TonicServiceBody {
            body: Some(contained(body)),
        })
    }))
}

/// Body of a tonic service's response.
struct TonicServiceBody {
    /// `None` after the body was ended with a status.
    body: Option<Contained<TonicBody>>,
}

impl HttpBody for TonicServiceBody {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, tonic::Status>>> {
        let this = self.get_mut();
        let Some(body) = &mut this.body else {
            return Poll::Ready(None);
        };
        let Ok(polled) = catch_unwind(AssertUnwindSafe(|| poll_filled(body, cx))) else {
            this.body = None;
            let mut trailers = HeaderMap::new();
            status::write(&panicked(), &mut trailers);
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        };
        polled.map_ok(|mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                trailers.remove(NOT_ACCEPTED);
            }
            frame
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(|body| body.is_end_stream())
    }
}

/// Returns the next frame and skips empty chunks. Peers treat many empty chunks as an attack: `h2` and Envoy close the connection after
/// about one hundred. An empty chunk at the end of the body is kept.
fn poll_filled(
    body: &mut TonicBody,
    cx: &mut Context<'_>,
) -> Poll<Option<Result<Frame<Bytes>, tonic::Status>>> {
    for _ in 0..MAX_SKIPPED {
        let frame = ready!(Pin::new(&mut *body).poll_frame(cx)?);
        let is_empty = |frame: &Frame<Bytes>| frame.data_ref().is_some_and(Bytes::is_empty);
        match frame {
            Some(frame) if is_empty(&frame) && !body.is_end_stream() => {}
            frame => return Poll::Ready(frame.map(Ok)),
        }
    }
    // Yields, so that a body with nothing but empty chunks blocks neither other tasks nor its own deadline.
    cx.waker().wake_by_ref();
    Poll::Pending
}

/// Maximum number of empty chunks that are skipped per poll.
const MAX_SKIPPED: usize = 64;
