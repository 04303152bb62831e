//! Decodes [postcard](https://postcard.jamesmunns.com/wire-format) within a `Budget`.
//!
//! The deserializer of the postcard crate does not limit recursion and allocations. With it, 1 MB of data that is nested a million levels
//! deep overflows the stack, and five bytes decode to four billion units. The deserializer in this module reads the same format and
//! enforces limits. Messages are encoded with the postcard crate.

use std::ops::{BitOrAssign, Shl};

use bytes::Bytes;
use serde::de::{
    self, DeserializeSeed, EnumAccess, IntoDeserializer, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use crate::encoding::{
    Budget, DecodeError, EMBEDDED, PROST_FIELD, SLICE, SLICED, SORTED, lend, table_bytes,
    tree_bytes,
};

/// Deserializer for a single message.
#[derive(Debug)]
pub(super) struct Reader<'de> {
    source: &'de Bytes,
    rest: &'de [u8],
    budget: Budget,
}

type Result<T> = std::result::Result<T, DecodeError>;

impl<'de> Reader<'de> {
    /// Creates the deserializer for a message of type `T`.
    pub(super) fn new<T>(bytes: &'de Bytes) -> Self {
        let mut budget = Budget::for_message(bytes.len());
        // The outermost struct does not count as a level of nesting, but is entered like all others.
        budget.leave::<T>();
        Self {
            source: bytes,
            rest: bytes,
            budget,
        }
    }

    /// Checks that the complete input was read.
    pub(super) fn finish(&self) -> Result<()> {
        if self.rest.is_empty() {
            return Ok(());
        }
        Err(DecodeError::malformed(format!(
            "{} bytes are left after the message",
            self.rest.len()
        )))
    }

    #[inline]
    fn byte(&mut self) -> Result<u8> {
        self.rest.split_off_first().copied().ok_or_else(truncated)
    }

    #[inline]
    fn take(&mut self, len: usize) -> Result<&'de [u8]> {
        self.rest.split_off(..len).ok_or_else(truncated)
    }

    /// Reads a varint with at most `BITS` bits.
    #[inline]
    fn varint<N, const BITS: u32>(&mut self) -> Result<N>
    where
        N: From<u8> + Shl<u32, Output = N> + BitOrAssign,
    {
        let mut value = N::from(0);
        let mut shift = 0;
        while shift < BITS {
            let byte = self.byte()?;
            value |= N::from(byte & 0x7F) << shift;
            if byte & 0x80 == 0 {
                if BITS - shift < 7 && u32::from(byte) >> (BITS - shift) != 0 {
                    break;
                }
                return Ok(value);
            }
            shift += 7;
        }
        Err(DecodeError::malformed("a number is too long"))
    }

    /// Reads a varint with at most `BITS` bits, of which there are no more than 64. Optimized for values of one byte.
    #[inline]
    fn small<const BITS: u32>(&mut self) -> Result<u64> {
        if let Some((&byte, rest)) = self.rest.split_first()
            && byte < 0x80
        {
            self.rest = rest;
            return Ok(u64::from(byte));
        }
        self.varint::<u64, BITS>()
    }

    #[inline]
    fn len(&mut self) -> Result<usize> {
        usize::try_from(self.small::<64>()?).map_err(|_| truncated())
    }

    #[inline]
    fn str(&mut self) -> Result<&'de str> {
        let len = self.len()?;
        let text = crate::encoding::utf8(self.take(len)?)?;
        self.budget.charge(text.len())?;
        Ok(text)
    }

    #[inline]
    fn bytes(&mut self) -> Result<&'de [u8]> {
        let len = self.len()?;
        let bytes = self.take(len)?;
        self.budget.charge(bytes.len())?;
        Ok(bytes)
    }

    /// Checks that the remaining input can contain this number of values, with at least one byte each. Memory is therefore never reserved
    /// for values that are only announced.
    #[inline]
    fn expect(&self, values: usize) -> Result<()> {
        if values <= self.rest.len() {
            return Ok(());
        }
        Err(truncated())
    }

    /// Calls `read` one level deeper.
    #[inline]
    fn deeper<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.budget.enter::<T>()?;
        let value = read(self)?;
        self.budget.leave::<T>();
        Ok(value)
    }

    /// Reads a map.
    fn map<V: Visitor<'de>>(&mut self, visitor: V, is_sorted: bool) -> Result<V::Value> {
        let left = self.len()?;
        // Each key has at least one byte, except the only value of a type such as `()`.
        self.expect(left.saturating_sub(1))?;
        visitor.visit_map(Entries {
            reader: self,
            left,
            is_sorted,
            charged: false,
        })
    }

    /// Reads the fields of a struct. They need no charge, because the memory of the struct was already charged.
    #[inline]
    fn fields<V: Visitor<'de>>(&mut self, count: usize, visitor: V) -> Result<V::Value> {
        self.deeper(|reader| {
            visitor.visit_seq(Fields {
                reader,
                left: count,
            })
        })
    }
}

