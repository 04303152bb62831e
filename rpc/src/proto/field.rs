//! [`Value`] and [`Field`]: the representation of Rust types in protobuf, in serde and in schemas. The implementations for scalar types of
//! Rust and of the standard library are in `scalar` and `time`. `#[message]` generates the implementations for the types of users.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
    sync::Arc,
};

use bytes::BytesMut;
use prost::encoding::WireType;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    DecodeError, FieldType, Input, Schema, ValueType,
    collection::{Map, Part, deserialize_map},
    encode::{key, nested},
    record::{record_functions, via},
};

/// A type that can be a single value in a field: a number, a string, a message or an enum.
///
/// `#[message]` implements this trait for the types of users. It cannot be implemented by hand.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a single value in a message",
    label = "not a type that a message can hold here",
    note = "values are bool, numbers, String, Vec<u8>, [u8; N], Bytes, Duration, SystemTime, Uuid, IP addresses, PathBuf, (), and Box, Arc, arrays, lists and sets of values",
    note = "a struct or enum of your own needs `#[message]`; a field of a type that prost 0.14 generated needs `#[prost]`, and one of any other type `#[convert(..)]`, `Json<T>` or `Postcard<T>`",
    note = "an Option or a map cannot be inside of another container: put it into a message; instead of `dyn Trait`, send an enum with `#[message]`"
)]
pub trait Value: Sized + Send + 'static {
    /// Wire type of the value.
    #[doc(hidden)]
    const WIRE: WireType;

    /// Returns whether a field without `Option` omits this value.
    #[doc(hidden)]
    fn is_default(&self) -> bool;

    /// Returns a lower bound of the bytes that [`put`](Self::put) writes, if that is cheap.
    #[doc(hidden)]
    #[inline]
    fn min_put_bytes(_value: &Self) -> usize {
        match Self::WIRE {
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            _ => 1,
        }
    }

    /// Writes the value without a key.
    #[doc(hidden)]
    fn put(&self, out: &mut BytesMut);

    /// Reads a value with the wire type [`WIRE`](Self::WIRE), and merges it into `old`.
    #[doc(hidden)]
    fn take(old: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError>;

    /// Writes the value with its key, even if it is the default.
    #[doc(hidden)]
    #[inline]
    fn put_always(&self, tag: u32, out: &mut BytesMut) {
        key(tag, Self::WIRE, out);
        self.put(out);
    }

    /// Reads one occurrence of the field, after checking its wire type, and merges it into the previous ones.
    #[doc(hidden)]
    #[inline]
    fn take_checked(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        input.expect(Self::WIRE, wire)?;
        *slot = Some(Self::take(slot.take(), input)?);
        Ok(())
    }

    /// Writes the value as a whole field. Lists override this function and the next two.
    #[doc(hidden)]
    #[inline]
    fn put_as_field(value: &Self, tag: u32, out: &mut BytesMut) {
        if !value.is_default() {
            value.put_always(tag, out);
        }
    }

    #[doc(hidden)]
    #[inline]
    fn take_as_field(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        Self::take_checked(slot, wire, input)
    }

    #[doc(hidden)]
    fn type_as_field(schema: &mut Schema) -> FieldType {
        FieldType::Singular(Self::value_type(schema))
    }

    /// Returns the value of a field that was not sent.
    #[doc(hidden)]
    fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError>;

    /// Returns the type for schemas.
    #[doc(hidden)]
    fn value_type(schema: &mut Schema) -> ValueType;

    #[doc(hidden)]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;

    #[doc(hidden)]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

/// A type that a field of a `#[message]` can have: a [`Value`], or an `Option`, a `Vec` or a map of values.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a field of a message",
    label = "not a type that a field can have",
    note = "fields are bool, numbers, String, Vec<u8>, [u8; N], Bytes, Duration, SystemTime, Uuid, IP addresses, PathBuf, types with `#[message]`, and Box, Arc, Option, arrays, lists, sets and maps of all of these",
    note = "a struct or enum of your own needs `#[message]`; a field of a type that prost 0.14 generated needs `#[prost]`, and one of any other type `#[convert(..)]`, `Json<T>` or `Postcard<T>`",
    note = "an Option or a map cannot be inside of another container: put it into a message; instead of `dyn Trait`, send an enum with `#[message]`"
)]
pub trait Field: Sized {
    record_functions!(ViaField);

