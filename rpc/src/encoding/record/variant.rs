//! [`Variant`]: a record that is a variant of an enum, in all formats.

use prost::encoding::WireType;
use serde::{Serializer, de::VariantAccess};

use super::{
    super::{DecodeError, Input, Output, field::put_nested, serial::Written},
    Record, protobuf,
    serde::{read_variant, write_variant},
};

/// The variant with the tag `N`, if it has several fields or named ones.
pub trait Variant<const N: u32>: Record<N> {
    /// Writes the variant in protobuf.
    #[inline]
    fn put(&self, out: &mut Output<'_>) {
        put_nested(N, out, |out| self.emit(out));
    }

    /// Reads the variant in protobuf. If `old` is the same variant, extends it and returns `None`.
    fn take(
        old: Option<&mut Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<Option<Self>, DecodeError> {
        let Some(old) = old else {
            return input.message(wire, protobuf::take::<N, _>).map(Some);
        };
        input.expect(WireType::LengthDelimited, wire)?;
        input.again::<Self>(|input| protobuf::merge::<N, _>(old, input))?;
        Ok(None)
    }

    /// Writes the variant, which has this position and name, with serde.
    #[inline]
    fn write<S: Serializer>(&self, position: u32, name: &'static str, out: S) -> Written<S> {
        write_variant::<N, _, _>(self, position, name, out)
    }

    /// Reads the fields of the variant with serde.
    #[inline]
    fn read<'de, A: VariantAccess<'de>>(input: A) -> Result<Self, A::Error> {
        read_variant::<N, _, _>(input)
    }
}

impl<const N: u32, M: Record<N>> Variant<N> for M {}
