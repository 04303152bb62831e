//! [`Protocols`]: answers a request in the protocol that it uses: gRPC, gRPC-Web or Connect.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http_body::{Body as HttpBody, Frame};
use tokio::time::Instant;
#[cfg(feature = "grpc-web")]
use tonic::body::Body as TonicBody;

#[cfg(feature = "grpc-connect")]
use super::connect::{self, ConnectBody};
#[cfg(feature = "grpc-web")]
use super::{
    call::refused,
    grpc_web::{self, WebBody},
};
use super::{
    call::{Admitted, answer},
    caller::Callers,
    state::ServerState,
};
#[cfg(feature = "grpc-web")]
use crate::transport::web::Origins;
use crate::{
    call::Peer,
    message::{Result, Status},
    server::Router,
    transport::grpc::{http2::ReceivedBody, protocol::Outbound},
};

/// The protocols of a server, for one caller.
#[derive(Clone, Copy)]
pub(super) struct Protocols<'a> {
    pub(super) shared: &'a ServerState,
    pub(super) router: &'a Router,
    pub(super) peer: &'a Peer,
    pub(super) callers: &'a Callers,
}

#[cfg_attr(
    not(feature = "grpc-connect"),
    allow(
        unused_variables,
        clippy::unused_async,
        reason = "only Connect waits for an abort, and converts JSON"
    )
)]
impl<'a> Protocols<'a> {
    /// Responds to a request, which may use gRPC, gRPC-Web or the Connect protocol. The future of `aborted` resolves when the server aborts the call.
    pub(super) fn answer<B: ReceivedBody, F: Future<Output = Status>>(
        self,
        admitted: Admitted,
        request: http::Request<B>,
        aborted: impl FnOnce() -> F,
    ) -> impl Future<Output = http::Response<ResponseBody>> {
        #[cfg(feature = "grpc-web")]
        match &self.shared.web {
            Some(origins) if grpc_web::may_be_meant(&request) => {
                // Boxed, so that the futures of all other calls stay small.
                Box::pin(self.answer_web(origins, admitted, request, aborted())).left_future()
            }
            _ => self.answer_grpc(admitted, request).right_future(),
        }
        #[cfg(not(feature = "grpc-web"))]
        self.answer_grpc(admitted, request)
    }

    /// Responds to a request that may use gRPC-Web or the Connect protocol.
    #[cfg(feature = "grpc-web")]
    async fn answer_web<B: ReceivedBody>(
        self,
        origins: &'a Origins,
        admitted: Admitted,
        request: http::Request<B>,
        aborted: impl Future<Output = Status>,
    ) -> http::Response<ResponseBody> {
        match grpc_web::incoming(origins, request) {
            grpc_web::Incoming::Plain(request) => {
                #[cfg(feature = "grpc-connect")]
                if let Some(server) = self
                    .connect(origins)
                    .filter(|_| connect::is_meant(&request))
                {
                    let response = server
                        .answer(
                            request,
                            Self::refused(admitted.refusal.clone(), aborted),
                            admitted,
                        )
                        .await;
                    return response.map(|body| ResponseBody::Connect(Box::new(body)));
                }
                self.answer_grpc(admitted, request).await
            }
            grpc_web::Incoming::Answered(response) => {
                response.map(|()| ResponseBody::Router(Outbound::nothing()))
            }
            grpc_web::Incoming::Web(call, request) => {
                let response = if call.is_json {
                    self.answer_json(origins, admitted, request, aborted).await
                } else {
                    self.answer_grpc(admitted, request).await
                };
                call.outgoing(response)
                    .map(|body| ResponseBody::Web(Box::new(body)))
            }
        }
    }

    /// Responds to a call of gRPC-Web with JSON, which needs the descriptors of the Connect protocol.
    #[cfg(feature = "grpc-web")]
    async fn answer_json(
        self,
        origins: &'a Origins,
        admitted: Admitted,
        request: http::Request<TonicBody>,
        aborted: impl Future<Output = Status>,
    ) -> http::Response<ResponseBody> {
        #[cfg(feature = "grpc-connect")]
        if let Some(server) = self.connect(origins) {
            let response = server
                .answer_web(
                    request,
                    Self::refused(admitted.refusal.clone(), aborted),
                    admitted,
                )
                .await;
            return response.map(|body| ResponseBody::Connect(Box::new(body)));
        }
        let why = "the server accepts only protobuf; `GrpcServer::connect_protocol` enables JSON";
        let mut response = refused(&Status::unimplemented(why)).map(ResponseBody::Router);
        *response.status_mut() = http::StatusCode::UNSUPPORTED_MEDIA_TYPE;
        response
    }

