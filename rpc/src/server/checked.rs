//! [`Checked`]: keeps the user's layers from reporting a call as not accepted after its handler has run, and
//! from returning an error that passes for that of the method.

use futures_util::TryFutureExt as _;

use crate::{
    call::{Dispatch, Request, Response},
    message::{Result, agreement::Declared},
};

/// Corrects the refusals of a dispatch. See [`Executions`](crate::call::Executions).
pub(crate) struct Checked<D>(pub(crate) D);

impl<D: Dispatch> Dispatch for Checked<D> {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        let check = request.attempt.executions.watch();
        let method = request.method.descriptor();
        self.0.dispatch(request).map_err(move |mut status| {
            if let Some(method) = method {
                // The error of a layer may have the same name as that of the method.
                if !status.details().is_empty()
                    && let Some(declared) = Declared::of(method)
                {
                    status = declared.without_foreign_detail(status);
                }
                status = status.in_method(method.path);
            }
            check(status.served())
        })
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.0)
    }
}