    /// Writes the field with its key, once or several times.
    #[doc(hidden)]
    fn put(&self, tag: u32, out: &mut BytesMut);

    /// Reads one occurrence of the field, and merges it into the previous ones.
    #[doc(hidden)]
    fn take(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError>;

    /// Returns the field after the complete message was read.
    #[doc(hidden)]
    fn finish(slot: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError>;

    /// Returns the type for schemas.
    #[doc(hidden)]
    fn field_type(schema: &mut Schema) -> FieldType;

    #[doc(hidden)]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;

    #[doc(hidden)]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

via!(ViaField<>: Field);

/// A type that can be the key of a map.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key of a map in a message",
    label = "not a type that a key can have",
    note = "keys are bool, integers except u8, String, Uuid, IP addresses, and structs with `#[message]` around one of these"
)]
pub trait Key: Value {}

impl<T: Value> Field for T {
    #[inline]
    fn put(&self, tag: u32, out: &mut BytesMut) {
        T::put_as_field(self, tag, out);
    }

    #[inline]
    fn take(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        T::take_as_field(slot, wire, input)
    }

    #[inline]
    fn finish(slot: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError> {
        match slot {
            Some(value) => Ok(value),
            None => T::absent(input),
        }
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        T::type_as_field(schema)
    }

    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Value::serialize(self, serializer)
    }

    #[inline]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer)
    }
}

impl<T: Value> Field for Option<T> {
    #[inline]
    fn put(&self, tag: u32, out: &mut BytesMut) {
        if let Some(value) = self {
            value.put_always(tag, out);
        }
    }

    #[inline]
    fn take(
        slot: &mut Option<Self>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        input.expect(T::WIRE, wire)?;
        *slot = Some(Some(T::take(slot.take().flatten(), input)?));
        Ok(())
    }

    #[inline]
    fn finish(slot: Option<Self>, _: &mut Input<'_>) -> Result<Self, DecodeError> {
        Ok(slot.flatten())
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        FieldType::Optional(T::value_type(schema))
    }

    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Some(value) => serializer.serialize_some(&WireRef(value)),
            None => serializer.serialize_none(),
        }
    }

    #[inline]
    fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::<Wire<T>>::deserialize(deserializer)?.map(|value| value.0))
    }
}

macro_rules! map {
    ($map:ident, $($bound:ident)+) => {
        impl<K: Key $(+ $bound)+, V: Value> Field for $map<K, V> {
            fn put(&self, tag: u32, out: &mut BytesMut) {
                for (entry_key, value) in self {
                    key(tag, WireType::LengthDelimited, out);
                    nested(out, |out| put_entry(entry_key, value, out));
                }
            }

            fn take(
                slot: &mut Option<Self>,
                wire: WireType,
                input: &mut Input<'_>,
            ) -> Result<(), DecodeError> {
                input.expect(WireType::LengthDelimited, wire)?;
                let map = slot.get_or_insert_default();
                Map::make_room(map, input)?;
                // An entry does not count as a level of nesting, but a message in its value does.
                let (key, value) = input.within(take_entry)?;
                map.insert(key, value);
                Ok(())
            }

            #[inline]
            fn finish(slot: Option<Self>, _: &mut Input<'_>) -> Result<Self, DecodeError> {
                Ok(slot.unwrap_or_default())
            }

            fn field_type(schema: &mut Schema) -> FieldType {
                FieldType::Map(K::value_type(schema), V::value_type(schema))
            }

            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_map(
                    self.iter()
                        .map(|(key, value)| (WireRef(key), WireRef(value))),
                )
            }

            fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserialize_map::<Self, Wire<K>, Wire<V>, _>(deserializer)
            }
        }
    };
}