    #[cfg(feature = "grpc-connect")]
    fn connect(self, origins: &'a Origins) -> Option<connect::Server<'a>> {
        Some(connect::Server {
            protocol: self.shared.connect.as_ref()?,
            origins,
            has_tls: self.shared.has_tls,
            router: self.router,
            options: &self.shared.options,
            peer: self.peer,
            callers: self.callers,
        })
    }

    /// Resolves at once if the server has no room for a call, and otherwise when it aborts the call.
    #[cfg(feature = "grpc-connect")]
    async fn refused(refusal: Option<Status>, aborted: impl Future<Output = Status>) -> Status {
        match refusal {
            Some(refusal) => refusal,
            None => aborted.await,
        }
    }

    fn answer_grpc<B: ReceivedBody>(
        self,
        admitted: Admitted,
        request: http::Request<B>,
    ) -> impl Future<Output = http::Response<ResponseBody>> {
        let (router, options) = (self.router, &self.shared.options);
        answer(
            router,
            options,
            self.peer.clone(),
            self.callers,
            admitted,
            request,
        )
        .map(|response| response.map(ResponseBody::Router))
    }
}

/// Body of a response: from the router, and possibly converted for gRPC-Web or Connect.
#[allow(
    clippy::large_enum_variant,
    reason = "most responses have the first variant, and must not allocate"
)]
pub(crate) enum ResponseBody {
    Router(Outbound),

    #[cfg(feature = "grpc-web")]
    Web(Box<WebBody<Self>>),
    #[cfg(feature = "grpc-connect")]
    Connect(Box<ConnectBody>),
    #[cfg(feature = "grpc-connect")]
    Route(TonicBody),
}

impl ResponseBody {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Router(body) => body.deadline(),

            #[cfg(feature = "grpc-web")]
            Self::Web(body) => body.inner.deadline(),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(body) => body.deadline(),
            #[cfg(feature = "grpc-connect")]
            Self::Route(_) => None,
        }
    }

    /// Returns whether the large chunks are the messages of the handler, which count towards the memory of the server already.
    pub(crate) const fn sends_messages_unchanged(&self) -> bool {
        matches!(self, Self::Router(body) if !body.compresses())
    }

    /// Returns the number of bytes that the body holds in addition to the chunks that it has returned.
    pub(crate) fn held_bytes(&self) -> usize {
        match self {
            Self::Router(body) => body.held_bytes(),

            #[cfg(feature = "grpc-web")]
            Self::Web(body) => body.inner.held_bytes(),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(_) | Self::Route(_) => 0,
        }
    }

    pub(crate) fn abort(&mut self, status: Status) {
        match self {
            Self::Router(body) => body.abort(status),

            #[cfg(feature = "grpc-web")]
            Self::Web(body) => body.inner.abort(status),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(body) => body.abort(&status),
            #[cfg(feature = "grpc-connect")]
            Self::Route(body) if body.is_end_stream() => {}
            // The client must not take the part that has arrived for the whole.
            #[cfg(feature = "grpc-connect")]
            Self::Route(body) => {
                let failure = futures_util::stream::iter([Err::<Frame<Bytes>, _>(status)]);
                *body = TonicBody::new(http_body_util::StreamBody::new(failure));
            }
        }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            Self::Router(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),

            #[cfg(feature = "grpc-web")]
            Self::Web(body) => Pin::new(body).poll_frame(cx),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(body) => body
                .poll_chunk(cx)
                .map(|chunk| Some(Ok(Frame::data(chunk?)))),
            #[cfg(feature = "grpc-connect")]
            Self::Route(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Router(body) => body.is_end_stream(),

            #[cfg(feature = "grpc-web")]
            Self::Web(body) => body.is_end_stream(),
            #[cfg(feature = "grpc-connect")]
            Self::Connect(body) => body.has_ended(),
            #[cfg(feature = "grpc-connect")]
            Self::Route(body) => body.is_end_stream(),
        }
    }
}
