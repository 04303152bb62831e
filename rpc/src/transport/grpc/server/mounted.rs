//! [`MountedServer`]: a server without a listener, inside another HTTP server.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::{Method, StatusCode};
use tonic::body::Body;
use tower::{BoxError, Service};

use super::{foreign::Received, protocols::Protocols, state::ServerState};
use crate::call::BoxFuture;

/// The tower service that [`GrpcServer::into_service`](super::GrpcServer::into_service) returns.
#[derive(Clone, Debug)]
pub struct MountedServer(pub(super) Arc<ServerState>);

impl MountedServer {
    /// Tells the handlers that the server shuts down, which ends their streams with
    /// [`until_shutdown`](crate::Streaming::until_shutdown). A graceful shutdown of the other server would wait for these forever.
    pub fn shut_down(&self) {
        self.0.admission.drain(crate::platform::Instant::now());
    }
}

impl<B> Service<http::Request<B>> for MountedServer
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        answer(&self.0, request.map(Body::new))
    }
}

fn answer(
    shared: &Arc<ServerState>,
    request: http::Request<Body>,
) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>> {
    let shared = Arc::clone(shared);
    let Received {
        peer,
        callers,
        admitted,
    } = Received::new(
        &*shared.router,
        Some(&shared.router),
        &shared.options,
        &request,
    );
    let is_page = matches!(*request.method(), Method::GET | Method::HEAD);
    let query = request.uri().query().unwrap_or_default();
    let is_call = query.split('&').any(|it| it.starts_with("encoding="));
    Box::pin(async move {
        let protocols = Protocols {
            shared: &shared,
            router: &shared.router,
            peer: &peer,
            callers: &callers,
        };
        let mut response = protocols
            .answer(admitted, request, std::future::pending)
            .await;
        // As the fallback of an application, the server receives the requests for its missing pages.
        // A refusal of the layers would tell a browser that the page exists.
        if is_page && !is_call {
            *response.status_mut() = StatusCode::NOT_FOUND;
        }
        Ok(response.map(Body::new))
    })
}
