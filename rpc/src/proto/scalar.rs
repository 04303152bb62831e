//! Scalar types that a field can have: numbers, strings, bytes and `()`.

use std::cell::Cell;

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{WireType, encoded_len_varint};
use prost_types::field_descriptor_proto::Type;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{
    DecodeError, Field, FieldType, Input, Key, Schema, Value, ValueType,
    encode::{slice, varint},
    outline::Nature,
};

macro_rules! scalar {
    ($type:ty, $proto:ident, $wire:ident, $rust:literal,
        put($value:ident, $out:ident) $put:expr,
        take($input:ident) $take:expr $(, bits $bits:ident)?) => {
        impl Value for $type {
            const WIRE: WireType = WireType::$wire;

            #[inline]
            fn is_default(&self) -> bool {
                // Minus zero equals zero, but proto3 sends it.
                (*self)$(.$bits())? == <$type>::default()$(.$bits())?
            }

            #[inline]
            fn put(&self, $out: &mut BytesMut) {
                let $value = *self;
                $put
            }

            #[inline]
            fn take(_: Option<Self>, $input: &mut Input<'_>) -> Result<Self, DecodeError> {
                $take
            }

            #[inline]
            fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
                Ok(Self::default())
            }

            fn value_type(_: &mut Schema) -> ValueType {
                ValueType::scalar(Type::$proto, $rust)
            }

            #[inline]
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                Serialize::serialize(self, serializer)
            }

            #[inline]
            fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Deserialize::deserialize(deserializer)
            }
        }
    };
}

scalar!(bool, Bool, Varint, "bool",
    put(value, out) varint(u64::from(value), out),
    take(input) Ok(input.varint()? != 0));
scalar!(i64, Int64, Varint, "i64",
    put(value, out) varint(value as u64, out),
    take(input) Ok(input.varint()? as Self));
scalar!(u64, Uint64, Varint, "u64",
    put(value, out) varint(value, out),
    take(input) input.varint());
// A number that does not fit is an error. Protobuf truncates it, so that a peer that has widened the
// type would be misread.
scalar!(i32, Int32, Varint, "i32",
    put(value, out) varint(i64::from(value) as u64, out),
    take(input) narrow(input.varint()? as i64));
scalar!(u32, Uint32, Varint, "u32",
    put(value, out) varint(u64::from(value), out),
    take(input) narrow(input.varint()?));
scalar!(i8, Int32, Varint, "i8",
    put(value, out) varint(i64::from(value) as u64, out),
    take(input) narrow(input.varint()? as i64));
scalar!(i16, Int32, Varint, "i16",
    put(value, out) varint(i64::from(value) as u64, out),
    take(input) narrow(input.varint()? as i64));
scalar!(u16, Uint32, Varint, "u16",
    put(value, out) varint(u64::from(value), out),
    take(input) narrow(input.varint()?));
scalar!(usize, Uint64, Varint, "u64",
    put(value, out) varint(value as u64, out),
    take(input) narrow(input.varint()?));
scalar!(isize, Int64, Varint, "i64",
    put(value, out) varint(value as u64, out),
    take(input) narrow(input.varint()? as i64));
scalar!(f32, Float, ThirtyTwoBit, "f32",
    put(value, out) out.put_f32_le(value),
    take(input) Ok(Self::from_le_bytes(input.fixed()?)), bits to_bits);
scalar!(f64, Double, SixtyFourBit, "f64",
    put(value, out) out.put_f64_le(value),
    take(input) Ok(Self::from_le_bytes(input.fixed()?)), bits to_bits);

impl Key for bool {}
impl Key for i8 {}
impl Key for i16 {}
impl Key for i32 {}
impl Key for i64 {}
impl Key for u16 {}
impl Key for u32 {}
impl Key for u64 {}
impl Key for isize {}
impl Key for usize {}
impl Key for String {}

/// Schema type of `u8`, which implements [`Field`], but not [`Value`].
const U8: ValueType = ValueType::scalar(Type::Uint32, "u8");

