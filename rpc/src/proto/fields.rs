//! [`Fields`] and [`Numbered`]: implemented by `#[message]`, and the basis for the implementation of [`Value`](super::Value).

use std::mem::discriminant;

use bytes::BytesMut;
use serde::{
    Deserializer, Serializer,
    de::{IgnoredAny, value::SeqDeserializer},
};

use super::{
    DecodeError, Input, Note, TypeInfo,
    encode::{nested, refuse},
    record::{self, Record},
    serial::{Serial, Written},
};

/// A struct, or an enum with data, as a protobuf message.
#[doc(hidden)]
pub trait Fields: Sized + Send + 'static {
    /// Description of the type for schemas.
    const INFO: &'static TypeInfo;

    /// Facts about the numbers, for the comparison with a peer's type.
    const NOTES: &'static [Note] = &[];

    /// Writes all fields.
    fn put_fields(&self, out: &mut BytesMut);

    /// Reads all fields until the input is empty, and merges them into `old`.
    fn take_fields(old: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError>;
}

/// An enum without data as a protobuf enum.
#[doc(hidden)]
pub trait Numbered: Sized + Send + 'static {
    /// Description of the type for schemas.
    const INFO: &'static TypeInfo;

    /// Facts about the numbers, for the comparison with a peer's type.
    const NOTES: &'static [Note] = &[];

    /// Returns the number on the wire.
    fn number(&self) -> i32;

    /// Returns the variant with this number, or the variant for unknown numbers.
    fn from_number(number: i32) -> Self;
}

/// A struct with named fields, or without fields.
#[doc(hidden)]
pub trait Struct: Record<0> + Send + 'static {
    /// Description of the type for schemas.
    const INFO: &'static TypeInfo;

    /// Facts about the numbers, for the comparison with a peer's type.
    const NOTES: &'static [Note] = &[];

    /// Whether the struct has no braces.
    const IS_UNIT: bool = false;
}

impl<M: Struct> Fields for M {
    const INFO: &'static TypeInfo = <M as Struct>::INFO;
    const NOTES: &'static [Note] = <M as Struct>::NOTES;

    fn put_fields(&self, out: &mut BytesMut) {
        self.emit(out);
    }

    fn take_fields(old: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError> {
        record::take(old, input)
    }
}

impl<M: Struct> Serial for M {
    fn write<S: Serializer>(&self, out: S) -> Written<S> {
        if M::IS_UNIT {
            return out.serialize_unit_struct(M::LAYOUT.name);
        }
        record::write_struct(self, out)
    }

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        if M::IS_UNIT {
            input.deserialize_unit_struct(M::LAYOUT.name, IgnoredAny)?;
            return record::read_struct(SeqDeserializer::new(std::iter::empty::<()>()));
        }
        record::read_struct(input)
    }
}

/// Refuses an `#[unknown]` variant with the number of another variant, as which it would arrive.
#[doc(hidden)]
#[inline]
pub fn check_number<E: Numbered>(value: &E) {
    if discriminant(value) != discriminant(&E::from_number(value.number())) {
        refuse(
            "the `#[unknown]` variant of an enum holds the number of another variant: send that variant",
        );
    }
}

/// Writes a nested message.
#[doc(hidden)]
#[inline]
pub fn put_message<M: Fields>(message: &M, out: &mut BytesMut) {
    nested(out, |out| message.put_fields(out));
}

/// Reads a nested message, and merges it into `old`.
#[doc(hidden)]
#[inline]
pub fn take_message<M: Fields>(old: Option<M>, input: &mut Input<'_>) -> Result<M, DecodeError> {
    input.nested(|input| M::take_fields(old, input))
}

/// Returns a nested message that was not sent.
#[doc(hidden)]
pub fn absent_message<M: Fields>(input: &mut Input<'_>) -> Result<M, DecodeError> {
    input.absent(|input| M::take_fields(None, input))
}
