//! [`ConnectProtocol`]: the descriptors with which a server converts JSON.

use std::{collections::HashMap, fmt, sync::OnceLock};

use prost_reflect::{DescriptorPool, MethodDescriptor};

use crate::{
    call::Method,
    dispatch::BoxFuture,
    proto::partition,
    server::Router,
    status::{Result, Status},
    transcode::{descriptors, find_method},
};

pub(crate) struct ConnectProtocol {
    /// Services of the router. Described at the first call.
    own: OnceLock<HashMap<&'static str, Result<DescriptorPool>>>,
    /// Returns the services of the router's fallback.
    forwarded: Box<dyn Fn() -> BoxFuture<'static, Result<DescriptorPool>> + Send + Sync>,
    pub(super) ignores_unknown: bool,
}

impl ConnectProtocol {
    pub(crate) fn new<F>(forwarded: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<DescriptorPool>> + Send + 'static,
    {
        Self {
            own: OnceLock::new(),
            forwarded: Box::new(move || Box::pin(forwarded())),
            ignores_unknown: false,
        }
    }

    pub(crate) fn ignore_unknown(mut self, ignore: bool) -> Self {
        self.ignores_unknown = ignore;
        self
    }

    /// Returns the descriptor of a method.
    pub(super) async fn describe(
        &self,
        router: &Router,
        method: &Method,
    ) -> Result<MethodDescriptor> {
        let pool = match method {
            Method::Known(known) => {
                let own = self.own.get_or_init(|| describe_each(router));
                own.get((known.service)().name)
                    .cloned()
                    .transpose()?
                    .unwrap_or_default()
            }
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

/// Returns the descriptors for each service. Services share them where possible, because an `Any`
/// may contain a message of another service.
fn describe_each(router: &Router) -> HashMap<&'static str, Result<DescriptorPool>> {
    let services: Vec<_> = router.services().collect();
    let (shared, others) = partition(&services, descriptors);
    let mut pools: HashMap<_, _> = services
        .iter()
        .map(|it| (it.name, Ok(shared.clone())))
        .collect();
    pools.extend(others.iter().map(|(it, _)| (it.name, descriptors(&[it]))));
    pools
}