/// Converts a number to a smaller type.
#[inline]
fn narrow<W: Copy + std::fmt::Display, N: TryFrom<W>>(wide: W) -> Result<N, DecodeError> {
    N::try_from(wide).map_err(|_| too_wide(&wide, std::any::type_name::<N>()))
}

#[cold]
fn too_wide(number: &dyn std::fmt::Display, of: &str) -> DecodeError {
    DecodeError::malformed(format!("{number} is no {of}"))
}

/// `u8` does not implement [`Value`], so that `Vec<u8>` can be a value that contains bytes instead of a list of numbers.
impl Field for u8 {
    #[inline]
    fn put(&self, tag: u32, out: &mut BytesMut) {
        Field::put(&u32::from(*self), tag, out);
    }

    #[inline]
    fn take(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        let mut wide = None;
        <u32 as Field>::take(&mut wide, wire, input)?;
        *slot = wide.map(narrow).transpose()?;
        Ok(())
    }

    #[inline]
    fn finish(slot: Option<Self>, _: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(slot.unwrap_or_default())
    }

    fn field_type(_: &mut Schema) -> FieldType {
        FieldType::Singular(U8)
    }

    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(*self)
    }

    #[inline]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Deserialize::deserialize(deserializer)
    }
}

impl Field for Option<u8> {
    #[inline]
    fn put(&self, tag: u32, out: &mut BytesMut) {
        Field::put(&self.map(u32::from), tag, out);
    }

    #[inline]
    fn take(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        let mut byte = None;
        <u8 as Field>::take(&mut byte, wire, input)?;
        *slot = Some(byte);
        Ok(())
    }

    #[inline]
    fn finish(slot: Option<Self>, _: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(slot.flatten())
    }

    fn field_type(_: &mut Schema) -> FieldType {
        FieldType::Optional(U8)
    }

    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Serialize::serialize(self, serializer)
    }

    #[inline]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Deserialize::deserialize(deserializer)
    }
}

macro_rules! delimited {
    ($type:ty, $proto:ident, $rust:literal, [$($generics:tt)*],
        is_default($this:ident) $is_default:expr,
        as_slice($value:ident) $as_slice:expr,
        take($input:ident) $take:expr,
        absent() $absent:expr,
        serialize($ser_value:ident, $serializer:ident) $serialize:expr,
        deserialize($deserializer:ident) $deserialize:expr $(, nature() $nature:expr)?) => {
        impl<$($generics)*> Value for $type {
            const WIRE: WireType = WireType::LengthDelimited;

            #[inline]
            fn is_default(&self) -> bool {
                let $this = self;
                $is_default
            }

            #[inline]
            fn put(&self, out: &mut BytesMut) {
                let $value = self;
                slice($as_slice, out);
            }

            #[inline]
            fn min_put_bytes($value: &Self) -> usize {
                let len = $as_slice.len();
                encoded_len_varint(len as u64) + len
            }

            #[inline]
            fn take(_: Option<Self>, $input: &mut Input<'_>) -> Result<Self, DecodeError> {
                $take
            }

            #[inline]
            fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
                Ok($absent)
            }

            fn value_type(_: &mut Schema) -> ValueType {
                ValueType::scalar(Type::$proto, $rust)$(.with($nature))?
            }

            #[inline]
            fn serialize<S: Serializer>(&self, $serializer: S) -> Result<S::Ok, S::Error> {
                let $ser_value = self;
                $serialize
            }

            #[inline]
            fn deserialize<'de, D: Deserializer<'de>>($deserializer: D) -> Result<Self, D::Error> {
                $deserialize
            }
        }
    };
}

delimited!(String, String, "String", [],
    is_default(this) this.is_empty(),
    as_slice(value) value.as_bytes(),
    take(input) {
        let text = input.str()?;
        input.budget().charge(text.len())?;
        Ok(text.to_owned())
    },
    absent() Self::new(),
    serialize(value, serializer) serializer.serialize_str(value),
    deserialize(deserializer) Deserialize::deserialize(deserializer));
