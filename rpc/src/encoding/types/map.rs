//! Maps. On the wire, each entry is a message with a key and a value, also if protobuf's `map` does not allow the type of the keys.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher, Hash},
    marker::PhantomData,
};

use prost::encoding::WireType;
use serde::{Deserializer, Serializer};

use super::wrapped;
use crate::encoding::{
    DecodeError, FieldType, Input, Output, Schema, Value, ValueType,
    collection::{Map, deserialize_map},
    field::{Present, put_nested},
    via::{ONLY_TAG, Put, Sent, Via},
};

/// Sends a map whose values `V` sends.
#[derive(Debug)]
pub struct Entries<V>(PhantomData<V>);

macro_rules! map {
    ($map:ty, $($generics:tt)+) => {
        impl<T: Value, $($generics)+> Value for $map {
            wrapped::container!(Entries<Present>, is_empty, K, T);
        }

        impl<T, V: Via<T>, $($generics)+> Put<$map> for Entries<V> {
            fn put(map: &$map, tag: u32, out: &mut Output<'_>) {
                for (key, value) in map {
                    put_nested(tag, out, |out| put_entry::<K, T, V>(key, value, out));
                }
            }

            fn write<S: Serializer>(map: &$map, out: S) -> Result<S::Ok, S::Error> {
                let sent = |(key, value)| (Sent::<Present, &K>::new(key), Sent::<V, &T>::new(value));
                out.collect_map(map.iter().map(sent))
            }
        }

        impl<T, V: Via<T>, $($generics)+> Via<$map> for Entries<V> {
            fn take(wire: WireType, input: &mut Input<'_>) -> Result<$map, DecodeError> {
                let mut map = <$map>::default();
                Self::merge(&mut map, wire, input)?;
                Ok(map)
            }

            fn merge(map: &mut $map, wire: WireType, input: &mut Input<'_>) -> Result<(), DecodeError> {
                input.expect(WireType::LengthDelimited, wire)?;
                Map::make_room(map, input)?;
                // An entry does not count as a level of nesting, but a message in it does.
                let (key, value) = input.within(take_entry::<K, T, V>)?;
                match map.insert(key, value) {
                    Some(_) => check_repeated_key(K::WIRE, K::value_type),
                    None => Ok(()),
                }
            }

            fn absent(_: &mut Input<'_>) -> Result<$map, DecodeError> {
                Ok(<$map>::default())
            }

            fn field_type(schema: &mut Schema) -> FieldType {
                FieldType::Map(K::value_type(schema), V::field_type(schema).value())
            }

            fn read<'de, D: Deserializer<'de>>(input: D) -> Result<$map, D::Error> {
                deserialize_map::<$map, K, V, T, _>(input, || check_repeated_key(K::WIRE, K::value_type))
            }
        }
    };
}

map!(HashMap<K, T, H>, K: Value + Eq + Hash, H: BuildHasher + Default + Send + 'static);
map!(BTreeMap<K, T>, K: Value + Ord);

/// Writes an entry like prost. Default values and empty messages are omitted.
fn put_entry<K: Value, T, V: Via<T>>(key: &K, value: &T, out: &mut Output<'_>) {
    if !key.is_default() {
        key.put_always(1, out);
    }
    if !V::is_default(value) {
        let at = out.len();
        V::put(value, 2, out);
        if out[at..] == EMPTY_VALUE {
            out.truncate(at);
        }
    }
}

fn take_entry<K: Value, T, V: Via<T>>(input: &mut Input<'_>) -> Result<(K, T), DecodeError> {
    let (mut key, mut value) = (None, None);
    while let Some((tag, wire)) = input.key()? {
        match tag {
            1 => Present::fill(&mut key, wire, input)?,
            2 => V::fill(&mut value, wire, input)?,
            _ => input.skip(tag, wire)?,
        }
    }
    Ok((Present::finish(key, input)?, V::finish(value, input)?))
}

/// In protobuf, the last entry with a key counts. Keys that are messages may differ in parts that only the sender knows, and would lose entries.
#[cold]
fn check_repeated_key(
    wire: WireType,
    key: fn(&mut Schema) -> ValueType,
) -> Result<(), DecodeError> {
    if wire == WireType::LengthDelimited && key(&mut Schema::default()).is_message() {
        return Err(DecodeError::malformed(
            "two entries of a map have the same key: the keys may differ in a part that is not sent, or that only a newer peer knows",
        ));
    }
    Ok(())
}

/// Field 2 with the length 0.
const EMPTY_VALUE: [u8; 2] = [2 << 3 | WireType::LengthDelimited as u8, 0];
