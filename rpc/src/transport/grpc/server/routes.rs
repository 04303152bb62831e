//! Tells calls from the requests for web routes, and passes the latter through the layers to their service.

use std::panic::AssertUnwindSafe;

use futures_util::{FutureExt as _, StreamExt as _};
use http::{
    HeaderMap, HeaderValue, Method, StatusCode, Version,
    header::{CONTENT_LENGTH, CONTENT_TYPE, COOKIE, ORIGIN, USER_AGENT},
};
use http_body::Body as _;
use http_body_util::{BodyStream, StreamBody};
use tonic::body::Body;

use super::{
    call::Admitted,
    connect::{ConnectBody, VERSION},
    connection::ConnectionContext,
    protocols::ResponseBody,
    route_service::{Request, Response, Routes},
    web::{self, Origins},
    websocket::Tunnel,
};
use crate::{
    call::{self, PROXY_HEADERS},
    dispatch::Dispatch as _,
    metadata::Metadata,
    method::WEB_ROUTES,
    server::{execute, panicked},
    status::{Result, Status},
    transport::grpc::{http2::ReceivedBody, protocol::headers::is_grpc},
};

impl Routes {
    /// Answers a request that is not plain gRPC, with the routes or as a call.
    pub(super) async fn answer<B: ReceivedBody>(
        &self,
        connection: &ConnectionContext,
        admitted: Admitted,
        mut request: http::Request<B>,
    ) -> http::Response<ResponseBody> {
        static NONE: Origins = Origins::NONE;
        let origins = connection.shared.web.as_ref().unwrap_or(&NONE);
        let (headers, router) = (request.headers(), &connection.router);
        let is_call = is_grpc(headers.get(CONTENT_TYPE))
            || web::is_meant(headers)
            || headers.contains_key(VERSION)
            || router.has_service_at(request.uri().path())
            || router.has_fallback() && request.method() == Method::OPTIONS;
        let sender = origins.sender(&request, connection.shared.has_tls);
        if is_call {
            // The pages of the routes need no entry among the origins.
            if sender == web::Sender::OwnPage {
                request.headers_mut().remove(ORIGIN);
            }
            return connection.answer_call(admitted, request).await;
        }
        let answered = async {
            sender.check()?;
            self.route(connection, admitted, request.map(Body::new))
                .await
        };
        let answered = tokio::select! {
            biased;
            answered = answered => answered,
            () = connection.aborted() => Err(connection.abort_status()),
        };
        match answered {
            Ok(response) => response.map(ResponseBody::Route),
            Err(status) => {
                ConnectBody::refusal(&status).map(|body| ResponseBody::Connect(Box::new(body)))
            }
        }
    }

    async fn route(
        &self,
        connection: &ConnectionContext,
        mut admitted: Admitted,
        request: Request,
    ) -> Result<Response> {
        admitted.refusal.take().map_or(Ok(()), Err)?;
        let (mut parts, body) = request.into_parts();
        web::join_cookies(&mut parts.headers);
        let ConnectionContext { router, peer, .. } = connection;
        let is_forwarded = PROXY_HEADERS
            .iter()
            .any(|it| parts.headers.contains_key(*it));
        if router.has_layers() {
            let mut question = call::Request::by_path(WEB_ROUTES, call::Body::empty());
            (question.peer, question.metadata) = (peer.clone(), as_metadata(&parts.headers));
            let user_agent = parts.headers.get(USER_AGENT);
            question.arrive(
                connection
                    .callers
                    .arrival(&parts.uri, &parts.headers, user_agent),
            );
            question.state.rare_mut().is_dry_run = true;
            execute(question, None, |question| router.dispatch(question)).await?;
        }
        parts.extensions.insert(peer.clone());
        // The clients of a proxy share its connections.
        if !is_forwarded {
            parts.extensions.insert(connection.session.clone());
        }
        let (is_head, is_http2) = (
            parts.method == Method::HEAD,
            parts.version == Version::HTTP_2,
        );
        let subscribe = || {
            let shutdown = connection.shared.admission.shutdown();
            admitted
                .subscribed
                .iter()
                .for_each(|it| _ = it.0.set(shutdown.clone()));
            shutdown.begun()
        };
        let mut request = Request::from_parts(parts, body);
        let tunnel = Tunnel::for_request(&mut request).await?;
        let response = AssertUnwindSafe((self.service)(request)).catch_unwind();
        let response = response.await.map_err(|_| panicked())?;
        let mut response = response.map_err(|error| Status::from(std::io::Error::other(error)))?;
        if let Some(tunnel) =
            tunnel.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS)
        {
            return Ok(tunnel.open(response, connection, subscribe()));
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
        Ok(if is_head {
            response.map(|_| Body::empty())
        } else if content_type.is_some_and(|it| it.starts_with(b"text/event-stream")) {
            // A browser opens the events again, so they need not delay a restart.
            let shutdown = subscribe();
            response.map(|it| Body::new(StreamBody::new(BodyStream::new(it).take_until(shutdown))))
        } else {
            response
        })
    }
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