#[cold]
fn truncated() -> DecodeError {
    DecodeError::malformed("the message ends in the middle of a value")
}

#[inline]
const fn zigzag(value: u64) -> i64 {
    ((value >> 1) as i64) ^ -((value & 1) as i64)
}

macro_rules! scalars {
    ($($method:ident $visit:ident($reader:ident) $value:expr;)*) => {
        $(
            #[inline]
            fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
                let $reader = self;
                visitor.$visit($value)
            }
        )*
    };
}

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }

    scalars! {
        deserialize_bool visit_bool(reader) match reader.byte()? {
            0 => false,
            1 => true,
            _ => return Err(DecodeError::malformed("a boolean is neither 0 nor 1")),
        };
        deserialize_i8 visit_i8(reader) reader.byte()? as i8;
        deserialize_i16 visit_i16(reader) zigzag(reader.small::<16>()?) as i16;
        deserialize_i32 visit_i32(reader) zigzag(reader.small::<32>()?) as i32;
        deserialize_i64 visit_i64(reader) zigzag(reader.small::<64>()?);
        deserialize_u8 visit_u8(reader) reader.byte()?;
        deserialize_u16 visit_u16(reader) reader.small::<16>()? as u16;
        deserialize_u32 visit_u32(reader) reader.small::<32>()? as u32;
        deserialize_u64 visit_u64(reader) reader.small::<64>()?;
        deserialize_u128 visit_u128(reader) reader.varint::<u128, 128>()?;
        deserialize_i128 visit_i128(reader) {
            let value = reader.varint::<u128, 128>()?;
            ((value >> 1) as i128) ^ -((value & 1) as i128)
        };
        deserialize_f32 visit_f32(reader) {
            let bytes = reader.take(4)?;
            f32::from_le_bytes(bytes.try_into().map_err(|_| truncated())?)
        };
        deserialize_f64 visit_f64(reader) {
            let bytes = reader.take(8)?;
            f64::from_le_bytes(bytes.try_into().map_err(|_| truncated())?)
        };
        deserialize_char visit_char(reader) {
            let mut chars = reader.str()?.chars();
            match (chars.next(), chars.next()) {
                (Some(char), None) => char,
                _ => return Err(DecodeError::malformed("a character is not one")),
            }
        };
        deserialize_str visit_borrowed_str(reader) reader.str()?;
        deserialize_string visit_str(reader) reader.str()?;
        // The visitor copies these bytes to memory that was already charged.
        deserialize_bytes visit_borrowed_bytes(reader) {
            let len = reader.len()?;
            reader.take(len)?
        };
        deserialize_byte_buf visit_bytes(reader) reader.bytes()?;
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.byte()? {
            0 => visitor.visit_none(),
            1 => visitor.visit_some(self),
            _ => Err(DecodeError::malformed("an option is neither 0 nor 1")),
        }
    }

    #[inline]
    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        if name == SLICED || name == PROST_FIELD {
            // Slices of the message need no memory of their own, as in protobuf.
            let len = self.len()?;
            let slice = self.take(len)?;
            self.budget.share();
            SLICE.set(Some(self.source.slice_ref(slice)));
            if name == PROST_FIELD {
                return lend(&mut self.budget, || visitor.visit_unit());
            }
            return visitor.visit_unit();
        }
        if name == EMBEDDED {
            let len = self.len()?;
            let bytes = self.take(len)?;
            return lend(&mut self.budget, || visitor.visit_bytes(bytes));
        }
        if name == SORTED {
            return self.map(visitor, true);
        }
        self.deeper(|reader| visitor.visit_newtype_struct(reader))
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let left = self.len()?;
        visitor.visit_seq(Elements {
            reader: self,
            left,
            charged: false,
        })
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        if len != 1 {
            // The two numbers of a time, which are part of the enclosing struct.
            return visitor.visit_seq(Fields {
                reader: self,
                left: len,
            });
        }
        // The content of a box.
        visitor.visit_seq(Elements {
            reader: self,
            left: len,
            charged: false,
        })
    }

    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.fields(len, visitor)
    }

    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.map(visitor, false)
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.fields(fields.len(), visitor)
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.deeper(|reader| visitor.visit_enum(reader))
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
        Err(DecodeError::malformed(NOT_SELF_DESCRIBING))
    }

    serde::forward_to_deserialize_any! { identifier ignored_any }
}

