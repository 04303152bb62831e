//! [`Checked`]: keeps the user's layers from reporting a call as not accepted after its handler has run.

use futures_util::TryFutureExt as _;

use crate::size_limits::SizeLimits;
use crate::{
    agreement::{Claimed, Declared},
    call::{Codec, Request, Response},
    dispatch::Dispatch,
    method::{MethodDescriptor, ServiceDescriptor},
    status::Result,
};

/// Corrects the refusals of a dispatch. See [`Executions`](crate::call::Executions).
pub(crate) struct Checked<D>(pub(crate) D);

impl<D: Dispatch> Dispatch for Checked<D> {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        let check = request.executions.watch();
        let method = request.method.descriptor();
        let is_other_version = request.claimed == Claimed::Other
            && (method.and_then(Declared::of).zip(request.claim()))
                .is_some_and(|(own, claim)| own.differs_from(claim));
        self.0.dispatch(request).map_err(move |status| {
            // The error of a layer may have the same name as that of the method, and no comparison has covered it.
            match method
                .filter(|_| status.detail_type().is_some())
                .and_then(Declared::of)
            {
                Some(declared) => check(declared.without_foreign_detail(status, is_other_version)),
                None => check(status),
            }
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