map!(HashMap, Eq Hash);
map!(BTreeMap, Ord);

/// Writes an entry of a map like prost. Default values and empty messages are omitted.
fn put_entry<K: Key, V: Value>(entry_key: &K, value: &V, out: &mut BytesMut) {
    if !entry_key.is_default() {
        key(1, K::WIRE, out);
        entry_key.put(out);
    }
    if !value.is_default() {
        let at = out.len();
        key(2, V::WIRE, out);
        value.put(out);
        if V::WIRE == WireType::LengthDelimited && out.len() == at + 2 {
            out.truncate(at);
        }
    }
}

fn take_entry<K: Key, V: Value>(input: &mut Input<'_>) -> Result<(K, V), DecodeError> {
    let mut key = None;
    let mut value = None;
    while let Some((tag, wire)) = input.key()? {
        match tag {
            1 => <K as Field>::take(&mut key, wire, input)?,
            2 => V::take_checked(&mut value, wire, input)?,
            _ => input.skip(tag, wire)?,
        }
    }
    Ok((
        <K as Field>::finish(key, input)?,
        <V as Field>::finish(value, input)?,
    ))
}

/// Writes the output of `body` as a nested message.
#[inline]
pub fn put_nested(tag: u32, out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
    key(tag, WireType::LengthDelimited, out);
    nested(out, body);
}

/// Declares a value in a schema, and returns its full name.
pub fn describe<T: Value>(schema: &mut Schema) -> String {
    let described = T::value_type(schema);
    schema.name_of(described).to_owned()
}

/// A value inside of a message in serde. It is serialized with [`Value`], independently of the type's own implementations of serde's
/// traits.
#[derive(Debug)]
#[repr(transparent)]
pub struct Wire<T>(pub T);

impl<'de, T: Value> Deserialize<'de> for Wire<T> {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Self)
    }
}

impl<'de, T: Value> Part<'de> for Wire<T> {
    type Value = T;

    #[inline]
    fn into_value(self) -> T {
        self.0
    }
}

/// Reference to a value inside of a message, for serialization.
pub(crate) struct WireRef<'a, T>(pub(crate) &'a T);

impl<T: Value> Serialize for WireRef<'_, T> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Value::serialize(self.0, serializer)
    }
}

/// A pointer is encoded like its content. Pointers make recursive messages possible.
macro_rules! pointer {
    ($pointer:ident, $bound:ident, $unwrap:expr) => {
        impl<T: Value + $bound> Value for $pointer<T> {
            const WIRE: WireType = T::WIRE;

            #[inline]
            fn is_default(&self) -> bool {
                (**self).is_default()
            }

            #[inline]
            fn put(&self, out: &mut BytesMut) {
                Value::put(&**self, out);
            }

            #[inline]
            fn take(old: Option<Self>, input: &mut Input<'_>) -> Result<Self, DecodeError> {
                input.budget().charge_many::<T>(1)?;
                <T as Value>::take(old.and_then($unwrap), input).map(Self::new)
            }

            fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                input.budget().charge_many::<T>(1)?;
                T::absent(input).map(Self::new)
            }

            fn value_type(schema: &mut Schema) -> ValueType {
                T::value_type(schema)
            }

            #[inline]
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    Value::serialize(&**self, serializer)
                } else {
                    (WireRef(&**self),).serialize(serializer)
                }
            }

            #[inline]
            fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    <T as Value>::deserialize(deserializer).map(Self::new)
                } else {
                    // A tuple with one element adds no bytes on the wire, and the deserializer of this crate charges for its elements.
                    let (Wire(value),) = Deserialize::deserialize(deserializer)?;
                    Ok(Self::new(value))
                }
            }
        }
    };
}

pointer!(Box, Send, |old| Some(*old));
// A value that is being decoded is not shared yet.
pointer!(Arc, Sync, Arc::into_inner);
