//! Lists, sets and arrays. As a whole field, a list is `repeated`. As a single value, such as in an
//! `Option`, it is a message with this field, because protobuf cannot nest repeated fields.

use std::{
    collections::{BTreeSet, HashSet, VecDeque},
    hash::Hash,
    mem,
};

use bytes::BytesMut;
use prost::encoding::{WireType, key_len};
use serde::{Deserializer, Serializer, de::Error as _};

use super::{
    DecodeError, FieldType, Input, Schema, ValueType,
    collection::{Map, deserialize_list, deserialize_map, is_own},
    encode::{key, nested},
    field::{Value, Wire, WireRef},
    length::announce,
};

/// Implements the functions of [`Value`] that read nothing.
macro_rules! written {
    ($($mark:ident)?) => {
        const WIRE: WireType = WireType::LengthDelimited;

        fn is_default(&self) -> bool {
            self.is_empty()
        }

        fn put(&self, out: &mut BytesMut) {
            nested(out, |out| put_all(self.iter(), VALUES, out));
        }

        fn value_type(schema: &mut Schema) -> ValueType {
            let element = T::value_type(schema)$(.$mark())?;
            schema.list_of(element, Vec::<T>::type_as_field)
        }

        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_seq(self.iter().map(WireRef))
        }
    };
}

/// `$extend` reads one occurrence of the field in protobuf, and `$read` all values with serde.
macro_rules! list {
    ($list:ident<T $(+ $bound:ident)*>, $extend:ident, $read:expr $(, $mark:ident)?) => {
        impl<T: Value $(+ $bound)*> Value for $list<T> {
            written!($($mark)?);

            fn take(mut old: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError> {
                // The message counts as no level of nesting, because postcard has none.
                input.within(|input| {
                    while let Some((tag, wire)) = input.key()? {
                        match tag {
                            VALUES => Self::take_as_field(&mut old, wire, input)?,
                            _ => input.skip(tag, wire)?,
                        }
                    }
                    Ok(old.unwrap_or_default())
                })
            }

            #[inline]
            fn put_as_field(list: &Self, tag: u32, out: &mut BytesMut) {
                put_all(list.iter(), tag, out);
            }

            #[inline]
            fn take_as_field(
                slot: &mut Option<Self>,
                wire: WireType,
                input: &mut Input<'_>,
            ) -> Result<(), DecodeError> {
                $extend(slot.get_or_insert_default(), wire, input)
            }

            fn type_as_field(schema: &mut Schema) -> FieldType {
                FieldType::Repeated(T::value_type(schema)$(.$mark())?)
            }

            #[inline]
            fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
                Ok(Self::new())
            }

            fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                $read(deserializer)
            }
        }
    };
}

list!(Vec<T>, extend_vec, deserialize_list::<Wire<T>, _>);
list!(VecDeque<T>, extend_deque, |it| {
    deserialize_list::<Wire<T>, _>(it).map(Self::from)
});
list!(HashSet<T + Eq + Hash>, extend_set, deserialize_set, in_set);
list!(BTreeSet<T + Ord>, extend_set, deserialize_set, in_set);

/// An array is always a message, because a partly read `repeated` field would be no array.
impl<T: Value, const N: usize> Value for [T; N] {
    written!();

    fn take(_: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError> {
        array(Value::take(None, input)?).map_err(DecodeError::malformed)
    }

    fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let values = (0..N).map(|_| T::absent(input)).collect::<Result<_, _>>()?;
        array(values).map_err(DecodeError::malformed)
    }

    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        array(Value::deserialize(deserializer)?).map_err(D::Error::custom)
    }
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
    out: &mut BytesMut,
) {
    let min_bytes: usize = values.clone().map(T::min_put_bytes).sum();
    if T::WIRE == WireType::LengthDelimited {
        announce(min_bytes + values.len() * key_len(tag), out);
        values.for_each(|value| value.put_always(tag, out));
    } else if values.len() > 0 {
        key(tag, WireType::LengthDelimited, out);
        nested(out, |out| {
            announce(min_bytes, out);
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
        values.push(T::take(None, input)?);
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
            values.push(T::take(None, input)?);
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
        set.put(T::take(None, input)?, ());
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
        return deserialize_map::<S, Wire<T>, Wire<()>, _>(deserializer);
    }
    deserialize_list::<Wire<T>, _>(deserializer).map(S::from_iter)
}

/// Tag of the list in its message.
const VALUES: u32 = 1;
