//! [`Serial`]: structs and enums in the data model of serde. `#[message]` implements the traits of this module.
//!
//! The result in every format equals that of serde's derives.

#![allow(missing_docs, reason = "only generated code uses these items")]

use std::{fmt, marker::PhantomData};

use serde::{
    Deserializer, Serializer,
    de::{DeserializeSeed, EnumAccess, Error, VariantAccess, Visitor},
};

/// Reads and writes a message, independently of its own implementations of serde's traits.
pub trait Serial: Sized {
    fn write<S: Serializer>(&self, out: S) -> Written<S>;
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error>;
}

/// Result of a serializer.
pub type Written<S> = Result<<S as Serializer>::Ok, <S as Serializer>::Error>;

/// Reads an enum.
pub trait Variants: Sized {
    const VARIANTS: &'static [&'static str];
    fn variant<'de, A: VariantAccess<'de>>(position: usize, input: A) -> Result<Self, A::Error>;
}

/// Reads an enum.
#[inline]
pub fn variants<'de, M: Variants, D: Deserializer<'de>>(
    input: D,
    name: &'static str,
) -> Result<M, D::Error> {
    input.deserialize_enum(name, M::VARIANTS, EnumVisitor(PhantomData))
}

#[cold]
pub fn unknown_variant<T, E: Error>(name: &str) -> Result<T, E> {
    Err(E::custom(format_args!("unknown variant of {name}")))
}

struct EnumVisitor<M>(PhantomData<M>);

impl<'de, M: Variants> Visitor<'de> for EnumVisitor<M> {
    type Value = M;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Position(M::VARIANTS).expecting(f)
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, input: A) -> Result<M, A::Error> {
        let (position, input) = input.variant_seed(Position(M::VARIANTS))?;
        M::variant(position, input)
    }
}

/// Reads one of these names, or its position. An unknown name has a position after all others.
pub(super) struct Position(pub(super) &'static [&'static str]);

impl<'de> DeserializeSeed<'de> for Position {
    type Value = usize;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<usize, D::Error> {
        input.deserialize_identifier(self)
    }
}

impl Visitor<'_> for Position {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "one of {:?}", self.0)
    }

    #[inline]
    fn visit_u64<E: Error>(self, position: u64) -> Result<usize, E> {
        Ok(usize::try_from(position).unwrap_or(usize::MAX))
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<usize, E> {
        self.visit_bytes(name.as_bytes())
    }

    fn visit_bytes<E: Error>(self, name: &[u8]) -> Result<usize, E> {
        let position = self.0.iter().position(|known| known.as_bytes() == name);
        Ok(position.unwrap_or(usize::MAX))
    }
}
