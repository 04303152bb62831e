//! `Option`, which is an `optional` field.

use std::marker::PhantomData;

use prost::encoding::WireType;
use serde::{Deserialize, Deserializer, Serializer};

use super::wrapped;
use crate::encoding::{
    DecodeError, FieldType, Input, Output, Schema, Value, ValueType,
    field::Present,
    via::{ONLY_TAG, Put, Sent, Via},
};

impl<T: Value> Value for Option<T> {
    wrapped::container!(Optional<Present>, is_none, T);
}

/// Sends an `Option` whose content `V` sends.
#[derive(Debug)]
pub struct Optional<V>(PhantomData<V>);

impl<T, V: Put<T>> Put<Option<T>> for Optional<V> {
    #[inline]
    fn put(value: &Option<T>, tag: u32, out: &mut Output<'_>) {
        if let Some(value) = value {
            V::put(value, tag, out);
        }
    }

    #[inline]
    fn write<S: Serializer>(value: &Option<T>, out: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => out.serialize_some(&Sent::<V, _>::new(value)),
            None => out.serialize_none(),
        }
    }
}

impl<T, V: Via<T>> Via<Option<T>> for Optional<V> {
    #[inline]
    fn take(wire: WireType, input: &mut Input<'_>) -> Result<Option<T>, DecodeError> {
        Ok(Some(V::take(wire, input)?))
    }

    fn merge(
        old: &mut Option<T>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        V::fill(old, wire, input)
    }

    #[inline]
    fn absent(_: &mut Input<'_>) -> Result<Option<T>, DecodeError> {
        Ok(None)
    }

    fn field_type(schema: &mut Schema) -> FieldType {
        match V::field_type(schema) {
            FieldType::Singular(value) => FieldType::Optional(value),
            // A list of prost's messages.
            other => other,
        }
    }

    #[inline]
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Option<T>, D::Error> {
        Ok(Option::<Sent<V, T>>::deserialize(input)?.map(|value| value.0))
    }
}
