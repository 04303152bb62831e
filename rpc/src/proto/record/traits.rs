//! The traits between a record, the types of its fields, and a format.

use bytes::BytesMut;
use prost::encoding::WireType;

use super::super::{DecodeError, Input, serial::HasField};

/// A struct if `N` is 0, and otherwise the variant with the tag `N`.
pub trait Record<const N: u32>: Sized {
    const LAYOUT: &'static Layout;

    /// Passes all fields to `sink`.
    fn emit<S: Sink>(&self, sink: &mut S);

    /// Reads all fields, and merges them into `old`.
    fn assemble<'de, S: Source<'de>>(old: Option<Self>, source: &mut S) -> Result<Self, S::Error>;
}

/// The name of a record's type, and its fields in the order of their declaration.
#[derive(Debug)]
pub struct Layout {
    pub name: &'static str,
    pub fields: &'static [&'static str],
    pub tags: &'static [u32],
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
    /// Whether the fields are written in the order of their tags instead of the order of their declaration.
    const BY_TAG: bool;

    fn write<T, V: Via<T>>(&mut self, value: &T, tag: u32);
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

/// Stands for the trait by which fields of the type `T` are sent.
pub trait Via<T>: HasField<0, T> {
    fn put(value: &T, tag: u32, out: &mut BytesMut);
    fn take(slot: &mut Option<T>, wire: WireType, input: &mut Input<'_>)
    -> Result<(), DecodeError>;
    fn finish(slot: Option<T>, input: &mut Input<'_>) -> Result<T, DecodeError>;
}

/// Takes the value of a slot that a source has completed without an error.
#[inline]
pub fn filled<T>(slot: &mut Option<T>) -> T {
    slot.take().expect("a source fills each slot or fails")
}

/// Declares the functions that generated code calls, inside a trait of fields. Generated code then needs only that trait, and the compiler
/// reports an unsuitable type once.
macro_rules! record_functions {
    ($via:ty) => {
        #[doc(hidden)]
        #[inline]
        fn emit_field<O: $crate::proto::record::Sink>(value: &Self, tag: u32, sink: &mut O) {
            sink.write::<Self, $via>(value, tag);
        }

        #[doc(hidden)]
        #[inline]
        fn read_field<'de, I: $crate::proto::record::Source<'de>>(
            slot: &mut Option<Self>,
            source: &mut I,
        ) {
            source.read::<Self, $via>(slot);
        }

        #[doc(hidden)]
        #[inline]
        fn complete_field<'de, I: $crate::proto::record::Source<'de>>(
            slot: &mut Option<Self>,
            source: &mut I,
        ) {
            source.complete::<Self, $via>(slot);
        }
    };
}

/// Declares the type that stands for a trait of fields.
macro_rules! via {
    ($name:ident<$($parameter:ident),*>: $by:path) => {
        struct $name<$($parameter),*>(std::marker::PhantomData<($($parameter,)*)>);

        impl<T: $by, $($parameter),*> $crate::proto::record::Via<T> for $name<$($parameter),*> {
            #[inline]
            fn put(value: &T, tag: u32, out: &mut BytesMut) {
                <T as $by>::put(value, tag, out);
            }

            #[inline]
            fn take(slot: &mut Option<T>, wire: WireType, input: &mut Input<'_>) -> Result<(), DecodeError> {
                <T as $by>::take(slot, wire, input)
            }

            #[inline]
            fn finish(slot: Option<T>, input: &mut Input<'_>) -> Result<T, DecodeError> {
                <T as $by>::finish(slot, input)
            }
        }

        impl<T: $by, $($parameter),*> $crate::proto::serial::HasField<0, T> for $name<$($parameter),*> {
            #[inline]
            fn write<S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error> {
                <T as $by>::serialize(value, out)
            }

            #[inline]
            fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error> {
                <T as $by>::deserialize(input)
            }
        }
    };
}

pub(crate) use {record_functions, via};
