//! [`TraitProbe`]: tells generated code which traits a type has. A macro sees only the name of a type, which may be an alias.
//!
//! An inherent constant exists only for the types that meet its bounds, and takes precedence over the constant of [`Otherwise`].

#![allow(missing_docs, reason = "only generated code uses these items")]

use std::marker::PhantomData;

use super::detail::Detailed;
use crate::{
    call::{Context, Streaming},
    encoding::Value,
    message::{AnyCoding, Code, ErrorDetail, Message, Status},
};

#[derive(Debug)]
pub struct TraitProbe<T>(PhantomData<T>);

pub trait Otherwise {
    const IS_MESSAGE: bool = false;
    const IS_BOXED: bool = false;
    const IS_VALUE: bool = false;
    const IS_PROST: bool = false;
    const IS_SERIALIZE: bool = false;
    const IS_CONTEXT: bool = false;
    const IS_RESULT: bool = false;
    const IS_STATUS: bool = false;
    const BARE_STREAM: () = ();
    /// The error enum of a return type.
    const ERROR: PhantomData<()> = PhantomData;
    /// The error enum of the stream in a return type.
    const ITEM_ERROR: PhantomData<()> = PhantomData;

    fn caused<E>(_code: Option<Code>, text: String, _printed: Printed, _cause: E) -> Status {
        Status::unknown(text).into_private()
    }
}

impl<T> Otherwise for TraitProbe<T> {}

impl<T: Message> TraitProbe<T> {
    pub const IS_MESSAGE: bool = true;
}

impl<T: Message> TraitProbe<Box<T>> {
    pub const IS_BOXED: bool = true;
}

impl<T: Value> TraitProbe<T> {
    pub const IS_VALUE: bool = true;
}

impl<T: prost::Message> TraitProbe<T> {
    pub const IS_PROST: bool = true;
}

impl<T: serde::Serialize> TraitProbe<T> {
    pub const IS_SERIALIZE: bool = true;
}

impl<T: Into<Status>> TraitProbe<T> {
    pub const IS_STATUS: bool = true;

    /// Returns the status of a variant with a cause. Without a code of its own, the variant has that of the cause.
    pub fn caused(code: Option<Code>, text: String, printed: Printed, cause: T) -> Status {
        let cause = cause.into();
        let code = code.unwrap_or_else(|| cause.code());
        match printed {
            Printed::Cause => Status::quoting(code, text, &cause),
            _ => printed.status(code, text),
        }
        .with_source(cause)
    }
}

/// The fields that stay with the server, and that the message of an error's variant prints.
#[derive(Clone, Copy, Debug)]
pub enum Printed {
    Nothing,
    /// Only the cause.
    Cause,
    Others,
}

impl Printed {
    /// Returns the status of the variant.
    #[must_use]
    pub fn status(self, code: Code, text: String) -> Status {
        match self {
            Self::Nothing => Status::new(code, text),
            Self::Cause | Self::Others => Status::new(code, text).into_private(),
        }
    }
}

impl<T, E> TraitProbe<Result<T, E>> {
    pub const IS_RESULT: bool = true;
}

impl TraitProbe<Context> {
    pub const IS_CONTEXT: bool = true;
}

impl<T, E: Detailed> TraitProbe<Result<T, E>> {
    pub const ERROR: PhantomData<E> = PhantomData;
}

impl<T, E: Detailed> TraitProbe<Result<Streaming<T, Status>, E>> {
    #[deprecated(
        note = "a call with two streams returns before the server has answered, so a refusal arrives in the stream of responses: \
            give that stream the error enum too, as in `Result<Streaming<T, MyError>, MyError>`"
    )]
    pub const BARE_STREAM: () = ();
}

impl<T, E, E2: Detailed> TraitProbe<Result<Streaming<T, E2>, E>> {
    pub const ITEM_ERROR: PhantomData<E2> = PhantomData;
}

/// An error enum, or `()` for none.
pub trait MaybeDetailed {
    const DETAIL: Option<ErrorDetail> = None;
    /// A `fn(Status) -> Self`.
    const RECEIVE: Option<&'static AnyCoding> = None;
}

impl MaybeDetailed for () {}

impl<E: Detailed> MaybeDetailed for E {
    const DETAIL: Option<ErrorDetail> = Some(ErrorDetail {
        package: E::PACKAGE,
        describe: E::describe,
    });
    const RECEIVE: Option<&'static AnyCoding> = Some(&(receive as fn(Status) -> E));
}

fn receive<E: Detailed>(status: Status) -> E {
    E::from_status(status.for_caller::<E>())
}