delimited!(Vec<u8>, Bytes, "bytes", [],
    is_default(this) this.is_empty(),
    as_slice(value) value,
    take(input) {
        let bytes = input.slice()?;
        input.budget().charge(bytes.len())?;
        Ok(bytes.to_vec())
    },
    absent() Self::new(),
    serialize(value, serializer) serializer.serialize_bytes(value),
    deserialize(deserializer) deserializer.deserialize_byte_buf(BytesVisitor));
delimited!(Bytes, Bytes, "bytes", [],
    is_default(this) this.is_empty(),
    as_slice(value) value,
    take(input) input.bytes(),
    absent() Self::new(),
    serialize(value, serializer) serializer.serialize_bytes(value),
    deserialize(deserializer) deserializer.deserialize_newtype_struct(SLICED, SliceVisitor));
// The length is written although it is fixed, so that the field has the type `bytes` in every language. A different length is an error.
delimited!([u8; N], Bytes, "bytes", [const N: usize],
is_default(this) this.iter().all(|byte| *byte == 0),
as_slice(value) value,
take(input) exactly(input.slice()?),
absent() [0; N],
serialize(value, serializer) serializer.serialize_bytes(value),
deserialize(deserializer) deserializer.deserialize_bytes(ArrayVisitor),
nature() Nature::Array(N as u32));

fn exactly<const N: usize>(bytes: &[u8]) -> Result<[u8; N], DecodeError> {
    bytes
        .try_into()
        .map_err(|_| DecodeError::malformed(format!("expected {N} bytes, found {}", bytes.len())))
}

/// Name with which [`Bytes`] request a slice of the message's buffer instead of a copy. Serde has no method for this. The deserializer of
/// this crate stores the slice in [`SLICE`] and visits a unit. Other deserializers see a newtype that contains bytes.
pub(crate) const SLICED: &str = "blixard::Bytes";

thread_local! {
    /// Hands the slice that was read last from the deserializer to the visitor.
    pub(crate) static SLICE: Cell<Option<Bytes>> = const { Cell::new(None) };
}

struct SliceVisitor;

impl<'de> de::Visitor<'de> for SliceVisitor {
    type Value = Bytes;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("bytes")
    }

    #[inline]
    fn visit_unit<E: de::Error>(self) -> Result<Bytes, E> {
        SLICE.take().ok_or_else(|| E::custom("there are no bytes"))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<Bytes, D::Error> {
        inner.deserialize_byte_buf(BytesVisitor).map(Bytes::from)
    }
}

struct BytesVisitor;

impl<'de> de::Visitor<'de> for BytesVisitor {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }

    fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
        Ok(bytes)
    }

    // Formats without a type for bytes, such as JSON, contain a list of numbers.
    fn visit_seq<A: de::SeqAccess<'de>>(self, mut access: A) -> Result<Vec<u8>, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = access.next_element()? {
            bytes.push(byte);
        }
        Ok(bytes)
    }
}

/// Copies bytes directly from the input.
struct ArrayVisitor<const N: usize>;

impl<'de, const N: usize> de::Visitor<'de> for ArrayVisitor<N> {
    type Value = [u8; N];

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{N} bytes")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<[u8; N], E> {
        exactly(bytes).map_err(E::custom)
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, access: A) -> Result<[u8; N], A::Error> {
        let bytes = de::Visitor::visit_seq(BytesVisitor, access)?;
        exactly(&bytes).map_err(de::Error::custom)
    }
}

/// Encoded as `google.protobuf.Empty`, a message without fields. It is always written, because the presence of a message is significant.
impl Value for () {
    const WIRE: WireType = WireType::LengthDelimited;

    #[inline]
    fn is_default(&self) -> bool {
        false
    }

    #[inline]
    fn put(&self, out: &mut BytesMut) {
        out.put_u8(0);
    }

    fn take(_: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError> {
        // Does not count as a level of nesting, because it contains no messages.
        input.within(|input| {
            while let Some((tag, wire)) = input.key()? {
                input.skip(tag, wire)?;
            }
            Ok(())
        })
    }

    #[inline]
    fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(())
    }

    fn value_type(schema: &mut Schema) -> ValueType {
        schema.well_known::<Self>("Empty")
    }

    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_unit()
    }

    #[inline]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Deserialize::deserialize(deserializer)
    }
}
