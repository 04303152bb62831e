//! Refuses and reports the calls whose client and server could misread each other's values.

use std::{mem, sync::Arc};

use super::peers::{Activity, Session};
use crate::{
    call::{Body, Part, Peer, Request, observe},
    message::{
        Codec, MethodDescriptor, Result, Status,
        agreement::{Declared, Verdict, Verdicts},
    },
};

/// Checks the claim of a request. This runs behind all layers, so that only a permitted caller learns anything about the method.
/// Messages that have not arrived yet are checked when the call reads them.
///
/// # Errors
/// Returns `FAILED_PRECONDITION` for a conflict, and if the server needs the client's outline.
#[cold]
pub(super) fn check(
    verdicts: &Verdicts,
    request: &mut Request,
    method: &MethodDescriptor,
) -> Result<()> {
    let (Some(claim), Some(own)) = (request.claim(), Declared::of(method)) else {
        return Ok(());
    };
    let verdicts = request
        .state
        .rare()
        .and_then(|rare| rare.schema.verdicts.as_deref())
        .unwrap_or(verdicts);
    let checked = match verdicts.judge(claim, own) {
        Verdict::Unknown => return Err(Declared::ask(method.path, claim)),
        Verdict::Conflicts(reason) => Reporter::new(request, method).conflict(&reason),
        Verdict::Extends(surplus) if request.codec == Codec::Protobuf => {
            let reporter = Reporter::new(request, method);
            // Refuses the messages in which a field is set that only the client has.
            let screen = move |message: &[u8]| {
                let found = surplus.find(&own.outline, message)?;
                found.map_or(Ok(()), |reason| reporter.conflict(&reason))
            };
            if let Some(message) = request.body.as_one() {
                screen(message)
            } else {
                let mut body = mem::replace(&mut request.body, Body::empty());
                request.body = Body::from_fn(move |cx, _| {
                    body.poll_next(cx).map(|next| {
                        Part::of(next.map(|message| {
                            message.and_then(|message| screen(&message).map(|()| message))
                        }))
                    })
                });
                Ok(())
            }
        }
        // Postcard needs the same fields on both sides.
        Verdict::Agrees | Verdict::Extends(_) => Ok(()),
    };
    checked.map_err(Status::with_not_accepted)
}

/// Reports the conflicts of one call.
struct Reporter {
    path: &'static str,
    peer: Peer,
    activity: Option<Arc<Activity>>,
    is_tolerated: bool,
}

impl Reporter {
    fn new(request: &Request, method: &MethodDescriptor) -> Self {
        let state = &request.state;
        Self {
            path: method.path,
            peer: request.peer.clone(),
            activity: Session::of_connection(state)
                .and_then(Session::activity)
                .cloned(),
            is_tolerated: state
                .rare()
                .is_some_and(|rare| rare.schema.tolerates_conflicts),
        }
    }

    /// Reports a conflict, and returns the refusal unless the router tolerates conflicts.
    fn conflict(&self, reason: &str) -> Result<()> {
        let path = self.path;
        observe::schema_conflict(path, &self.peer, reason);
        if let Some(activity) = &self.activity {
            let outcome = if self.is_tolerated {
                "tolerated"
            } else {
                "refused"
            };
            activity.refused(&format!("schema conflict {outcome} for {path}: {reason}"));
        }
        if self.is_tolerated {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "{path}: the schemas of the client and the server conflict: {reason}; `tolerate_schema_conflicts` on \
             the server runs such calls anyway"
        )))
    }
}
