//! Scalar types that a field can have: numbers, strings, bytes and `()`.

use std::{any::Any, cell::Cell, fmt::Write as _};

use bytes::{BufMut, Bytes};
use prost::encoding::{WireType, encoded_len_varint};
use prost_types::field_descriptor_proto::Type;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::encoding::{
    DecodeError, Input, Output, Schema, Value, ValueType,
    encode::{slice, varint},
    outline::Nature,
};

macro_rules! scalar {
    ($type:ty, $proto:ident, $wire:ident, $rust:literal,
        put($value:ident, $out:ident) $put:expr,
        take($input:ident) $take:expr $(, bits $bits:ident)? $(, nature $nature:ident)? $(; $($more:tt)*)?) => {
        impl Value for $type {
            const WIRE: WireType = WireType::$wire;

            $($($more)*)?

            #[inline]
            fn is_default(&self) -> bool {
                // Minus zero equals zero, but proto3 sends it. Digits are always sent, because "" is no number in other languages.
                Self::WIRE != WireType::LengthDelimited && (*self)$(.$bits())? == <$type>::default()$(.$bits())?
            }

            #[inline]
            fn put(&self, $out: &mut Output<'_>) {
                let $value = *self;
                $put
            }

            #[inline]
            fn take($input: &mut Input<'_>) -> Result<Self, DecodeError> {
                $take
            }

            #[inline]
            fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
                Ok(Self::default())
            }

            fn value_type(_: &mut Schema) -> ValueType {
                ValueType::scalar(Type::$proto, $rust)$(.with(Nature::$nature))?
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
    put(value, out) out.extend_from_slice(&value.to_le_bytes()),
    take(input) Ok(Self::from_le_bytes(input.fixed()?)), bits to_bits);
scalar!(f64, Double, SixtyFourBit, "f64",
    put(value, out) out.extend_from_slice(&value.to_le_bytes()),
    take(input) Ok(Self::from_le_bytes(input.fixed()?)), bits to_bits);
scalar!(u8, Uint32, Varint, "u8",
    put(value, out) varint(u64::from(value), out),
    take(input) narrow(input.varint()?);
    const IS_BYTE: bool = true;

    #[inline]
    fn bytes_of(values: &[u8]) -> &[u8] {
        values
    }
);
scalar!(i128, String, LengthDelimited, "i128",
    put(value, out) put_digits(&value, out),
    take(input) take_digits(input), nature Digits);
scalar!(u128, String, LengthDelimited, "u128",
    put(value, out) put_digits(&value, out),
    take(input) take_digits(input), nature Digits);

fn put_digits(number: &dyn std::fmt::Display, out: &mut Output<'_>) {
    out.nested(|out| {
        // Writing to a buffer cannot fail.
        let _ = write!(out, "{number}");
    });
}

fn take_digits<N: std::str::FromStr>(input: &mut Input<'_>) -> Result<N, DecodeError> {
    let digits = input.str()?;
    digits.parse().map_err(|_| {
        too_wide(
            &format_args!("the text \"{digits:.50}\""),
            std::any::type_name::<N>(),
        )
    })
}

/// Returns `value` as a `U` if both types are the same. The compiler removes the check.
#[inline]
pub(crate) fn cast<T: 'static, U: 'static>(value: T) -> Result<U, T> {
    let mut value = Some(value);
    let place = (&mut value as &mut dyn Any).downcast_mut::<Option<U>>();
    place
        .and_then(Option::take)
        .ok_or_else(|| value.expect("the value was not taken"))
}

/// Converts a number to a smaller type.
#[inline]
fn narrow<W: Copy + std::fmt::Display, N: TryFrom<W>>(wide: W) -> Result<N, DecodeError> {
    N::try_from(wide).map_err(|_| too_wide(&wide, std::any::type_name::<N>()))
}

#[cold]
fn too_wide(number: &dyn std::fmt::Display, of: &str) -> DecodeError {
    DecodeError::malformed(format!("{number} is no {of}"))
}

macro_rules! delimited {
    ($type:ty, $proto:ident, $rust:literal,
        as_slice($value:ident) $as_slice:expr,
        take($input:ident) $take:expr,
        serialize($ser_value:ident, $serializer:ident) $serialize:expr,
        deserialize($deserializer:ident) $deserialize:expr) => {
        impl Value for $type {
            const WIRE: WireType = WireType::LengthDelimited;

            #[inline]
            fn is_default(&self) -> bool {
                self.is_empty()
            }

            #[inline]
            fn put(&self, out: &mut Output<'_>) {
                let $value = self;
                slice($as_slice, out);
            }

            #[inline]
            fn min_put_bytes($value: &Self) -> usize {
                let len = $as_slice.len();
                encoded_len_varint(len as u64) + len
            }

            #[inline]
            fn take($input: &mut Input<'_>) -> Result<Self, DecodeError> {
                $take
            }

            #[inline]
            fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
                Ok(Self::new())
            }

            fn value_type(_: &mut Schema) -> ValueType {
                ValueType::scalar(Type::$proto, $rust)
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

delimited!(String, String, "String",
    as_slice(value) value.as_bytes(),
    take(input) {
        let text = input.str()?;
        input.budget().charge(text.len())?;
        Ok(text.to_owned())
    },
    serialize(value, serializer) serializer.serialize_str(value),
    deserialize(deserializer) Deserialize::deserialize(deserializer));
delimited!(Bytes, Bytes, "bytes",
    as_slice(value) value,
    take(input) input.bytes(),
    serialize(value, serializer) serializer.serialize_bytes(value),
    deserialize(deserializer) deserializer.deserialize_newtype_struct(SLICED, SliceVisitor));

pub(super) fn exactly<const N: usize>(bytes: &[u8]) -> Result<[u8; N], DecodeError> {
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

pub(super) struct BytesVisitor;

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
pub(super) struct ArrayVisitor<const N: usize>;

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
    fn put(&self, out: &mut Output<'_>) {
        out.put_u8(0);
    }

    fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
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
