//! `Box`, `Arc` and `Cow`, which are sent like their content. Pointers make recursive messages possible.

use std::{
    borrow::Cow,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::BytesMut;
use prost::encoding::WireType;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{foreign::NOT_UTF8, list::put_slice};
use crate::encoding::{
    DecodeError, FieldType, Input, Output, Schema, Value, ValueType,
    encode::{key, refuse, slice},
    field::{Plain, Present},
    via::{Put, Sent},
};

macro_rules! pointer {
    ($pointer:ty, [$($bounds:tt)+], $new:expr, |$old:ident| $content:expr) => {
        impl<T: Value + $($bounds)+> Value for $pointer {
            const WIRE: WireType = T::WIRE;

            #[inline]
            fn is_default(&self) -> bool {
                T::is_default(self)
            }

            #[inline]
            fn put(&self, out: &mut Output<'_>) {
                T::put(self, out);
            }

            #[inline]
            fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                input.budget().charge_many::<T>(1)?;
                T::take(input).map($new)
            }

            fn merge($old: &mut Self, input: &mut Input<'_>) -> Result<(), DecodeError> {
                T::merge($content, input)
            }

            fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                input.budget().charge_many::<T>(1)?;
                T::absent(input).map($new)
            }

            fn value_type(schema: &mut Schema) -> ValueType {
                T::value_type(schema)
            }

            #[inline]
            fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                if out.is_human_readable() {
                    return T::serialize(self, out);
                }
                Serialize::serialize(&(Sent::<Present, &T>::new(self),), out)
            }

            #[inline]
            fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                if input.is_human_readable() {
                    return T::deserialize(input).map($new);
                }
                // A tuple with one element adds no bytes on the wire, and the deserializer of this crate charges for its elements.
                let (value,): (Sent<Present, T>,) = Deserialize::deserialize(input)?;
                Ok($new(value.0))
            }
        }
    };
}

pointer!(Box<T>, [Send], Box::new, |old| old);
pointer!(Arc<T>, [Sync], Arc::new, |old| Arc::get_mut(old)
    .expect("a value is not shared while it is decoded"));
pointer!(Cow<'static, T>, [Clone + Sync], Cow::Owned, |old| old
    .to_mut());

/// Implements [`Value`] for pointers to a type without a size. They are written like a reference, and read like the type `$owned`.
macro_rules! unsized_pointers {
    ($target:ty, $owned:ty, $put:expr, $is_default:expr; $([$($generics:tt)*] $pointer:ty),+) => {$(
        impl<$($generics)*> Value for $pointer {
            const WIRE: WireType = <$owned>::WIRE;

            fn is_default(&self) -> bool {
                $is_default(&**self)
            }

            fn put(&self, out: &mut Output<'_>) {
                $put(self, out);
            }

            fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                <$owned as Value>::take(input).map(Self::from)
            }

            fn merge(old: &mut Self, input: &mut Input<'_>) -> Result<(), DecodeError> {
                let mut owned: $owned = copy(old, input)?;
                Value::merge(&mut owned, input)?;
                *old = owned.into();
                Ok(())
            }

            fn put_as_field(value: &Self, tag: u32, out: &mut Output<'_>) {
                <Plain as Put<$target>>::put(value, tag, out);
            }

            fn take_as_field(wire: WireType, input: &mut Input<'_>) -> Result<Self, DecodeError> {
                extended(<$owned>::new(), wire, input).map(Self::from)
            }

            fn merge_as_field(old: &mut Self, wire: WireType, input: &mut Input<'_>) -> Result<(), DecodeError> {
                *old = extended::<$owned>(copy(old, input)?, wire, input)?.into();
                Ok(())
            }

            fn type_as_field(schema: &mut Schema) -> FieldType {
                <$owned>::type_as_field(schema)
            }

            fn absent(_: &mut Input<'_>) -> Result<Self, DecodeError> {
                Ok(<$owned>::new().into())
            }

            fn value_type(schema: &mut Schema) -> ValueType {
                <$owned>::value_type(schema)
            }

            fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                <Plain as Put<$target>>::write(self, out)
            }

            fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                <$owned as Value>::deserialize(input).map(Self::from)
            }
        }
    )+};
}

unsized_pointers!(str, String, put_str, str::is_empty; [] Box<str>, [] Arc<str>, [] Cow<'static, str>);
unsized_pointers!(Path, PathBuf, put_path, |_| false; [] Box<Path>, [] Arc<Path>, [] Cow<'static, Path>);
unsized_pointers!([T], Vec<T>, put_slice, <[T]>::is_empty;
    [T: Value] Box<[T]>, [T: Value + Sync] Arc<[T]>, [T: Value + Clone + Sync] Cow<'static, [T]>);

impl Put<str> for Plain {
    fn put(text: &str, tag: u32, out: &mut Output<'_>) {
        <Self as Put<[u8]>>::put(text.as_bytes(), tag, out);
    }

    fn write<S: Serializer>(text: &str, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(text)
    }
}

impl Put<Path> for Plain {
    fn put(path: &Path, tag: u32, out: &mut Output<'_>) {
        key(tag, WireType::LengthDelimited, out);
        put_path(path, out);
    }

    fn write<S: Serializer>(path: &Path, out: S) -> Result<S::Ok, S::Error> {
        path.serialize(out).inspect_err(|_| refuse(NOT_UTF8))
    }
}

fn put_str(text: &str, out: &mut Output<'_>) {
    slice(text.as_bytes(), out);
}

fn put_path(path: &Path, out: &mut Output<'_>) {
    match path.to_str() {
        Some(text) => put_str(text, out),
        None => refuse(NOT_UTF8),
    }
}

/// Reads all consecutive occurrences of a field, so that its pointer is created once.
fn extended<O: Value>(
    mut owned: O,
    wire: WireType,
    input: &mut Input<'_>,
) -> Result<O, DecodeError> {
    input.each_of_run(|input| O::merge_as_field(&mut owned, wire, input))?;
    Ok(owned)
}

/// Copies a list that continues after other fields. Values cannot be moved out of an `Arc<[T]>`, so they are encoded and decoded.
///
/// Protobuf allows such lists, but encoders do not write them. The charge limits the time for which a peer can repeat this.
#[cold]
fn copy<O: Value>(old: &impl Value, input: &mut Input<'_>) -> Result<O, DecodeError> {
    let mut encoded = BytesMut::new();
    old.put(&mut Output::new(&mut encoded));
    input
        .budget()
        .charge(encoded.len().saturating_mul(COPY_FACTOR))?;
    input.beside(&encoded.freeze(), O::take)
}

/// Charge for each encoded byte of a list that is copied.
const COPY_FACTOR: usize = 32;
