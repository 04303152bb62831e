//! [`Value`]: the representation of a Rust type in protobuf, in serde and in schemas.

use prost::encoding::WireType;
use serde::{Deserializer, Serializer};

use super::{
    DecodeError, FieldType, Input, Output, Schema, ValueType,
    encode::key,
    via::{Put, Via},
};

/// A type that a message can contain, in any position.
///
/// `#[message]` implements this trait for the types of users. It cannot be implemented by hand.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent in a message",
    label = "not a type that a message can contain",
    note = "a struct or enum of your own needs `#[message]`; a generic message with another one in it may need `#[message(bounds_from_fields)]`",
    note = "any type of serde is sent with `#[convert(serde)]` before the field or argument, and a type that prost 0.14 generated with `#[prost]`",
    note = "instead of `dyn Trait`, send an enum; a stream is written as `Streaming<T>` in the signature, and not hidden in an alias"
)]
pub trait Value: Sized + Send + 'static {
    /// Wire type of the value.
    #[doc(hidden)]
    const WIRE: WireType;

    /// Whether this is `u8`, whose vectors, slices and arrays are `bytes`.
    #[doc(hidden)]
    const IS_BYTE: bool = false;

    /// Whether this is a list or a set of the standard library.
    #[doc(hidden)]
    const IS_LIST: bool = false;

    /// Returns its argument if this is `u8`.
    #[doc(hidden)]
    #[inline]
    fn bytes_of(_values: &[Self]) -> &[u8] {
        &[]
    }

    /// Returns whether a field without `Option` omits this value.
    #[doc(hidden)]
    fn is_default(&self) -> bool;

    /// Returns a lower bound of the bytes that [`put`](Self::put) writes, if that is cheap.
    #[doc(hidden)]
    #[inline]
    fn min_put_bytes(_value: &Self) -> usize {
        match Self::WIRE {
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            _ => 1,
        }
    }

    /// Writes the value without a key.
    #[doc(hidden)]
    fn put(&self, out: &mut Output<'_>);

    /// Reads a value with the wire type [`WIRE`](Self::WIRE).
    #[doc(hidden)]
    fn take(input: &mut Input<'_>) -> Result<Self, DecodeError>;

    /// Reads a further occurrence, which replaces a scalar and extends other values. This happens in place, because
    /// the fields of a type with `Drop` cannot be moved.
    #[doc(hidden)]
    #[inline]
    fn merge(old: &mut Self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        *old = Self::take(input)?;
        Ok(())
    }

    /// Writes the value with its key, even if it is the default.
    #[doc(hidden)]
    #[inline]
    fn put_always(&self, tag: u32, out: &mut Output<'_>) {
        key(tag, Self::WIRE, out);
        self.put(out);
    }

    /// Writes the value as a whole field. Lists, maps and `Option` override this function and the next three.
    #[doc(hidden)]
    #[inline]
    fn put_as_field(value: &Self, tag: u32, out: &mut Output<'_>) {
        if !value.is_default() {
            value.put_always(tag, out);
        }
    }

    #[doc(hidden)]
    #[inline]
    fn take_as_field(wire: WireType, input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.expect(Self::WIRE, wire)?;
        Self::take(input)
    }

    #[doc(hidden)]
    #[inline]
    fn merge_as_field(
        old: &mut Self,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        input.expect(Self::WIRE, wire)?;
        Self::merge(old, input)
    }

    #[doc(hidden)]
    fn type_as_field(schema: &mut Schema) -> FieldType {
        FieldType::Singular(Self::value_type(schema))
    }

    /// Returns the value of a field that was not sent.
    #[doc(hidden)]
    fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError>;

    /// Returns the type for schemas.
    #[doc(hidden)]
    fn value_type(schema: &mut Schema) -> ValueType;

    #[doc(hidden)]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;

    #[doc(hidden)]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

/// Sends a value as a whole field, which omits the default.
#[derive(Debug)]
pub struct Plain;

impl<T: Value> Put<T> for Plain {
    #[inline]
    fn put(value: &T, tag: u32, out: &mut Output<'_>) {
        T::put_as_field(value, tag, out);
    }

    #[inline]
    fn write<S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error> {
        T::serialize(value, out)
    }
}

impl<T: Value> Via<T> for Plain {
    #[inline]
    fn take(wire: WireType, input: &mut Input<'_>) -> Result<T, DecodeError> {
        T::take_as_field(wire, input)
    }

    #[inline]
    fn merge(old: &mut T, wire: WireType, input: &mut Input<'_>) -> Result<(), DecodeError> {
        T::merge_as_field(old, wire, input)
    }

    #[inline]
    fn absent(input: &mut Input<'_>) -> Result<T, DecodeError> {
        T::absent(input)
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        T::type_as_field(schema)
    }

    #[inline]
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
        T::deserialize(input)
    }
}

/// Sends exactly one value, also the default: the content of a variant, of an `Option` or of an entry.
#[derive(Debug)]
pub struct Present;

impl<T: Value> Put<T> for Present {
    #[inline]
    fn put(value: &T, tag: u32, out: &mut Output<'_>) {
        T::put_always(value, tag, out);
    }

    #[inline]
    fn write<S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error> {
        T::serialize(value, out)
    }
}

impl<T: Value> Via<T> for Present {
    #[inline]
    fn is_default(value: &T) -> bool {
        value.is_default()
    }

    #[inline]
    fn take(wire: WireType, input: &mut Input<'_>) -> Result<T, DecodeError> {
        input.expect(T::WIRE, wire)?;
        T::take(input)
    }

    #[inline]
    fn merge(old: &mut T, wire: WireType, input: &mut Input<'_>) -> Result<(), DecodeError> {
        input.expect(T::WIRE, wire)?;
        T::merge(old, input)
    }

    #[inline]
    fn absent(input: &mut Input<'_>) -> Result<T, DecodeError> {
        T::absent(input)
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        FieldType::Singular(T::value_type(schema))
    }

    #[inline]
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
        T::deserialize(input)
    }
}

/// Writes the output of `body` as a nested message.
#[inline]
pub(crate) fn put_nested(tag: u32, out: &mut Output<'_>, body: impl FnOnce(&mut Output<'_>)) {
    key(tag, WireType::LengthDelimited, out);
    out.nested(body);
}

/// Declares a value in a schema, and returns its full name.
pub(crate) fn describe<T: Value>(schema: &mut Schema) -> String {
    let described = T::value_type(schema);
    schema.name_of(described).to_owned()
}
