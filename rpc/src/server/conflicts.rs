//! Refuses and reports the calls whose client and server could misread each other's values.

use std::sync::Arc;

use crate::{
    agreement::{Claimed, Declared, Verdict, Verdicts},
    call::{Request, Response},
    dispatch::{Dispatch, Layer},
    method::MethodDescriptor,
    observe,
    peers::Session,
    status::{Result, Status},
};

/// Checks the claim of a request. This runs behind all layers, so that only a permitted caller learns anything about the method.
///
/// # Errors
/// Returns `FAILED_PRECONDITION` for a conflict, and if the server needs the client's outline.
#[cold]
pub(super) fn check(
    verdicts: &Verdicts,
    request: &Request,
    method: &MethodDescriptor,
) -> Result<()> {
    let (Some(claim), Some(own)) = (request.claim(), Declared::of(method)) else {
        return Ok(());
    };
    let verdicts = request
        .extension::<Arc<Verdicts>>()
        .map_or(verdicts, Arc::as_ref);
    let reason = match verdicts.judge(claim, own) {
        Verdict::Agrees => return Ok(()),
        Verdict::Unknown => return Err(Declared::ask(method.path, claim)),
        Verdict::Conflicts(reason) => reason,
    };
    let (path, is_tolerated) = (method.path, request.extension::<Tolerate>().is_some());
    observe::schema_conflict(path, &request.peer, &reason);
    if let Some(activity) = request.extension().and_then(Session::activity) {
        let outcome = if is_tolerated { "tolerated" } else { "refused" };
        activity.refused(&format!("schema conflict {outcome} for {path}: {reason}"));
    }
    if is_tolerated {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "{path}: the schemas of the client and the server conflict: {reason}; `tolerate_schema_conflicts` on \
         the server runs such calls anyway"
    ))
    .with_not_accepted())
}

/// Marks the requests of a router with `tolerate_schema_conflicts`.
#[derive(Clone)]
pub(super) struct Tolerate;

/// A layer that passes [`Tolerate`] or an `Arc` of [`Verdicts`] to [`check`].
pub(super) struct Provide<T>(pub(super) T);

impl<T: Clone + Send + Sync + 'static> Layer for Provide<T> {
    type Dispatch<D: Dispatch> = Providing<D, T>;

    fn layer<D: Dispatch>(&self, inner: D) -> Providing<D, T> {
        let value = self.0.clone();
        Providing { inner, value }
    }
}

pub(super) struct Providing<D, T> {
    inner: D,
    value: T,
}

impl<D: Dispatch, T: Clone + Send + Sync + 'static> Dispatch for Providing<D, T> {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        if request.claimed != Claimed::Nothing {
            request.set_extension(self.value.clone());
        }
        self.inner.dispatch(request)
    }

    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.inner)
    }
}
