//! [`ConnectProtocol`]: the descriptors with which a server converts JSON.

use std::{fmt, sync::OnceLock};

use prost_reflect::{DescriptorPool, MethodDescriptor};

use crate::{
    call::Method,
    dispatch::BoxFuture,
    server::Router,
    status::{Result, Status},
    transcode::{descriptors, find_method},
};

pub(crate) struct ConnectProtocol {
    /// Services of the router. Described at the first call.
    own: OnceLock<Result<DescriptorPool>>,
    /// Returns the services of the router's fallback.
    forwarded: Box<dyn Fn() -> BoxFuture<'static, Result<DescriptorPool>> + Send + Sync>,
}

impl ConnectProtocol {
    pub(crate) fn new<F>(forwarded: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<DescriptorPool>> + Send + 'static,
    {
        Self {
            own: OnceLock::new(),
            forwarded: Box::new(move || Box::pin(forwarded())),
        }
    }

    /// Returns the descriptor of a method.
    pub(super) async fn describe(
        &self,
        router: &Router,
        method: &Method,
    ) -> Result<MethodDescriptor> {
        let pool = match method {
            Method::Known(_) => self
                .own
                .get_or_init(|| descriptors(&router.services().collect::<Vec<_>>()))
                .clone()?,
            Method::Path(_) => (self.forwarded)().await?,
        };
        find_method(&pool, method.path())
            .ok_or_else(|| Status::unimplemented("the server has no schema of this method to convert JSON; check the path, which has the form /package.Service/Method, or send protobuf"))
    }
}

impl fmt::Debug for ConnectProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectProtocol").finish_non_exhaustive()
    }
}
