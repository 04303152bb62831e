//! Tells calls from the requests for web routes, and passes the latter through the layers to their service.

use http::{
    Method,
    header::{CONTENT_TYPE, ORIGIN, USER_AGENT},
};
use tonic::body::Body;

use super::{
    call::Admitted,
    connect::{ConnectBody, VERSION},
    connection::ConnectionContext,
    grpc_web,
    protocols::ResponseBody,
};
use crate::{
    call::{Dispatch as _, PROXY_HEADERS},
    message::Result,
    platform::lock,
    server::execute,
    transport::{
        grpc::{http2::ReceivedBody, protocol::headers::is_grpc},
        web::{self, Answer, Origins, Routes, question},
    },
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
            || grpc_web::is_meant(headers)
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
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>> {
        admitted.refusal.take().map_or(Ok(()), Err)?;
        let (mut parts, body) = request.into_parts();
        web::join_cookies(&mut parts.headers);
        let ConnectionContext { router, peer, .. } = connection;
        let is_forwarded = PROXY_HEADERS
            .iter()
            .any(|it| parts.headers.contains_key(*it));
        if router.has_layers() {
            let mut question = question(peer, &parts.headers);
            let user_agent = parts.headers.get(USER_AGENT);
            question.arrive(
                connection
                    .callers
                    .arrival(&parts.uri, &parts.headers, user_agent),
            );
            execute(question, None, |question| router.dispatch(question)).await?;
        }
        parts.extensions.insert(peer.clone());
        // The clients of a proxy share its connections.
        if !is_forwarded {
            parts.extensions.insert(connection.session.clone());
        }
        let subscribe = || {
            let shutdown = connection.shared.admission.shutdown();
            admitted
                .subscribed
                .iter()
                .for_each(|it| _ = it.0.set(shutdown.clone()));
            shutdown.begun()
        };
        let Answer { response, upgraded } = self
            .call(http::Request::from_parts(parts, body), subscribe)
            .await?;
        if upgraded.is_some() {
            *lock(&connection.upgraded) = upgraded;
        }
        Ok(response)
    }
}
