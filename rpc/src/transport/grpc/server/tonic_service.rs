//! Calls tonic services that were added to a router. It enforces the deadlines of their calls and catches panics.

use std::{
    convert::Infallible,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame};
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};
use tonic::body::Body as TonicBody;

use super::call::{deadline, refused};
use crate::{
    call::{Contained, Method},
    dispatch::BoxFuture,
    server::panicked,
    status::{Result, Status},
    transport::grpc::protocol::{headers::NOT_ACCEPTED, status},
};

/// A tonic service of any type.
pub(crate) trait TonicService: Send + Sync {
    fn call(
        &self,
        request: http::Request<TonicBody>,
    ) -> BoxFuture<'static, http::Response<TonicBody>>;
}

impl<S> TonicService for S
where
    S: tower_service::Service<
            http::Request<TonicBody>,
            Response = http::Response<TonicBody>,
            Error = Infallible,
        > + Clone
        + Send
        + Sync
        + 'static,
    S::Future: Send,
{
    fn call(
        &self,
        request: http::Request<TonicBody>,
    ) -> BoxFuture<'static, http::Response<TonicBody>> {
        let mut service = self.clone();
        Box::pin(async move {
            let Ok(()) = std::future::poll_fn(|cx| service.poll_ready(cx)).await;
            let Ok(response) = tower_service::Service::call(&mut service, request).await;
            response
        })
    }
}

/// Runs a service of tonic within the deadline of the request. A panic ends only this call.
pub(crate) async fn answer_by_tonic(
    service: &dyn TonicService,
    request: http::Request<TonicBody>,
) -> http::Response<TonicBody> {
    match call(service, request).await {
        Ok(response) => response.map(TonicBody::new),
        Err(status) => refused(&status).map(TonicBody::new),
    }
}

/// Forwards a call to a tonic service.
///
/// # Errors
/// Returns a status if the path does not name a method, if the timeout is malformed or has expired, or if the service panics.
async fn call(
    service: &dyn TonicService,
    request: http::Request<TonicBody>,
) -> Result<http::Response<TonicServiceBody>> {
    let method = Method::Path(request.uri().path().into());
    if request.uri().query().is_some() {
        return Err(
            Status::unimplemented("unknown method: the path of a method has no query")
                .with_not_accepted(),
        );
    }
    let deadline = deadline(request.headers(), &method)?;
    let answering = {
        let mut call = Contained::new(service.call(request));
        AssertUnwindSafe(std::future::poll_fn(move |cx| call.as_mut().poll(cx))).catch_unwind()
    };
    let answered = match deadline {
        Some(deadline) => timeout_at(deadline, answering)
            .await
            .map_err(|_| expired())?,
        None => answering.await,
    };
    let mut response = answered.map_err(|_| panicked())?;
    // The service has run. It may have returned the status of a call of its own, with the trailers.
    response.headers_mut().remove(NOT_ACCEPTED);
    Ok(response.map(|body| TonicServiceBody {
        body: Some(Contained::new(body)),
        deadline,
        late: None,
    }))
}

/// Body of a tonic service's response.
struct TonicServiceBody {
    /// `None` after the body was ended with a status.
    body: Option<Contained<TonicBody>>,
    deadline: Option<Instant>,
    late: Option<Pin<Box<Sleep>>>,
}

impl TonicServiceBody {
    fn poll_late(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(deadline) = self.deadline else {
            return Poll::Pending;
        };
        let late = self
            .late
            .get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        late.as_mut().poll(cx)
    }

    /// Ends the body with `status`.
    fn end(&mut self, status: &Status) -> Frame<Bytes> {
        self.body = None;
        let mut trailers = HeaderMap::new();
        status::write(status, &mut trailers);
        Frame::trailers(trailers)
    }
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
        let polled = if this.deadline.is_some_and(|at| at <= Instant::now()) {
            // A body that is always ready would prevent the timer from being polled.
            Ok(Poll::Pending)
        } else {
            catch_unwind(AssertUnwindSafe(|| poll_filled(body, cx)))
        };
        let frame = match polled {
            Ok(Poll::Ready(Some(Ok(mut frame)))) => {
                if let Some(trailers) = frame.trailers_mut() {
                    trailers.remove(NOT_ACCEPTED);
                }
                frame
            }
            Ok(Poll::Ready(end)) => return Poll::Ready(end),
            Ok(Poll::Pending) => {
                ready!(this.poll_late(cx));
                this.end(&expired())
            }
            Err(_) => this.end(&panicked()),
        };
        Poll::Ready(Some(Ok(frame)))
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

fn expired() -> Status {
    Status::deadline_exceeded("not finished within its deadline")
}
