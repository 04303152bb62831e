//! A list, a map or an `Option` as a single value. Protobuf cannot nest their labels, so the value is a message with one field.
//!
//! The message counts as no level of nesting, because postcard has none.

use prost::encoding::WireType;

use crate::encoding::{
    DecodeError, Input, Value,
    field::Plain,
    via::{Via, only_key},
};

/// Returns the wire type of a container with parts of these wire types.
///
/// The arguments make the compiler refuse a type that contains itself without a message in between, whose depth nothing would limit.
pub(super) const fn wire<const N: usize>(_parts: [WireType; N]) -> WireType {
    WireType::LengthDelimited
}

pub(super) fn take<T: Value>(input: &mut Input<'_>) -> Result<T, DecodeError> {
    input.within(Plain::take_only)
}

pub(super) fn merge<T: Value>(old: &mut T, input: &mut Input<'_>) -> Result<(), DecodeError> {
    input.within(|input| {
        while let Some(wire) = only_key(input)? {
            T::merge_as_field(old, wire, input)?;
        }
        Ok(())
    })
}

/// Implements the functions of [`Value`] for a container that `$via` sends as a field.
macro_rules! container {
    ($via:ty, $is_empty:ident, $($part:ident),+) => {
        const WIRE: WireType = wrapped::wire([$($part::WIRE),+]);

        fn is_default(&self) -> bool {
            self.$is_empty()
        }

        fn put(&self, out: &mut Output<'_>) {
            out.nested(|out| Self::put_as_field(self, ONLY_TAG, out));
        }

        fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
            wrapped::take(input)
        }

        fn merge(old: &mut Self, input: &mut Input<'_>) -> Result<(), DecodeError> {
            wrapped::merge(old, input)
        }

        fn value_type(schema: &mut Schema) -> ValueType {
            let field = Self::type_as_field(schema);
            schema.wrapper(field)
        }

        #[inline]
        fn put_as_field(value: &Self, tag: u32, out: &mut Output<'_>) {
            <$via as Put<Self>>::put(value, tag, out);
        }

        #[inline]
        fn take_as_field(wire: WireType, input: &mut Input<'_>) -> Result<Self, DecodeError> {
            <$via as Via<Self>>::take(wire, input)
        }

        #[inline]
        fn merge_as_field(old: &mut Self, wire: WireType, input: &mut Input<'_>) -> Result<(), DecodeError> {
            <$via as Via<Self>>::merge(old, wire, input)
        }

        fn type_as_field(schema: &mut Schema) -> FieldType {
            <$via as Via<Self>>::field_type(schema)
        }

        #[inline]
        fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
            Ok(Self::default())
        }

        #[inline]
        fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
            <$via as Put<Self>>::write(self, out)
        }

        #[inline]
        fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
            <$via as Via<Self>>::read(input)
        }
    };
}

pub(super) use container;