/// Fields of a struct.
struct Fields<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
}

impl<'de> SeqAccess<'de> for Fields<'_, 'de> {
    type Error = DecodeError;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// Elements of a sequence. The first element is charged before it is read. Its type determines the size of all elements, and reading it
/// shows whether they have encoded bytes. The remaining elements are then charged together, and memory for them may be reserved.
struct Elements<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
    charged: bool,
}

impl<'de> Elements<'_, 'de> {
    fn first<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value> {
        let before = self.reader.rest.len();
        self.reader.budget.charge_many::<T::Value>(1)?;
        let first = seed.deserialize(&mut *self.reader)?;
        if self.reader.rest.len() < before {
            self.reader.expect(self.left)?;
        }
        self.reader.budget.charge_many::<T::Value>(self.left)?;
        self.charged = true;
        Ok(first)
    }
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = DecodeError;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        if !self.charged {
            return self.first(seed).map(Some);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }

    /// Returns 0 until the elements are charged, because collections reserve memory for the returned number.
    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(if self.charged { self.left } else { 0 })
    }
}

/// Entries of a map. They are charged when the first entry is requested.
struct Entries<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
    is_sorted: bool,
    charged: bool,
}

impl<'de> MapAccess<'de> for Entries<'_, 'de> {
    type Error = DecodeError;

    #[inline]
    fn next_entry_seed<K: DeserializeSeed<'de>, V: DeserializeSeed<'de>>(
        &mut self,
        key: K,
        value: V,
    ) -> Result<Option<(K::Value, V::Value)>> {
        if self.left == 0 {
            return Ok(None);
        }
        if !self.charged {
            let bytes = if self.is_sorted {
                tree_bytes(self.left, size_of::<(K::Value, V::Value)>())
            } else {
                table_bytes(self.left, size_of::<(K::Value, V::Value)>())
            };
            self.reader.budget.charge(bytes)?;
            self.charged = true;
        }
        self.left -= 1;
        let key = key.deserialize(&mut *self.reader)?;
        let value = value.deserialize(&mut *self.reader)?;
        Ok(Some((key, value)))
    }

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, _: K) -> Result<Option<K::Value>> {
        Err(DecodeError::malformed(BY_ENTRIES))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, _: V) -> Result<V::Value> {
        Err(DecodeError::malformed(BY_ENTRIES))
    }

    /// Returns 0 until the entries are charged, as for a sequence.
    #[inline]
    fn size_hint(&self) -> Option<usize> {
        Some(if self.charged { self.left } else { 0 })
    }
}

impl<'de> EnumAccess<'de> for &mut Reader<'de> {
    type Error = DecodeError;
    type Variant = Self;

    #[inline]
    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self)> {
        let index = self.small::<32>()? as u32;
        let variant =
            seed.deserialize(IntoDeserializer::<DecodeError>::into_deserializer(index))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    #[inline]
    fn unit_variant(self) -> Result<()> {
        Ok(())
    }

    #[inline]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value> {
        seed.deserialize(self)
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        self.fields(len, visitor)
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.fields(fields.len(), visitor)
    }
}

const NOT_SELF_DESCRIBING: &str = "postcard does not describe the types of its values";

const BY_ENTRIES: &str = "a map must be read entry by entry, because the size of an entry must be known before the first one is read";

#[cfg(test)]
mod tests {
    use std::{
        collections::{BTreeMap, HashMap},
        time::{Duration, SystemTime},
    };

    use bytes::BytesMut;
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::{
        encoding::{Fields, Input},
        message,
        message::{codec::Codec, typed::traits::Message},
    };

    /// Fields of every kind.
    #[message]
    #[derive(Debug, Default)]
    #[allow(clippy::vec_box, reason = "what a box takes is charged too")]
    struct Kinds {
        flag: bool,
        byte: u8,
        number: i32,
        maybe: Option<u64>,
        text: String,
        bytes: Vec<u8>,
        blob: Bytes,
        key: [u8; 32],
        color: Color,
        wait: Duration,
        at: Option<SystemTime>,
        unit: (),
        numbers: Vec<u32>,
        ratios: Vec<f64>,
        words: Vec<String>,
        keys: Vec<[u8; 40]>,
        waits: Vec<Duration>,
        units: Vec<()>,
        colors: Vec<Color>,
        shapes: Vec<Shape>,
        boxes: Vec<Box<Inner>>,
        inner: Inner,
        inners: Vec<Inner>,
        by_name: HashMap<String, Inner>,
        by_number: BTreeMap<u32, Inner>,
        next: Option<Box<Self>>,
        list: Vec<Self>,
        #[prost]
        old: Option<Box<prost_types::Timestamp>>,
        #[prost]
        olds: Vec<prost_types::Timestamp>,
        #[prost]
        old_by_name: HashMap<String, prost_types::Timestamp>,
        #[prost]
        old_by_number: BTreeMap<u32, prost_types::Timestamp>,
    }

