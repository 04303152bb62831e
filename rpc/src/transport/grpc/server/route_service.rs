//! [`Routes`]: the tower service for the requests that are no calls.

use std::{fmt, future::poll_fn};

use tonic::body::Body;
use tower::{BoxError, Service};

use crate::dispatch::BoxFuture;

pub(super) type Request = http::Request<Body>;
pub(super) type Response = http::Response<Body>;

pub(crate) struct Routes {
    pub(super) service:
        Box<dyn Fn(Request) -> BoxFuture<'static, Result<Response, BoxError>> + Send + Sync>,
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
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes").finish_non_exhaustive()
    }
}
