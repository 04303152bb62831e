//! [`Via`]: one way to send a field. Records, options and maps are written once, for all ways.
//!
//! [`Sendable`](super::sendable::Sendable) names the way for the type and the attribute of a field.

#![allow(missing_docs, reason = "only generated code uses these items")]

use std::marker::PhantomData;

use prost::encoding::WireType;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{DecodeError, FieldType, Input, Output, Schema};

/// Writes a field of the type `T`, which may be the borrowed form of an argument.
pub trait Put<T: ?Sized> {
    /// Writes the field in protobuf, with its keys.
    fn put(value: &T, tag: u32, out: &mut Output<'_>);

    fn write<S: Serializer>(value: &T, out: S) -> Result<S::Ok, S::Error>;
}

/// Writes, reads and describes a field of the type `T`.
pub trait Via<T>: Put<T> {
    /// Returns whether the entry of a map omits this value.
    #[inline]
    fn is_default(_value: &T) -> bool {
        false
    }

    /// Reads the first occurrence of the field.
    fn take(wire: WireType, input: &mut Input<'_>) -> Result<T, DecodeError>;

    /// Reads a further occurrence of the field.
    fn merge(old: &mut T, wire: WireType, input: &mut Input<'_>) -> Result<(), DecodeError> {
        *old = Self::take(wire, input)?;
        Ok(())
    }

    /// Returns the field if it was not sent.
    fn absent(input: &mut Input<'_>) -> Result<T, DecodeError>;

    fn field_type(schema: &mut Schema) -> FieldType;

    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error>;

    /// Reads any occurrence of the field.
    #[inline]
    fn fill(
        slot: &mut Option<T>,
        wire: WireType,
        input: &mut Input<'_>,
    ) -> Result<(), DecodeError> {
        match slot {
            Some(old) => return Self::merge(old, wire, input),
            None => *slot = Some(Self::take(wire, input)?),
        }
        Ok(())
    }

    /// Returns the field after its message was read.
    #[inline]
    fn finish(slot: Option<T>, input: &mut Input<'_>) -> Result<T, DecodeError> {
        match slot {
            Some(value) => Ok(value),
            None => Self::absent(input),
        }
    }

    /// Reads the rest of a message that has only this field.
    #[inline]
    fn take_only(input: &mut Input<'_>) -> Result<T, DecodeError> {
        let mut slot = None;
        while let Some(wire) = only_key(input)? {
            Self::fill(&mut slot, wire, input)?;
        }
        Self::finish(slot, input)
    }
}

/// A value, or a reference to it, that serde sends in the way `V`. The type's own traits of serde do not matter.
#[derive(Debug)]
pub(crate) struct Sent<V, T>(pub(crate) T, PhantomData<V>);

impl<V, T> Sent<V, T> {
    #[inline]
    pub(crate) const fn new(value: T) -> Self {
        Self(value, PhantomData)
    }
}

impl<V: Put<T>, T: ?Sized> Serialize for Sent<V, &T> {
    #[inline]
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        V::write(self.0, out)
    }
}

impl<'de, V: Via<T>, T> Deserialize<'de> for Sent<V, T> {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        V::read(input).map(Self::new)
    }
}

/// Skips to the next occurrence of the field [`ONLY_TAG`], and returns its wire type.
#[inline]
pub(super) fn only_key(input: &mut Input<'_>) -> Result<Option<WireType>, DecodeError> {
    while let Some((tag, wire)) = input.key()? {
        if tag == ONLY_TAG {
            return Ok(Some(wire));
        }
        input.skip(tag, wire)?;
    }
    Ok(None)
}

/// Tag of the field in a message that the framework puts around a value.
pub(crate) const ONLY_TAG: u32 = 1;
