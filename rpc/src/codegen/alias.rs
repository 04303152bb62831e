//! Resolves the aliases in a signature: that of a result, and that of a borrowed type or of the context.

#![allow(missing_docs, reason = "only generated code uses these items")]

use std::{
    any::Any,
    path::{Path, PathBuf},
};

use crate::{call::Context, message::Status};

/// The return type of a method. A type that is not a result has this trait too, so that only its check with `Fallible` reports it.
pub trait Returned<const IS_RESULT: bool>: Sized {
    type Value;
    type Error;

    fn from_result(_: Result<Self::Value, Self::Error>) -> Self {
        unreachable!("the program does not compile")
    }

    fn into_result(self) -> Result<Self::Value, Self::Error> {
        unreachable!("the program does not compile")
    }
}

impl<T> Returned<false> for T {
    type Value = ();
    type Error = Status;
}

impl<T, E> Returned<true> for Result<T, E> {
    type Value = T;
    type Error = E;

    fn from_result(result: Self) -> Self {
        result
    }

    fn into_result(self) -> Self {
        self
    }
}

/// `T` of an argument `&T`. The functions are called only if `T` is [`Context`].
#[diagnostic::on_unimplemented(
    message = "an argument cannot be `&{Self}`: write an owned type",
    label = "neither `str`, `Path`, a slice, nor a type with a size"
)]
pub trait Borrowed {
    /// The type in which the server receives the argument.
    type Owned;

    fn as_context(&self) -> &Context {
        unreachable!("{CHECKED}")
    }

    fn from_context(_: &Context) -> &Self {
        unreachable!("{CHECKED}")
    }
}

#[diagnostic::do_not_recommend]
impl<T: 'static> Borrowed for T {
    type Owned = T;

    fn as_context(&self) -> &Context {
        (self as &dyn Any).downcast_ref().expect(CHECKED)
    }

    fn from_context(context: &Context) -> &Self {
        (context as &dyn Any).downcast_ref().expect(CHECKED)
    }
}

impl Borrowed for str {
    type Owned = String;
}

impl Borrowed for Path {
    type Owned = PathBuf;
}

impl<T> Borrowed for [T] {
    type Owned = Vec<T>;
}

const CHECKED: &str = "the type is another name of `Context`";
