//! [`Sendable`]: fields whose way a constant selects. Generated code can compute the constant from the traits of a type, which a macro cannot see.

#![allow(missing_docs, reason = "only generated code uses these items")]

use bytes::BytesMut;
use prost::encoding::WireType;
use serde::{
    Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
    ser,
};

use super::{
    Cbor, DecodeError, FieldType, Input, Schema, Value,
    encode::refuse,
    field::{Plain, Present},
    prost_field,
    record::field_functions,
    via::{Put, Via},
};

/// A type that can be sent in the way with this number.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent in a message",
    label = "not a type that a message can contain",
    note = "a struct or enum of your own needs `#[message]`",
    note = "any other type needs `#[derive(Serialize, Deserialize)]`, and either `#[convert(serde)]` before a field that is not a stream, or `#[iroh_service(serde)]` before the trait",
    note = "instead of `dyn Trait`, send an enum; a stream is written as `Streaming<T>` in the signature, and not hidden in an alias"
)]
pub trait Sendable<const WAY: u8>: Sized {
    field_functions!();
}

macro_rules! ways {
    ($($name:ident = $number:literal: $via:ty where [$($bounds:tt)*];)*) => {$(
        pub const $name: u8 = $number;

        #[diagnostic::do_not_recommend]
        impl<T: $($bounds)*> Sendable<$name> for T {
            type Via = $via;
        }
    )*};
}

ways! {
    PLAIN = 0: Plain where [Value];
    PRESENT = 1: Present where [Value];
    PROST = 2: prost_field::One where [prost::Message + Default + 'static];
    SERDE = 3: Cbor where [Serialize + DeserializeOwned];
    NEVER = 4: Never where [];
}

/// Stands for a field that no call sends, such as the local cause of an error.
#[derive(Debug)]
pub struct Never;

impl<T: ?Sized> Put<T> for Never {
    fn put(_: &T, _: u32, _: &mut BytesMut) {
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
