//! Implements tower's `Service` for generated servers and for [`GrpcService`], so that tonic's own `Server` can serve them.

use std::{
    any::Any,
    convert::Infallible,
    error::Error as StdError,
    fmt,
    sync::{Arc, LazyLock},
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::Body as HttpBody;
use tonic::{body::Body as TonicBody, server::NamedService};

use super::{
    call::{MessageOptions, answer},
    foreign::Received,
};
use crate::{
    call::{BoxFuture, Dispatch},
    server::{Checked, Router, Server, Service},
    transport::grpc::protocol::encoding::Encoding,
};

/// Serves any [`Dispatch`] as a tower service, for tonic's own `Server` or another HTTP/2 server. Prefer [`serve`](crate::serve), or
/// [`GrpcServer::into_service`](crate::transport::grpc::GrpcServer::into_service) in an axum application.
///
/// Generated servers implement the tower service themselves, with the default options. The requests of a router count towards
/// [its total of memory](Router::max_inbound_bytes). All other services of the process share one total of the default size.
///
/// Tonic's server has its own limits for concurrent streams and header sizes. Its timer may end a call at its deadline with `CANCELLED`,
/// before this crate ends the call with `DEADLINE_EXCEEDED`. It also does not poll a response that the client does not read, so such a call
/// is held beyond its deadline. [`GrpcServer`](crate::transport::grpc::GrpcServer) has none of these limits.
#[derive(Clone)]
pub struct GrpcService<D> {
    dispatch: D,
    options: Arc<MessageOptions>,
}

impl<D: Dispatch + Clone> GrpcService<D> {
    /// Creates a service for `dispatch`, such as a [`Router`](crate::Router), a generated server, or a channel to another server.
    pub fn new(dispatch: D) -> Self {
        Self {
            dispatch,
            options: Arc::clone(&DEFAULT_OPTIONS),
        }
    }

    /// Sets the encodings in which compressed requests are accepted. The default is [`Encoding::ALL`].
    #[must_use]
    pub fn accept_compressed(mut self, encodings: &[Encoding]) -> Self {
        Arc::make_mut(&mut self.options).set_accept(encodings);
        self
    }

    /// Compresses responses with the first of these encodings that the client accepts. By default, responses are not compressed.
    #[must_use]
    pub fn send_compressed(mut self, encodings: &[Encoding]) -> Self {
        Arc::make_mut(&mut self.options).set_send(encodings);
        self
    }

    /// Sets the maximum size of requests. The limit of a method applies if it is lower. By default, the
    /// [limits](crate::Terminal::size_limits) of the dispatch apply. A higher value also applies to responses.
    #[must_use]
    pub fn max_message_bytes(mut self, max: usize) -> Self {
        Arc::make_mut(&mut self.options).set_max_message_bytes(max);
        self
    }
}

impl<D> fmt::Debug for GrpcService<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrpcService")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl<S: Service<T>, T> NamedService for Server<S, T> {
    const NAME: &'static str = S::NAME;
}

impl<D: NamedService> NamedService for GrpcService<D> {
    const NAME: &'static str = D::NAME;
}

impl<S, T, B> tower_service::Service<http::Request<B>> for Server<S, T>
where
    S: Service<T>,
    T: Send + Sync + 'static,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    type Response = http::Response<TonicBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        serve(self.clone(), None, Arc::clone(&DEFAULT_OPTIONS), request)
    }
}

impl<D, B> tower_service::Service<http::Request<B>> for GrpcService<D>
where
    D: Dispatch + Clone,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    type Response = http::Response<TonicBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let router = (&self.dispatch as &dyn Any).downcast_ref::<Router>();
        serve(
            Checked(self.dispatch.clone()),
            router,
            Arc::clone(&self.options),
            request,
        )
    }
}

static DEFAULT_OPTIONS: LazyLock<Arc<MessageOptions>> = LazyLock::new(Arc::default);

fn serve<D, B>(
    dispatch: D,
    router: Option<&Router>,
    options: Arc<MessageOptions>,
    request: http::Request<B>,
) -> BoxFuture<'static, Result<http::Response<TonicBody>, Infallible>>
where
    D: Dispatch,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    let Received {
        peer,
        callers,
        admitted,
    } = Received::new(dispatch.terminal(), router, &options, &request);
    let request = request.map(TonicBody::new);
    Box::pin(async move {
        let response = answer(&dispatch, &options, peer, &callers, admitted, request).await;
        Ok(response.map(TonicBody::new))
    })
}