    #[message]
    #[derive(Clone, Debug, Default)]
    struct Inner {
        text: String,
        wide: Option<[u8; 32]>,
    }

    #[message]
    #[derive(Clone, Copy, Debug)]
    enum Color {
        Red,
        #[unknown]
        Other(i32),
    }

    impl Default for Color {
        fn default() -> Self {
            Self::Other(7)
        }
    }

    #[message]
    #[derive(Clone, Debug)]
    enum Shape {
        Nothing,
        Text(String),
        Named { name: String, inner: Box<Inner> },
        Inside(Box<Self>),
    }

    fn inner(at: usize) -> Inner {
        Inner {
            text: "x".repeat(at % 7),
            wide: at.is_multiple_of(2).then_some([1; 32]),
        }
    }

    /// Creates a value whose collections have `count` elements each.
    fn kinds(count: usize) -> Kinds {
        let old = |seconds: usize| prost_types::Timestamp {
            seconds: seconds as i64,
            nanos: 0,
        };
        Kinds {
            text: "text".repeat(count),
            bytes: vec![1; count],
            blob: vec![1; count].into(),
            numbers: vec![1_000_000; count],
            ratios: vec![1.5; count],
            words: vec!["word".into(); count],
            keys: vec![[7; 40]; count],
            waits: vec![Duration::from_secs(1); count],
            units: vec![(); count],
            colors: vec![Color::Red; count],
            shapes: vec![
                Shape::Nothing,
                Shape::Text("text".into()),
                Shape::Named {
                    name: "name".into(),
                    inner: Box::new(inner(1)),
                },
                Shape::Inside(Box::new(Shape::Nothing)),
            ],
            boxes: (0..count).map(|at| Box::new(inner(at))).collect(),
            inners: (0..count).map(inner).collect(),
            by_name: (0..count).map(|at| (at.to_string(), inner(at))).collect(),
            by_number: (0..count).map(|at| (at as u32, inner(at))).collect(),
            next: Some(Box::default()),
            list: (0..count).map(|_| Kinds::default()).collect(),
            old: Some(Box::new(old(1))),
            olds: (0..count).map(old).collect(),
            old_by_name: (0..count).map(|at| (at.to_string(), old(at))).collect(),
            old_by_number: (0..count).map(|at| (at as u32, old(at))).collect(),
            ..Kinds::default()
        }
    }

    /// Decodes a value in each codec. Returns the charged memory, and the maximum of the allocated memory.
    fn decoded<T: Message + Fields + DeserializeOwned>(value: &T) -> [(usize, u64); 2] {
        [Codec::Protobuf, Codec::Postcard].map(|codec| {
            let mut out = BytesMut::new();
            value.encode(codec, &mut out).unwrap();
            let bytes = out.freeze();
            let mut used = 0;
            let allocated = allocation_counter::measure(|| match codec {
                Codec::Protobuf => {
                    let mut input = Input::new(&bytes);
                    let _value = T::take_fields(&mut input).unwrap();
                    used = input.budget().used();
                }
                Codec::Postcard => {
                    let mut reader = Reader::new::<T>(&bytes);
                    let _value = T::deserialize(&mut reader).unwrap();
                    reader.finish().unwrap();
                    used = reader.budget.used();
                }
            });
            (used, allocated.bytes_max)
        })
    }

    #[test]
    fn both_codecs_charge_the_same_memory_and_allocate_no_more() {
        // The first message derives the layouts of the types of prost, which the process keeps.
        decoded(&kinds(0));
        for count in [0, 1, 3, 4, 11, 12, 15, 100, 1000] {
            let [protobuf, postcard] = decoded(&kinds(count));
            assert_eq!(protobuf.0, postcard.0, "{count} of each");
            for (charged, allocated) in [protobuf, postcard] {
                // The shared buffer of the message has a reference count, which is not charged.
                assert!(
                    allocated <= charged as u64 + 64,
                    "{count} of each: {allocated} bytes are allocated, {charged} are charged"
                );
            }
        }
    }
}
