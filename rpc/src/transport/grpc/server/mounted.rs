//! [`MountedServer`]: a server without a listener, inside another HTTP server.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use tonic::body::Body;
use tower::{BoxError, Service};

use super::caller::of_extensions;
use super::{connection::ConnectionContext, state::ServerState, tower::peer};
use crate::dispatch::BoxFuture;

/// The tower service that [`GrpcServer::into_service`](super::GrpcServer::into_service) returns.
#[derive(Clone, Debug)]
pub struct MountedServer(pub(super) Arc<ServerState>);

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
    let context = ConnectionContext::of_request(
        shared,
        peer(request.extensions()),
        of_extensions(request.extensions()),
    );
    Box::pin(async move { Ok(context.answer(None, request).await.map(Body::new)) })
}
