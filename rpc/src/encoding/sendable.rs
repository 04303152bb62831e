//! [`Sendable`]: selects the [`Via`] of a field from its type and its attribute.

#![allow(missing_docs, reason = "only generated code uses these items")]

use std::fmt::Debug;

use prost::encoding::WireType;
use serde::{
    Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
    ser,
};

use super::{
    Cbor, DecodeError, FieldType, Input, Output, Schema, Value,
    encode::refuse,
    field::{Plain, Present},
    record::field_functions,
    via::{Put, Via},
};

/// A type that a field can have. The marker `W` stands for the attribute of the field: a [`Way`], [`Prost`](super::prost_field::Prost) or
/// [`Converted`](super::convert::Converted).
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent in a message",
    label = "not a type that a message can contain",
    note = "a struct or enum of your own needs `#[message]`; a generic message with another one in it may need `#[message(bounds_from_fields)]`",
    note = "any other type needs `#[derive(Serialize, Deserialize)]`, and either `#[convert(serde)]` before a field or argument that is not a stream, or `#[iroh_service(serde)]` before the trait",
    note = "`#[prost]` is for the types that prost 0.14 generated, and only for them; `#[convert(text)]` needs `Display` and `FromStr`; `#[convert(Sent)]` needs `Clone`, `Into<Sent>` and `TryFrom<Sent>`",
    note = "instead of `dyn Trait`, send an enum; a stream is written as `Streaming<T>` in the signature, and not hidden in an alias"
)]
pub trait Sendable<W = Way<PLAIN>>: Sized {
    field_functions!();
}

/// The marker of the way with this number. Generated code can compute the number from the traits of a type, which a macro cannot see.
#[derive(Debug)]
pub struct Way<const NUMBER: u8>;

macro_rules! ways {
    ($($name:ident = $number:literal: $via:ty where [$($bounds:tt)*];)*) => {$(
        pub const $name: u8 = $number;

        #[diagnostic::do_not_recommend]
        impl<T: $($bounds)*> Sendable<Way<$name>> for T {
            type Via = $via;
        }
    )*};
}

ways! {
    PLAIN = 0: Plain where [Value];
    PRESENT = 1: Present where [Value];

    SERDE = 3: Cbor where [Serialize + DeserializeOwned];
    NEVER = 4: Never where [];
}

/// The way of a type of prost, which `prost_field.rs` implements.
pub const PROST: u8 = 2;

/// Stands for a field that no call sends, such as the local cause of an error.
#[derive(Debug)]
pub struct Never;

impl<T: ?Sized> Put<T> for Never {
    fn put(_: &T, _: u32, _: &mut Output<'_>) {
        refuse(LOCAL);
    }

    fn write<S: Serializer>(_: &T, _: S) -> Result<S::Ok, S::Error> {
        Err(ser::Error::custom(LOCAL))
    }
}

impl<T> Via<T> for Never {
    fn take(_: WireType, input: &mut Input<'_>) -> Result<T, DecodeError> {
        Self::absent(input)
    }

    fn absent(_: &mut Input<'_>) -> Result<T, DecodeError> {
        Err(DecodeError::malformed(LOCAL))
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        <()>::type_as_field(schema)
    }

    fn read<'de, D: Deserializer<'de>>(_: D) -> Result<T, D::Error> {
        Err(de::Error::custom(LOCAL))
    }
}

const LOCAL: &str = "the value exists only in the process that has created it";
