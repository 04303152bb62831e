//! The traits between a record, the types of its fields, and a format.

use prost::encoding::WireType;

use super::super::{
    DecodeError, Input,
    serial::FormerNames,
    via::{Put, Via},
};

/// A struct if `N` is 0, and otherwise the variant with the tag `N`.
pub trait Record<const N: u32>: Sized {
    const LAYOUT: &'static Layout;

    /// Whether the fields have no names in Rust.
    const IS_TUPLE: bool = false;

    /// Passes all fields to `sink`.
    fn emit<S: Sink>(&self, sink: &mut S);

    /// Reads all fields.
    fn assemble<'de, S: Source<'de>>(source: &mut S) -> Result<Self, S::Error>;

    /// Reads one field of a further occurrence of the record in protobuf.
    fn merge(&mut self, tag: u32, wire: WireType, input: &mut Input<'_>)
    -> Result<(), DecodeError>;
}

/// The name of a record's type, and its fields in the order of their declaration.
#[derive(Debug)]
pub struct Layout {
    pub name: &'static str,
    pub fields: &'static [&'static str],
    pub tags: &'static [u32],
    /// Positions of the fields with `#[empty_if_missing]`.
    pub may_be_missing: &'static [usize],
    pub former_names: FormerNames,
}

impl Layout {
    #[inline]
    pub(super) fn name_at(&self, position: usize) -> &'static str {
        self.fields.get(position).copied().unwrap_or_default()
    }

    pub(super) fn name_of(&self, tag: u32) -> &'static str {
        self.name_at(self.tags.iter().take_while(|it| **it != tag).count())
    }
}

/// Writes the fields of a record in one format.
pub trait Sink {
    /// Returns whether the fields are written in the order of their tags instead of the order of their declaration.
    fn is_by_tag(&self) -> bool;

    fn write<T: ?Sized, V: Put<T>>(&mut self, value: &T, tag: u32);
}

/// Reads the fields of a record from one format. After an error, it reads nothing more.
pub trait Source<'de> {
    type Error;

    /// Whether a key precedes each field. Otherwise [`complete`](Self::complete) reads the fields.
    const HAS_KEYS: bool;

    /// Reads a key, and returns the tag of its field. Returns `None` at the end of the record.
    fn key(&mut self) -> Option<u32>;

    /// Reads the value that follows the key.
    fn read<T, V: Via<T>>(&mut self, slot: &mut Option<T>);

    /// Skips the value that follows the key.
    fn skip(&mut self);

    /// Fills the slot or records an error. Called once for each field after the last key, in the order of declaration.
    fn complete<T, V: Via<T>>(&mut self, slot: &mut Option<T>);

    /// Takes the first error.
    fn error(&mut self) -> Option<Self::Error>;
}

/// Takes the value of a slot that a source has completed without an error.
#[inline]
pub fn filled<T>(slot: &mut Option<T>) -> T {
    slot.take().expect("a source fills each slot or fails")
}

/// Declares the content of a trait that selects a [`Via`]. Generated code then needs only that trait, and the compiler reports an
/// unsuitable type once.
macro_rules! field_functions {
    () => {
        #[doc(hidden)]
        type Via: Via<Self>;

        #[doc(hidden)]
        #[inline]
        fn emit_field<O: $crate::encoding::record::Sink>(value: &Self, tag: u32, sink: &mut O) {
            sink.write::<Self, Self::Via>(value, tag);
        }

        #[doc(hidden)]
        #[inline]
        fn emit_borrowed<B: ?Sized, O: $crate::encoding::record::Sink>(
            value: &B,
            tag: u32,
            sink: &mut O,
        ) where
            Self::Via: Put<B>,
        {
            sink.write::<B, Self::Via>(value, tag);
        }

        #[doc(hidden)]
        #[inline]
        fn read_field<'de, I: $crate::encoding::record::Source<'de>>(
            slot: &mut Option<Self>,
            source: &mut I,
        ) {
            source.read::<Self, Self::Via>(slot);
        }

        #[doc(hidden)]
        #[inline]
        fn complete_field<'de, I: $crate::encoding::record::Source<'de>>(
            slot: &mut Option<Self>,
            source: &mut I,
        ) {
            source.complete::<Self, Self::Via>(slot);
        }

        #[doc(hidden)]
        #[inline]
        fn take_field(wire: WireType, input: &mut Input<'_>) -> Result<Self, DecodeError> {
            Self::Via::take(wire, input)
        }

        #[doc(hidden)]
        #[inline]
        fn merge_field(
            old: &mut Self,
            wire: WireType,
            input: &mut Input<'_>,
        ) -> Result<(), DecodeError> {
            Self::Via::merge(old, wire, input)
        }

        #[doc(hidden)]
        fn field_type(schema: &mut Schema) -> FieldType {
            <Self::Via as Via<Self>>::field_type(schema)
        }

        #[doc(hidden)]
        #[inline]
        fn write_variant<S: Serializer>(
            value: &Self,
            (of, position, name): (&'static str, u32, &'static str),
            out: S,
        ) -> Result<S::Ok, S::Error> {
            let value = $crate::encoding::via::Sent::<Self::Via, _>::new(value);
            out.serialize_newtype_variant(of, position, name, &value)
        }

        #[doc(hidden)]
        #[inline]
        fn read_variant<'de, A: serde::de::VariantAccess<'de>>(input: A) -> Result<Self, A::Error> {
            Ok(input
                .newtype_variant::<$crate::encoding::via::Sent<Self::Via, Self>>()?
                .0)
        }
    };
}

pub(crate) use field_functions;
