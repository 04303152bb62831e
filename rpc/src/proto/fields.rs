//! [`Fields`] and [`Numbered`]: implemented by `#[message]`, and the basis for the implementation of [`Value`](super::Value).

use bytes::BytesMut;
use serde::{
    Deserializer, Serializer,
    de::{IgnoredAny, value::SeqDeserializer},
};

use super::{
    DecodeError, Input, TypeInfo,
    encode::nested,
    record::{self, Record},
    serial::{Serial, Written},
};

/// A struct, or an enum with data, as a protobuf message.
#[doc(hidden)]
pub trait Fields: Sized + Send + 'static {
    /// Description of the type for schemas.
    const INFO: &'static TypeInfo;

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

    /// Whether the struct has no braces.
    const IS_UNIT: bool = false;
}

impl<M: Struct> Fields for M {
    const INFO: &'static TypeInfo = <M as Struct>::INFO;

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
