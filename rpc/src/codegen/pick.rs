//! [`Pick`]: tells generated code which traits a type has. A macro sees only the name of a type, which may be an alias.
//!
//! An inherent constant exists only for the types that meet its bounds, and takes precedence over the constant of [`Otherwise`].

#![allow(missing_docs, reason = "only generated code uses these items")]

use std::marker::PhantomData;

use super::detail::Detailed;
use crate::{
    call::{Context, Streaming},
    message::Message,
    method::{AnyCoding, ErrorDetail},
    proto::Value,
    status::Status,
};

#[derive(Debug)]
pub struct Pick<T>(PhantomData<T>);

pub trait Otherwise {
    const IS_MESSAGE: bool = false;
    const IS_BOXED: bool = false;
    const IS_VALUE: bool = false;
    const IS_PROST: bool = false;
    const IS_CONTEXT: bool = false;
    const IS_RESULT: bool = false;
    const IS_STATUS: bool = false;
    /// The error enum of a return type.
    const ERROR: PhantomData<()> = PhantomData;
    /// The error enum of the stream in a return type.
    const ITEM_ERROR: PhantomData<()> = PhantomData;

    fn caused<E>(text: String, _cause: E) -> Status {
        Status::unknown(text)
    }
}

impl<T> Otherwise for Pick<T> {}

impl<T: Message> Pick<T> {
    pub const IS_MESSAGE: bool = true;
}

impl<T: Message> Pick<Box<T>> {
    pub const IS_BOXED: bool = true;
}

impl<T: Value> Pick<T> {
    pub const IS_VALUE: bool = true;
}

impl<T: prost::Message> Pick<T> {
    pub const IS_PROST: bool = true;
}

impl<T: Into<Status>> Pick<T> {
    pub const IS_STATUS: bool = true;

    /// Returns a status with the code of its cause.
    pub fn caused(text: String, cause: T) -> Status {
        let cause = cause.into();
        Status::new(cause.code(), text).with_source(cause)
    }
}

impl<T, E> Pick<Result<T, E>> {
    pub const IS_RESULT: bool = true;
}

impl Pick<Context> {
    pub const IS_CONTEXT: bool = true;
}

impl<T, E: Detailed> Pick<Result<T, E>> {
    pub const ERROR: PhantomData<E> = PhantomData;
}

impl<T, E, E2: Detailed> Pick<Result<Streaming<T, E2>, E>> {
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
