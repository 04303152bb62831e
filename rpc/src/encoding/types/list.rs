//! Lists, sets and arrays, which are `repeated` fields. Vectors and arrays of `u8` are `bytes` instead.

use std::{
    collections::{BTreeSet, HashSet, VecDeque},
    hash::{BuildHasher, Hash},
    mem,
};

use bytes::Bytes;
use prost::encoding::{WireType, encoded_len_varint, key_len};
use serde::{Deserializer, Serializer, de::Error as _};

use super::{
    scalar::{ArrayVisitor, BytesVisitor, cast, exactly},
    wrapped,
};
use crate::encoding::{
    DecodeError, FieldType, Input, Output, Schema, ValueType,
    collection::{Map, deserialize_list, deserialize_map, is_own},
    encode::{key, slice},
    field::{Plain, Present, Value},
    outline::Nature,
    via::{ONLY_TAG, Put, Sent, Via},
};

impl<T: Value> Put<[T]> for Plain {
    #[inline]
    fn put(values: &[T], tag: u32, out: &mut Output<'_>) {
        if !T::IS_BYTE {
            put_all(values.iter(), tag, out);
        } else if !values.is_empty() {
            key(tag, WireType::LengthDelimited, out);
            slice(T::bytes_of(values), out);
        }
    }

    #[inline]
    fn write<S: Serializer>(values: &[T], out: S) -> Result<S::Ok, S::Error> {
        if T::IS_BYTE {
            return out.serialize_bytes(T::bytes_of(values));
        }
        out.collect_seq(values.iter().map(Sent::<Present, _>::new))
    }
}

/// Writes a slice as a single value.
#[inline]
pub(super) fn put_slice<T: Value>(values: &[T], out: &mut Output<'_>) {
    if T::IS_BYTE {
        return slice(T::bytes_of(values), out);
    }
    out.nested(|out| put_all(values.iter(), ONLY_TAG, out));
}

/// Implements the functions of [`Value`] that vectors and arrays share.
macro_rules! written_as_slice {
    () => {
        const WIRE: WireType = wrapped::wire([T::WIRE]);

        #[inline]
        fn min_put_bytes(values: &Self) -> usize {
            let len = T::bytes_of(values).len();
            encoded_len_varint(len as u64) + len
        }

        #[inline]
        fn put(&self, out: &mut Output<'_>) {
            put_slice(self, out);
        }

        #[inline]
        fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
            <Plain as Put<[T]>>::write(self, out)
        }
    };
}

impl<T: Value> Value for Vec<T> {
    const IS_LIST: bool = true;
    written_as_slice!();

    #[inline]
    fn is_default(&self) -> bool {
        self.is_empty()
    }

    #[inline]
    fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        if !T::IS_BYTE {
            return wrapped::take(input);
        }
        let bytes = input.slice()?;
        input.budget().charge(bytes.len())?;
        Ok(of_bytes(bytes.to_vec()))
    }

    fn merge(old: &mut Self, input: &mut Input<'_>) -> Result<(), DecodeError> {
        if !T::IS_BYTE {
            return wrapped::merge(old, input);
        }
        *old = <Self as Value>::take(input)?;
        Ok(())
    }

    #[inline]
    fn put_as_field(values: &Self, tag: u32, out: &mut Output<'_>) {
        <Plain as Put<[T]>>::put(values, tag, out);
    }

    #[inline]
    fn take_as_field(wire: WireType, input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let mut values = Self::new();
        Self::merge_as_field(&mut values, wire, input)?;
        Ok(values)
    }

    #[inline]
    fn merge_as_field(
        old: &mut Self,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        if T::IS_BYTE {
            return Present::merge(old, wire, input);
        }
        extend_vec(old, wire, input)
    }

    fn type_as_field(schema: &mut Schema) -> FieldType {
        if T::IS_BYTE {
            return Bytes::type_as_field(schema);
        }
        FieldType::Repeated(T::value_type(schema))
    }

    fn value_type(schema: &mut Schema) -> ValueType {
        let field = Self::type_as_field(schema);
        schema.wrapper(field)
    }

    #[inline]
    fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(Self::new())
    }

    #[inline]
    fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        if T::IS_BYTE {
            return input.deserialize_byte_buf(BytesVisitor).map(of_bytes);
        }
        deserialize_list::<Present, T, _>(input)
    }
}

/// An array is always a single value, because a partly read `repeated` field would be no array. Its length is written although it is
/// fixed, so that other languages see a list or bytes.
impl<T: Value, const N: usize> Value for [T; N] {
    written_as_slice!();

    #[inline]
    fn is_default(&self) -> bool {
        N == 0 || T::IS_BYTE && T::bytes_of(self).iter().all(|byte| *byte == 0)
    }

    #[inline]
    fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        if T::IS_BYTE {
            return exactly::<N>(input.slice()?).map(of_bytes);
        }
        array(Value::take(input)?).map_err(DecodeError::malformed)
    }

    fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        if T::IS_BYTE {
            return Ok(of_bytes([0_u8; N]));
        }
        let values = (0..N).map(|_| T::absent(input)).collect::<Result<_, _>>()?;
        array(values).map_err(DecodeError::malformed)
    }

    fn value_type(schema: &mut Schema) -> ValueType {
        let list = Vec::<T>::value_type(schema);
        if T::IS_BYTE {
            list.with(Nature::Array(N as u32))
        } else {
            list
        }
    }

    #[inline]
    fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        if T::IS_BYTE {
            return input.deserialize_bytes(ArrayVisitor::<N>).map(of_bytes);
        }
        array(Value::deserialize(input)?).map_err(D::Error::custom)
    }
}

