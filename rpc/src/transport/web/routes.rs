//! [`Routes`]: the tower service for the requests that are no calls.

use std::{fmt, future::poll_fn, panic::AssertUnwindSafe};

use futures_util::{FutureExt as _, StreamExt as _};
use http::{
    HeaderMap, HeaderValue, Method, StatusCode, Version,
    header::{CONTENT_LENGTH, CONTENT_TYPE, COOKIE},
};
use http_body::Body as _;
use http_body_util::{BodyStream, StreamBody};
use tokio::io::DuplexStream;
use tonic::body::Body;
use tower::{BoxError, Service};

use super::websocket::Tunnel;
use crate::{
    call::{self, BoxFuture, Peer, Purpose},
    message::{Metadata, Result, Status, WEB_ROUTES},
    server::panicked,
};

type Request = http::Request<Body>;
type Response = http::Response<Body>;

pub(crate) struct Routes {
    service: Box<dyn Fn(Request) -> BoxFuture<'static, Result<Response, BoxError>> + Send + Sync>,
}

/// The answer of a route.
pub(crate) struct Answer {
    pub(crate) response: Response,
    /// The route's end of a WebSocket over HTTP/1.1. After the response, the connection carries only these bytes.
    pub(crate) upgraded: Option<DuplexStream>,
}

impl Routes {
    pub(crate) fn new<S, B>(service: S) -> Self
    where
        S: Service<Request, Response = http::Response<B>, Error: Into<BoxError>, Future: Send>,
        S: Clone + Send + Sync + 'static,
        B: http_body::Body<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let service = move |request| {
            let mut service = service.clone();
            Box::pin(async move {
                poll_fn(|cx| service.poll_ready(cx).map_err(Into::into)).await?;
                let response = service.call(request).await.map_err(Into::into)?;
                Ok(response.map(Body::new))
            }) as _
        };
        Self {
            service: Box::new(service),
        }
    }

    /// Passes an admitted request to its route. WebSockets and events call `subscribe`, and end when its future resolves.
    ///
    /// # Errors
    /// Fails if the service fails or panics.
    pub(crate) async fn call<F: Future<Output = ()> + Send + 'static>(
        &self,
        mut request: Request,
        subscribe: impl FnOnce() -> F,
    ) -> Result<Answer> {
        let is_head = request.method() == Method::HEAD;
        let is_http2 = request.version() == Version::HTTP_2;
        let tunnel = Tunnel::for_request(&mut request).await?;
        let response = AssertUnwindSafe((self.service)(request)).catch_unwind();
        let response = response.await.map_err(|_| panicked())?;
        let mut response = response.map_err(|error| Status::from(std::io::Error::other(error)))?;
        if let Some(tunnel) =
            tunnel.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS)
        {
            let (response, upgraded) = tunnel.open(response, subscribe());
            return Ok(Answer { response, upgraded });
        }
        if let Some(length) = response.body().size_hint().exact().filter(|it| *it > 0) {
            let entry = response.headers_mut().entry(CONTENT_LENGTH);
            entry.or_insert_with(|| length.into());
        }
        if is_http2 {
            // RFC 9113, section 8.2.2.
            for name in [
                "connection",
                "keep-alive",
                "proxy-connection",
                "te",
                "transfer-encoding",
                "upgrade",
            ] {
                response.headers_mut().remove(name);
            }
        }
        let content_type = response
            .headers()
            .get(CONTENT_TYPE)
            .map(HeaderValue::as_bytes);
        let response = if is_head {
            response.map(|_| Body::empty())
        } else if content_type.is_some_and(|it| it.starts_with(b"text/event-stream")) {
            // A browser opens the events again, so they need not delay a restart.
            let shutdown = subscribe();
            response.map(|it| Body::new(StreamBody::new(BodyStream::new(it).take_until(shutdown))))
        } else {
            response
        };
        Ok(Answer {
            response,
            upgraded: None,
        })
    }
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes").finish_non_exhaustive()
    }
}

/// Returns the call with which a server asks its layers whether `peer` may use the routes.
pub(crate) fn question(peer: &Peer, headers: &HeaderMap) -> call::Request {
    let mut question = call::Request::by_path(WEB_ROUTES, call::Body::empty());
    (question.peer, question.metadata) = (peer.clone(), as_metadata(headers));
    question.state.rare_mut().purpose = Purpose::DryRun;
    question
}

/// Converts the headers that metadata can carry. A cookie that is not ASCII, perhaps of another program, does not hide the others.
fn as_metadata(headers: &HeaderMap) -> Metadata {
    let mut metadata = Metadata::new();
    for (name, value) in headers {
        let text = String::from_utf8_lossy(value.as_bytes());
        let parts = text
            .split("; ")
            .filter(|it| name != COOKIE || it.is_ascii());
        let _ = metadata.append(name.to_string(), Vec::from_iter(parts).join("; "));
    }
    metadata
}
