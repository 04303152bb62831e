//! Refuses and reports the calls whose client and server could misread each other's values.

use crate::{
    agreement::{Claimed, Declared, Verdict, Verdicts},
    call::{Request, Response},
    dispatch::{Dispatch, Layer, as_inner},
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

/// The layer of `Router::tolerate_schema_conflicts`, and the extension that marks its requests.
pub(super) struct Tolerate;

impl Layer for Tolerate {
    type Dispatch<D: Dispatch> = Tolerating<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Tolerating<D> {
        Tolerating { inner }
    }
}

pub(super) struct Tolerating<D> {
    inner: D,
}

impl<D: Dispatch> Dispatch for Tolerating<D> {
    fn dispatch(&self, mut request: Request) -> impl Future<Output = Result<Response>> + Send {
        if request.claimed != Claimed::Nothing {
            request.set_extension(Tolerate);
        }
        self.inner.dispatch(request)
    }

    as_inner!();
}
