//! [`Server`]: answers one request.

use crate::{
    call::{Body, Dispatch as _, Expiry, Peer, Request, Terminal as _},
    introspection::transcode::{MAX_JSON_BYTES, claim_in_advance},
    message::{Code, MAX_MESSAGE_BYTES, Result, Shape, Status},
    server::{Router, execute},
    transport::{
        grpc::{
            http2::ReceivedBody,
            protocol::{Inbound, headers::is_grpc},
            server::{
                call::{Admitted, Head, MessageOptions, Refusal},
                caller::Callers,
            },
        },
        web::Origins,
    },
};
use std::{error::Error as StdError, pin::pin};

use bytes::Bytes;
use http::{
    HeaderValue, Method, StatusCode,
    header::{ALLOW, CONTENT_TYPE, VARY},
};
use http_body::Body as HttpBody;
use http_body_util::Full;
use tonic::body::Body as TonicBody;

use super::{
    format::Format,
    get,
    request::{Messages, VERSION, translate},
    response::ConnectBody,
    schema::ConnectProtocol,
};
use crate::call::Purpose;

/// Returns whether a request that is not gRPC-Web belongs to the Connect protocol. This includes mistakes, which receive an explanation.
pub(crate) fn is_meant<B>(request: &http::Request<B>) -> bool {
    !is_grpc(request.headers().get(CONTENT_TYPE))
}

/// The parts of a server and of a connection that a call needs.
pub(crate) struct Server<'a> {
    pub(crate) protocol: &'a ConnectProtocol,
    pub(crate) origins: &'a Origins,
    pub(crate) has_tls: bool,
    pub(crate) router: &'a Router,
    pub(crate) options: &'a MessageOptions,
    pub(crate) peer: &'a Peer,
    pub(crate) callers: &'a Callers,
}