/// Sends the collections that are not slices.
struct Elements;

/// `$extend` reads one occurrence of the field in protobuf, and `$read` all values with serde.
macro_rules! list {
    ($list:ty, [$($generics:tt)+], $extend:ident, $read:expr $(, $mark:ident)?) => {
        impl<$($generics)+> Value for $list {
            const IS_LIST: bool = true;
            wrapped::container!(Elements, is_empty, T);
        }

        impl<$($generics)+> Put<$list> for Elements {
            fn put(list: &$list, tag: u32, out: &mut Output<'_>) {
                put_all(list.iter(), tag, out);
            }

            fn write<S: Serializer>(list: &$list, out: S) -> Result<S::Ok, S::Error> {
                out.collect_seq(list.iter().map(Sent::<Present, _>::new))
            }
        }

        impl<$($generics)+> Via<$list> for Elements {
            fn take(wire: WireType, input: &mut Input<'_>) -> Result<$list, DecodeError> {
                let mut list = <$list>::default();
                $extend(&mut list, wire, input)?;
                Ok(list)
            }

            fn merge(list: &mut $list, wire: WireType, input: &mut Input<'_>) -> Result<(), DecodeError> {
                $extend(list, wire, input)
            }

            fn absent(_: &mut Input<'_>) -> Result<$list, DecodeError> {
                Ok(<$list>::default())
            }

            fn field_type(schema: &mut Schema) -> FieldType {
                FieldType::Repeated(T::value_type(schema)$(.$mark())?)
            }

            fn read<'de, D: Deserializer<'de>>(input: D) -> Result<$list, D::Error> {
                $read(input)
            }
        }
    };
}

list!(VecDeque<T>, [T: Value], extend_deque, |it| deserialize_list::<Present, T, _>(it).map(VecDeque::from));
list!(HashSet<T, H>, [T: Value + Eq + Hash, H: BuildHasher + Default + Send + 'static], extend_set, deserialize_set, in_set);
list!(BTreeSet<T>, [T: Value + Ord], extend_set, deserialize_set, in_set);

/// Returns a container of `u8` as the same container of `T`, where `T::IS_BYTE` holds.
#[inline]
fn of_bytes<B: 'static, C: 'static>(bytes: B) -> C {
    cast(bytes).unwrap_or_else(|_| unreachable!("only `u8` is a byte"))
}

fn array<T, const N: usize>(values: Vec<T>) -> Result<[T; N], String> {
    let count = values.len();
    values
        .try_into()
        .map_err(|_| format!("an array has {count} values instead of {N}"))
}

#[inline]
fn put_all<'a, T: Value>(
    values: impl ExactSizeIterator<Item = &'a T> + Clone,
    tag: u32,
    out: &mut Output<'_>,
) {
    let min_bytes: usize = values.clone().map(T::min_put_bytes).sum();
    if T::WIRE == WireType::LengthDelimited {
        out.announce(min_bytes + values.len() * key_len(tag));
        values.for_each(|value| value.put_always(tag, out));
    } else if values.len() > 0 {
        key(tag, WireType::LengthDelimited, out);
        out.nested(|out| {
            out.announce(min_bytes);
            values.for_each(|value| value.put(out));
        });
    }
}

fn extend_vec<T: Value>(
    values: &mut Vec<T>,
    wire: WireType,
    input: &mut Input<'_>,
) -> Result<(), DecodeError> {
    if wire == T::WIRE {
        input.make_room(values)?;
        values.push(T::take(input)?);
        return Ok(());
    }
    // Packed encoding, which is the default for all types that are not length-delimited.
    input.expect(WireType::LengthDelimited, wire)?;
    input.within(|input| {
        let count = match T::WIRE {
            WireType::ThirtyTwoBit => input.rest().len() / 4,
            WireType::SixtyFourBit => input.rest().len() / 8,
            _ => input.rest().iter().filter(|byte| **byte < 0x80).count(),
        };
        input.budget().make_room(values, count)?;
        while !input.is_empty() {
            values.push(T::take(input)?);
        }
        Ok(())
    })
}

fn extend_deque<T: Value>(
    deque: &mut VecDeque<T>,
    wire: WireType,
    input: &mut Input<'_>,
) -> Result<(), DecodeError> {
    // Both conversions keep the buffer, because the values begin at its start.
    let mut values = mem::take(deque).into();
    extend_vec(&mut values, wire, input)?;
    *deque = values.into();
    Ok(())
}

fn extend_set<T: Value>(
    set: &mut impl Map<T, ()>,
    wire: WireType,
    input: &mut Input<'_>,
) -> Result<(), DecodeError> {
    let mut add = |input: &mut Input<'_>| {
        set.make_room(input)?;
        set.put(T::take(input)?, ());
        Ok(())
    };
    if wire == T::WIRE {
        return add(input);
    }
    input.expect(WireType::LengthDelimited, wire)?;
    input.within(|input| {
        while !input.is_empty() {
            add(input)?;
        }
        Ok(())
    })
}

fn deserialize_set<'de, T, S, D>(deserializer: D) -> Result<S, D::Error>
where
    T: Value,
    S: Map<T, ()> + FromIterator<T>,
    D: Deserializer<'de>,
{
    if is_own::<D::Error>() && size_of::<T>() > 0 {
        // In postcard, a list equals a map with empty values, for which the right memory is charged.
        return deserialize_map::<S, T, Present, (), _>(deserializer, || Ok(()));
    }
    deserialize_list::<Present, T, _>(deserializer).map(S::from_iter)
}
