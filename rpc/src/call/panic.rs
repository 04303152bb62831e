//! [`catch`]: turns a panic in the user's code into the status of its call.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
};

use crate::status::{OneLine, Result, Status};

/// Runs `code`, which messages call `name`, and catches a panic. Asserting unwind safety is correct
/// because the code is not run again after a panic.
///
/// # Errors
/// Returns `UNKNOWN` after a panic. The panic message is logged and not sent to the peer, because it
/// may contain confidential data.
#[inline]
pub(crate) fn catch<T>(path: &str, name: &str, code: impl FnOnce() -> T) -> Result<T> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|payload| panicked(path, name, payload))
}

#[cold]
fn panicked(path: &str, name: &str, payload: Box<dyn Any + Send>) -> Status {
    match payload.downcast::<Status>() {
        // An incomplete stream whose error type cannot hold the status.
        Ok(status) => status.with_accepted(),
        Err(payload) => {
            let what = format!("the {name} panicked");
            tracing::error!(path, panic = panic_message(&*payload), "{}", OneLine(&what));
            Status::unknown(what)
        }
    }
}

fn panic_message(payload: &(dyn Any + Send)) -> &str {
    if let Some(message) = payload.downcast_ref::<&str>() {
        message
    } else if let Some(message) = payload.downcast_ref::<String>() {
        message
    } else {
        "(no message)"
    }
}
