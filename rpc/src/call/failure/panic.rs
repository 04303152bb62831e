//! [`catch`]: turns a panic in the user's code into the status of its call.

use std::{
    any::Any,
    mem::DropGuard,
    panic::{AssertUnwindSafe, catch_unwind},
};

use crate::{
    message::{Result, Status},
    platform::text::OneLine,
};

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

/// Runs the destructors of a call. Their panic must not reach the task that drops the call, which may be a caller or a connection.
#[inline]
pub(crate) fn contain(drop: impl FnOnce()) {
    let _ = catch("", "destructor of a call", drop);
}

/// A value of the user whose destructor is [contained](contain).
pub(crate) type Contained<T> = DropGuard<T, fn(T)>;

pub(crate) fn contained<T>(value: T) -> Contained<T> {
    DropGuard::new(value, |value| contain(|| drop(value)))
}

#[cold]
fn panicked(path: &str, name: &str, payload: Box<dyn Any + Send>) -> Status {
    let what = format!("the {name} panicked");
    tracing::error!(path, panic = panic_message(&*payload), "{}", OneLine(&what));
    // The payload is a value of the user too.
    std::mem::forget(catch_unwind(AssertUnwindSafe(|| drop(payload))));
    Status::unknown(what)
}

fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let owned = payload.downcast_ref::<String>().map(String::as_str);
    let literal = payload.downcast_ref::<&str>().copied();
    literal.or(owned).unwrap_or("(no message)")
}
