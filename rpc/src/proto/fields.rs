//! [`Fields`] and [`Numbered`]: implemented by `#[message]`, and the basis for the implementation of [`Value`](super::Value).

use std::mem::discriminant;

use prost::encoding::WireType;
use serde::{
    Deserializer, Serializer,
    de::{IgnoredAny, value::SeqDeserializer},
};

use super::{
    DecodeError, Input, Note, Output, TypeInfo,
    encode::refuse,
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
    fn put_fields(&self, out: &mut Output<'_>);

    /// Reads all fields until the input is empty.
    fn take_fields(input: &mut Input<'_>) -> Result<Self, DecodeError>;

    /// Reads all fields of a further occurrence.
    fn merge_fields(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError>;
}

/// An enum with data.
#[doc(hidden)]
pub trait Choice: Sized {
    /// Reads the variant with this tag. Returns `None` if the tag is unknown, or if `old` has this variant and was extended.
    fn take_variant(
        old: Option<&mut Self>,
        tag: u32,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<Option<Self>, DecodeError>;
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
    fn from_number(number: i32) -> Option<Self>;
}

/// A struct or a tuple.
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

    fn put_fields(&self, out: &mut Output<'_>) {
        self.emit(out);
    }

    fn take_fields(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        record::take(input)
    }

    fn merge_fields(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        record::merge(self, input)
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
    if E::from_number(value.number()).is_some_and(|it| discriminant(value) != discriminant(&it)) {
        refuse(
            "the `#[unknown]` variant of an enum holds the number of another variant: send that variant",
        );
    }
}

/// Writes a nested message.
#[doc(hidden)]
#[inline]
pub fn put_message<M: Fields>(message: &M, out: &mut Output<'_>) {
    out.nested(|out| message.put_fields(out));
}

/// Reads a nested message.
#[doc(hidden)]
#[inline]
pub fn take_message<M: Fields>(input: &mut Input<'_>) -> Result<M, DecodeError> {
    input.nested(M::take_fields)
}

/// Reads a further occurrence of a nested message.
#[doc(hidden)]
#[cold]
pub fn merge_message<M: Fields>(old: &mut M, input: &mut Input<'_>) -> Result<(), DecodeError> {
    input.again::<M>(|input| old.merge_fields(input))
}

/// Returns a nested message that was not sent.
#[doc(hidden)]
pub fn absent_message<M: Fields>(input: &mut Input<'_>) -> Result<M, DecodeError> {
    input.absent(M::take_fields)
}

/// Reads an enum with data. Returns `None` if the input has no known variant.
#[doc(hidden)]
#[inline]
pub fn take_choice<M: Choice>(input: &mut Input<'_>) -> Result<Option<M>, DecodeError> {
    let mut slot = None;
    while let Some((tag, wire)) = input.key()? {
        if let Some(value) = M::take_variant(slot.as_mut(), tag, wire, input)? {
            slot = Some(value);
        }
    }
    Ok(slot)
}

/// Returns the result of [`Choice::take_variant`] if no other variant was read.
#[doc(hidden)]
#[inline]
pub fn unchanged<M>(result: Result<(), DecodeError>) -> Result<Option<M>, DecodeError> {
    result.map(|()| None)
}

/// Reads a further occurrence of an enum with data.
#[doc(hidden)]
pub fn merge_choice<M: Choice>(old: &mut M, input: &mut Input<'_>) -> Result<(), DecodeError> {
    while let Some((tag, wire)) = input.key()? {
        if let Some(value) = M::take_variant(Some(old), tag, wire, input)? {
            *old = value;
        }
    }
    Ok(())
}

/// Returns the variant with a number that was received.
#[doc(hidden)]
#[inline]
pub fn numbered<E: Numbered>(number: i32) -> Result<E, DecodeError> {
    E::from_number(number).ok_or_else(|| unknown_number(E::INFO.name, number))
}

#[cold]
fn unknown_number(name: &str, number: i32) -> DecodeError {
    let advice = match number {
        0 => {
            "this is the number of a missing field, so a peer that may omit the field needs an `Option`"
        }
        _ => {
            "a newer peer may have more variants, which a variant `#[unknown] Other(i32)` represents"
        }
    };
    DecodeError::malformed(format!(
        "{name} has no variant with the number {number}: {advice}"
    ))
}