impl Server<'_> {
    /// Answers a request. `refused` resolves if the server has no room for the call, or aborts it.
    pub(crate) async fn answer<B>(
        self,
        mut request: http::Request<B>,
        refused: impl Future<Output = Status>,
        admitted: Admitted,
    ) -> http::Response<ConnectBody>
    where
        B: HttpBody<Data = Bytes> + ReceivedBody + Send + Unpin + 'static,
        B::Error: Into<Box<dyn StdError + Send + Sync>>,
    {
        let Some(page) = self.origins.admit(request.headers_mut()) else {
            return ConnectBody::error(
                StatusCode::FORBIDDEN,
                &Status::permission_denied("pages of this origin may not call the server"),
            );
        };
        let query = request
            .uri()
            .query()
            .filter(|_| request.method() == Method::GET);
        let is_get = query.is_some();
        let format = query.map_or_else(|| Format::of(request.headers()), get::format);
        let is_head = request.method() == Method::HEAD;
        let mut not_found = None;
        if format.is_none() || request.method() != Method::POST {
            not_found = self.not_found(request.uri().path()).await;
        }
        let mut response = match (not_found, format) {
            (Some(status), _) => ConnectBody::error(StatusCode::NOT_FOUND, &status),
            (_, Some(format)) if is_get => {
                self.unless(refused, format, self.get(format, request, admitted))
                    .await
            }
            _ if is_get => ConnectBody::error(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                &Status::unknown("the query needs encoding=json or encoding=proto"),
            ),
            _ if request.method() != Method::POST => only_post(),
            (_, None) => wrong_content_type(false),
            (_, Some(format)) => {
                self.unless(refused, format, self.call(format, request, admitted))
                    .await
            }
        };
        if is_get {
            response
                .headers_mut()
                .append(VARY, HeaderValue::from_static("accept-encoding"));
        }
        if is_head {
            *response.body_mut() = ConnectBody::default();
        }
        page.write(response.headers_mut());
        response
    }

    /// Answers a call of gRPC-Web with JSON, whose origin was admitted.
    pub(crate) async fn answer_web(
        self,
        request: http::Request<TonicBody>,
        refused: impl Future<Output = Status>,
        admitted: Admitted,
    ) -> http::Response<ConnectBody> {
        self.unless(
            refused,
            Format::WEB,
            self.call(Format::WEB, request, admitted),
        )
        .await
    }

    async fn unless(
        &self,
        refused: impl Future<Output = Status>,
        format: Format,
        call: impl Future<Output = Result<http::Response<ConnectBody>>>,
    ) -> http::Response<ConnectBody> {
        let answered = tokio::select! {
            biased;
            status = refused => Err(status),
            answered = call => answered,
        };
        answered.unwrap_or_else(|status| self.failed(format, &status))
    }

    fn failed(&self, format: Format, status: &Status) -> http::Response<ConnectBody> {
        ConnectBody::failed(format, status, self.router.size_limits())
    }

    async fn get<B>(
        &self,
        format: Format,
        request: http::Request<B>,
        admitted: Admitted,
    ) -> Result<http::Response<ConnectBody>> {
        let (mut parts, _) = request.into_parts();
        let body = TonicBody::new(Full::new(get::take_message(&mut parts)?));
        self.call(format, http::Request::from_parts(parts, body), admitted)
            .await
    }

    async fn call<B>(
        &self,
        format: Format,
        request: http::Request<B>,
        admitted: Admitted,
    ) -> Result<http::Response<ConnectBody>>
    where
        B: HttpBody<Data = Bytes> + ReceivedBody + Send + Unpin + 'static,
        B::Error: Into<Box<dyn StdError + Send + Sync>>,
    {
        let (mut parts, body) = request.into_parts();
        let is_foreign_get =
            parts.method == Method::GET && !self.origins.allows_get(&parts, self.has_tls);
        // Clients that were generated from the schema name the version of the protocol, and need the canonical JSON of serde types.
        let is_plain = !format.is_web && !parts.headers.contains_key(VERSION);
        let accepted = parts
            .headers
            .remove(format.accept_encoding())
            .or_else(|| parts.headers.get(format.content_encoding()).cloned());
        translate(&mut parts.headers, format)?;
        let head = Head::read(
            self.router,
            self.options,
            self.callers,
            admitted.method,
            &parts,
        )
        .map_err(|(Refusal::Status(status) | Refusal::Encoding(status))| status)?;
        let (encoding, limit_bytes) = (head.encoding, head.limit_bytes);
        let mut request = head.into_request(self.peer.clone(), Body::empty());
        let mut memory = admitted.complete(&mut request)?;
        request.set_extension(parts.extensions);

        let known = request.method.descriptor();
        let described = Expiry::of_handler(&request)?
            .run(pin!(self.protocol.describe(self.router, &request.method)))
            .await;
        let is_stream = known
            .map(|method| method.shape != Shape::Unary)
            .or_else(|| {
                described.as_ref().ok().map(|described| {
                    described.method.is_client_streaming() || described.method.is_server_streaming()
                })
            });
        let json = match described {
            Err(status)
                if parts.method == Method::GET
                    && known.is_none()
                    && status.code() == Code::Unimplemented =>
            {
                let status = Status::unimplemented(
                    "the server has no schema of a method with this path; check the path, or use POST",
                );
                return self
                    .reject(request, ConnectBody::error(StatusCode::NOT_FOUND, &status))
                    .await;
            }
            _ if parts.method == Method::GET
                && !described
                    .as_ref()
                    .is_ok_and(|described| get::allows(&described.method)) =>
            {
                return self.reject(request, only_post()).await;
            }
            _ if is_foreign_get => {
                let denied = Status::permission_denied(
                    "GET is not allowed from this page or for this host name: use POST, or list the origin",
                );
                let response = ConnectBody::error(StatusCode::FORBIDDEN, &denied);
                return self.reject(request, response).await;
            }
            _ if !format.is_web && is_stream == Some(!format.is_stream) => {
                return self
                    .reject(request, wrong_content_type(!format.is_stream))
                    .await;
            }
            _ if !format.is_json => None,
            Ok(described) => Some(described),
            // The router reports the unknown method.
            Err(_) if self.is_unknown(request.method.path()) => None,
            Err(status) => {
                return self.reject(request, self.failed(format, &status)).await;
            }
        };

        // The server behind a relay may have other types than the descriptors with which the JSON is converted.
        if let Some(described) = json.as_ref().filter(|_| known.is_none()) {
            claim_in_advance(&described.method, &mut request);
        }

        if is_plain && format.is_json {
            request.state.rare_mut().schema.is_plain_json = true;
        }
        let factor = if format.is_json {
            MAX_JSON_BYTES / MAX_MESSAGE_BYTES
        } else {
            1
        };
        let mut inbound =
            Inbound::new(body, request.method.clone(), encoding, factor * limit_bytes);
        inbound.serve(memory.as_ref().map(|memory| memory.intake(known)));
        inbound.keep_in(memory.as_mut());
        inbound.may_stall();
        let decoded_bytes = request.sizes.decoded_bytes();
        request.body = Body::stream(Messages {
            inbound,
            unframed: (!format.is_stream).then(Vec::new),
            json: json.as_ref().map(|described| {
                described
                    .requests
                    .clone()
                    .expand_cbor(is_plain)
                    .ignore_unknown(self.protocol.ignores_unknown)
                    .max_message_bytes(limit_bytes)
                    .max_decoded_bytes(decoded_bytes)
            }),
            limit_bytes,
        });
        let json = json.map(|described| {
            described
                .responses
                .clone()
                .expand_cbor(is_plain)
                .max_decoded_bytes(decoded_bytes)
        });
        let body = ConnectBody::new(
            json,
            self.options.response_encoding(accepted.as_ref()),
            request.deadline,
            request.sizes,
        );
        match execute(request, memory, |request| self.router.dispatch(request)).await {
            Err(status)
                if !format.is_web
                    && known.is_none()
                    && is_refusal(&status)
                    && status.code() == Code::Unimplemented =>
            {
                Ok(ConnectBody::error(StatusCode::NOT_FOUND, &status))
            }
            response => Ok(body.respond(format, response?).await),
        }
    }

    fn is_unknown(&self, path: &str) -> bool {
        let router = self.router;
        router.resolve(path).is_none()
            && router.undescribed_at(path).is_none()
            && !router.has_fallback()
    }

    /// Returns the error for an unknown path, if the layers let the caller see it.
    async fn not_found(&self, path: &str) -> Option<Status> {
        if !self.is_unknown(path) {
            return None;
        }
        let mut request = Request::by_path(path, Body::empty());
        request.peer = self.peer.clone();
        self.admit(request).await.ok()?;
        Some(Status::unimplemented(
            "no method has this path; expected /package.Service/Method",
        ))
    }

    /// Returns `response` if the layers admit the call. Other callers must not learn which methods exist.
    async fn reject(
        &self,
        request: Request,
        response: http::Response<ConnectBody>,
    ) -> Result<http::Response<ConnectBody>> {
        self.admit(request).await.map(|()| response)
    }

    /// Passes a call through the layers, but not to a handler.
    async fn admit(&self, mut request: Request) -> Result<()> {
        request.state.rare_mut().purpose = Purpose::DryRun;
        match execute(request, None, |request| self.router.dispatch(request)).await {
            Err(status) if status.code() != Code::InvalidArgument => Err(status),
            _ => Ok(()),
        }
    }
}

/// Returns whether this server, or the server behind a relay, has refused the call.
fn is_refusal(status: &Status) -> bool {
    let upstream =
        std::error::Error::source(status).and_then(|source| source.downcast_ref::<Status>());
    !status.was_accepted() || upstream.is_some_and(|status| !status.was_accepted())
}

fn only_post() -> http::Response<ConnectBody> {
    let status = Status::unknown(
        "call a method with POST /package.Service/Method; GET needs a query, and a unary method \
         without side effects",
    );
    let mut response = ConnectBody::error(StatusCode::METHOD_NOT_ALLOWED, &status);
    response
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static("POST"));
    response
}

fn wrong_content_type(is_stream: bool) -> http::Response<ConnectBody> {
    let status = Status::unknown(if is_stream {
        "this method has a stream; send frames of application/connect+json or application/connect+proto, as `buf curl` does"
    } else {
        "for a unary call, set the content-type to application/json or application/proto"
    });
    ConnectBody::error(StatusCode::UNSUPPORTED_MEDIA_TYPE, &status)
}
