//! [`ConnectProtocol`]: the descriptors with which a server converts JSON.

use std::{fmt, sync::OnceLock};

use prost_reflect::{DescriptorPool, MethodDescriptor};

use crate::{
    call::Method,
    server::Router,
    status::{Result, Status},
    transcode::{descriptors, find_method},
};

pub(crate) struct ConnectProtocol {
    /// Services of the router. Described at the first call with JSON.
    own: OnceLock<Result<DescriptorPool>>,
    /// Services of the router's fallback.
    forwarded: DescriptorPool,
}

impl ConnectProtocol {
    pub(crate) const fn new(forwarded: DescriptorPool) -> Self {
        Self {
            own: OnceLock::new(),
            forwarded,
        }
    }

    /// Returns the descriptor of a method.
    pub(super) fn describe(&self, router: &Router, method: &Method) -> Result<MethodDescriptor> {
        let pool = match method {
            Method::Known(_) => {
                let own = self
                    .own
                    .get_or_init(|| descriptors(&router.services().collect::<Vec<_>>()));
                own.as_ref().map_err(Status::clone)?
            }
            Method::Path(_) => &self.forwarded,
        };
        find_method(pool, method.path())
            .ok_or_else(|| Status::unimplemented("the server has no schema of this method to convert JSON; check the path, or send protobuf"))
    }
}

impl fmt::Debug for ConnectProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectProtocol").finish_non_exhaustive()
    }
}
