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

    /// Writes the message within another one.
    #[inline]
    fn put_nested(&self, out: &mut Output<'_>) {
        out.nested(|out| self.put_fields(out));
    }

    /// Reads the message within another one.
    #[inline]
    fn take_nested(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.nested(Self::take_fields)
    }

    /// Reads a further occurrence of the message within another one.
    #[cold]
    fn merge_nested(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        input.again::<Self>(|input| self.merge_fields(input))
    }

    /// Returns the value of a nested message that was not sent.
    fn absent_nested(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        input.absent(Self::take_fields)
    }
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

    /// Returns the result of [`take_variant`](Self::take_variant) if no other variant was read.
    #[inline]
    fn unchanged(result: Result<(), DecodeError>) -> Result<Option<Self>, DecodeError> {
        result.map(|()| None)
    }

    /// Reads the enum. Returns `None` if the input has no known variant.
    #[inline]
    fn take_choice(input: &mut Input<'_>) -> Result<Option<Self>, DecodeError> {
        let mut slot = None;
        while let Some((tag, wire)) = input.key()? {
            if let Some(value) = Self::take_variant(slot.as_mut(), tag, wire, input)? {
                slot = Some(value);
            }
        }
        Ok(slot)
    }

    /// Reads a further occurrence of the enum.
    fn merge_choice(&mut self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        while let Some((tag, wire)) = input.key()? {
            if let Some(value) = Self::take_variant(Some(self), tag, wire, input)? {
                *self = value;
            }
        }
        Ok(())
    }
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

    /// Returns the variant with a number that was received.
    #[inline]
    fn received(number: i32) -> Result<Self, DecodeError> {
        Self::from_number(number).ok_or_else(|| unknown_number(Self::INFO.name, number))
    }

    /// Refuses an `#[unknown]` variant with the number of another variant, as which it would arrive.
    #[inline]
    fn check_number(&self) {
        let arriving = Self::from_number(self.number());
        if arriving.is_some_and(|arriving| discriminant(self) != discriminant(&arriving)) {
            refuse(
                "the `#[unknown]` variant of an enum holds the number of another variant: send that variant",
            );
        }
    }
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
