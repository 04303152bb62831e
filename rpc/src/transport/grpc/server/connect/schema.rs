//! [`ConnectProtocol`]: the descriptors with which a server converts JSON.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, OnceLock},
};

use prost_reflect::{DescriptorPool, MethodDescriptor};

use crate::{
    call::{BoxFuture, Method},
    encoding::partition,
    introspection::transcode::{Transcoder, descriptors, find_method},
    message::{Result, Status},
    server::Router,
};

pub(crate) struct ConnectProtocol {
    /// Methods of the router by their paths. Described at the first call.
    own: OnceLock<rustc_hash::FxHashMap<&'static str, Result<Arc<Described>>>>,
    /// Returns the services of the router's fallback.
    forwarded: Box<dyn Fn() -> BoxFuture<'static, Result<DescriptorPool>> + Send + Sync>,
    pub(super) ignores_unknown: bool,
}

/// The schema of a method, and the transcoders for its messages.
pub(super) struct Described {
    pub(super) method: MethodDescriptor,
    pub(super) requests: Transcoder,
    pub(super) responses: Transcoder,
}

impl Described {
    fn find(pool: &DescriptorPool, path: &str) -> Result<Arc<Self>> {
        let method = find_method(pool, path).ok_or_else(no_schema)?;
        Ok(Arc::new(Self {
            requests: Transcoder::new(method.input()),
            responses: Transcoder::new(method.output()),
            method,
        }))
    }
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
    ) -> Result<Arc<Described>> {
        match method {
            Method::Known(known) => {
                let own = self.own.get_or_init(|| describe_each(router));
                own.get(known.path).ok_or_else(no_schema)?.clone()
            }
            Method::Path(path) => Described::find(&(self.forwarded)().await?, path),
        }
    }
}

impl fmt::Debug for ConnectProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectProtocol").finish_non_exhaustive()
    }
}

/// Describes each method. Services share their descriptors where possible, because an `Any` may contain a message of another service.
fn describe_each(router: &Router) -> rustc_hash::FxHashMap<&'static str, Result<Arc<Described>>> {
    let services: Vec<_> = router.services().collect();
    let (shared, others) = partition(&services, descriptors);
    let apart: HashMap<_, _> = others
        .iter()
        .map(|(service, _)| (service.name, descriptors(&[service])))
        .collect();
    let shared = Ok(shared);
    let methods = services.iter().flat_map(|service| {
        let pool = apart.get(service.name).unwrap_or(&shared);
        let find = |path| Described::find(pool.as_ref().map_err(Status::clone)?, path);
        service
            .methods
            .iter()
            .map(move |method| (method.path, find(method.path)))
    });
    methods.collect()
}

fn no_schema() -> Status {
    Status::unimplemented(
        "the server has no schema of this method to convert JSON; check the path, which has the form /package.Service/Method, or send protobuf",
    )
}
