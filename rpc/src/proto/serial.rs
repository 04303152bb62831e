//! [`Serial`]: structs and enums in the data model of serde. `#[message]` implements the traits of this module.
//!
//! The result in every format equals that of serde's derives. A message has several fields and records, which the constant `N` distinguishes.

#![allow(missing_docs, reason = "only generated code uses these items")]

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{
        DeserializeSeed, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess,
        Visitor,
    },
};

/// Reads and writes a message, independently of its own implementations of serde's traits.
pub trait Serial: Sized {
    fn write<S: Serializer>(&self, out: S) -> Written<S>;
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error>;
}

/// Result of a serializer.
pub type Written<S> = Result<<S as Serializer>::Ok, <S as Serializer>::Error>;

/// Reads and writes a field of the type `T`.
pub trait HasField<const N: usize, T> {
    fn write<S: Serializer>(value: &T, out: S) -> Written<S>;
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<T, D::Error>;
}

/// Reads a struct, or a variant with fields.
pub trait Record<const N: usize>: Sized {
    const FIELDS: &'static [&'static str];
    fn from_list<'de, A: SeqAccess<'de>>(input: A) -> Result<Self, A::Error>;
    fn from_map<'de, A: MapAccess<'de>>(input: A) -> Result<Self, A::Error>;
}

/// Reads an enum.
pub trait Variants: Sized {
    const VARIANTS: &'static [&'static str];
    fn variant<'de, A: VariantAccess<'de>>(position: usize, input: A) -> Result<Self, A::Error>;
}

/// Value of a field of the message `M`, or a reference to the value.
#[derive(Debug)]
pub struct FieldOf<const N: usize, M, T>(T, PhantomData<M>);

impl<const N: usize, M, T> FieldOf<N, M, T> {
    #[inline]
    pub const fn new(value: T) -> Self {
        Self(value, PhantomData)
    }
}

impl<const N: usize, M: HasField<N, T>, T> FieldOf<N, M, T> {
    /// Reads the field from a format without names.
    #[inline]
    pub fn element<'de, A: SeqAccess<'de>>(
        input: &mut A,
        name: &'static str,
    ) -> Result<T, A::Error> {
        match input.next_element::<Self>() {
            Ok(Some(field)) => Ok(field.0),
            Ok(None) => Err(Error::missing_field(name)),
            Err(error) => Err(error),
        }
    }

    /// Reads the field after its name.
    pub fn entry<'de, A: MapAccess<'de>>(
        input: &mut A,
        name: &'static str,
        slot: &mut Option<T>,
    ) -> Result<(), A::Error> {
        match slot.replace(input.next_value::<Self>()?.0) {
            Some(_) => Err(Error::duplicate_field(name)),
            None => Ok(()),
        }
    }

    /// Reads the only value of a variant.
    #[inline]
    pub fn variant<'de, A: VariantAccess<'de>>(input: A) -> Result<T, A::Error> {
        input.newtype_variant::<Self>().map(|field| field.0)
    }
}

impl<const N: usize, M: HasField<N, T>, T> Serialize for FieldOf<N, M, &T> {
    #[inline]
    fn serialize<S: Serializer>(&self, out: S) -> Written<S> {
        M::write(self.0, out)
    }
}

impl<'de, const N: usize, M: HasField<N, T>, T> Deserialize<'de> for FieldOf<N, M, T> {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        M::read(input).map(Self::new)
    }
}

/// Reads a struct without braces.
pub fn unit<'de, D: Deserializer<'de>>(input: D, name: &'static str) -> Result<(), D::Error> {
    input.deserialize_unit_struct(name, IgnoredAny).map(drop)
}

/// Reads a struct.
#[inline]
pub fn record<'de, const N: usize, M: Record<N>, D: Deserializer<'de>>(
    input: D,
    name: &'static str,
) -> Result<M, D::Error> {
    input.deserialize_struct(name, M::FIELDS, RecordVisitor(PhantomData))
}

/// Reads the fields of a variant.
#[inline]
pub fn record_variant<'de, const N: usize, M: Record<N>, A: VariantAccess<'de>>(
    input: A,
) -> Result<M, A::Error> {
    input.struct_variant(M::FIELDS, RecordVisitor(PhantomData))
}

/// Reads an enum.
#[inline]
pub fn variants<'de, M: Variants, D: Deserializer<'de>>(
    input: D,
    name: &'static str,
) -> Result<M, D::Error> {
    input.deserialize_enum(name, M::VARIANTS, EnumVisitor(PhantomData))
}

/// Reads the name of the next field, and returns its position.
pub fn key<'de, const N: usize, M: Record<N>, A: MapAccess<'de>>(
    input: &mut A,
) -> Result<Option<usize>, A::Error> {
    input.next_key_seed(Position(M::FIELDS))
}

/// Skips the value of an unknown field.
pub fn skip<'de, A: MapAccess<'de>>(input: &mut A) -> Result<(), A::Error> {
    input.next_value::<IgnoredAny>().map(drop)
}

/// Returns the value of a field that must have been read.
pub fn present<T, E: Error>(slot: Option<T>, name: &'static str) -> Result<T, E> {
    slot.ok_or_else(|| E::missing_field(name))
}

#[cold]
pub fn unknown_variant<T, E: Error>(name: &str) -> Result<T, E> {
    Err(E::custom(format_args!("unknown variant of {name}")))
}

struct RecordVisitor<const N: usize, M>(PhantomData<M>);

impl<'de, const N: usize, M: Record<N>> Visitor<'de> for RecordVisitor<N, M> {
    type Value = M;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a struct with the fields {:?}", M::FIELDS)
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, input: A) -> Result<M, A::Error> {
        M::from_list(input)
    }

    fn visit_map<A: MapAccess<'de>>(self, input: A) -> Result<M, A::Error> {
        M::from_map(input)
    }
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
struct Position(&'static [&'static str]);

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
