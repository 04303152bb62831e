//! [`CallError`]: requirement for the error types of methods. The framework itself reports errors as [`Status`].

use crate::message::Status;

/// Error type of a method: converts to and from a [`Status`].
///
/// This trait is implemented for every type that has both conversions, such as [`Status`], `anyhow::Error`, `io::Error` and the types that derive `RpcError`. Do not
/// implement it by hand.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the error of a call",
    label = "does not convert to and from `Status`",
    note = "an enum of your own needs `#[derive(RpcError)]`; `Status`, `anyhow::Error` and `io::Error` work as they are",
    note = "an error that can be sent, such as a `String` or a `#[message]`, can be a part of the response: write `blixard_rpc::Result<Result<T, {Self}>>`, or `blixard_rpc::Result<Streaming<Result<T, {Self}>>>` for a stream"
)]
pub trait CallError: From<Status> + Into<Status> + Send + 'static {}

/// Same as [`CallError`]. Without supertraits, the compiler reports this trait instead of each conversion.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the error of a call",
    label = "does not convert to and from `Status`",
    note = "an enum of your own needs `#[derive(RpcError)]`; `Status`, `anyhow::Error` and `io::Error` work as they are",
    note = "an error that can be sent, such as a `String` or a `#[message]`, can be a part of the response: write `blixard_rpc::Result<Result<T, {Self}>>`, or `blixard_rpc::Result<Streaming<Result<T, {Self}>>>` for a stream"
)]
pub trait ErrorOfCall {
    /// Returns `carrier` unchanged. Generated code calls this function before all others, so that an unsuitable error type is reported once.
    #[inline]
    fn check<T>(carrier: T) -> T {
        carrier
    }
}

#[diagnostic::do_not_recommend]
impl<E: From<Status> + Into<Status> + Send + 'static> CallError for E {}

#[diagnostic::do_not_recommend]
impl<E: CallError> ErrorOfCall for E {}

/// The return type of a method, if it has another name than `Result`.
#[diagnostic::on_unimplemented(
    message = "a call can fail: write `blixard_rpc::Result<{Self}>`, or `Result<{Self}, E>` with your own error type",
    label = "not a `Result`"
)]
pub trait Fallible {
    /// Generated code names this constant once for each such method.
    const CHECK: () = ();
}

#[diagnostic::do_not_recommend]
impl<T, E> Fallible for Result<T, E> {}
