//! [`Checked`]: keeps the user's layers from reporting a call as not accepted after its handler has run, and
//! from returning an error that passes for that of the method.

use futures_util::TryFutureExt as _;

use crate::size_limits::SizeLimits;
use crate::{
    agreement::Declared,
    call::{Codec, Request, Response},
    dispatch::Dispatch,
    method::{MethodDescriptor, ServiceDescriptor},
    status::Result,
};

/// Corrects the refusals of a dispatch. See [`Executions`](crate::call::Executions).
pub(crate) struct Checked<D>(pub(crate) D);

impl<D: Dispatch> Dispatch for Checked<D> {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        let check = request.attempt.executions.watch();
        let method = request.method.descriptor();
        self.0.dispatch(request).map_err(move |status| {
            // The error of a layer may have the same name as that of the method.
            let declared = method
                .filter(|_| !status.details().is_empty())
                .and_then(Declared::of);
            let status = match declared {
                Some(declared) => declared.without_foreign_detail(status),
                None => status,
            };
            check(status.without_detail_type())
        })
    }

    fn size_limits(&self) -> SizeLimits {
        self.0.size_limits()
    }

    fn codec(&self, service: &'static ServiceDescriptor) -> Codec {
        self.0.codec(service)
    }

    fn resolve(&self, path: &str) -> Option<&'static MethodDescriptor> {
        self.0.resolve(path)
    }
}
