//! [`Serial`]: structs and enums in the data model of serde. `#[message]` implements the traits of this module.
//!
//! The result in every format equals that of serde's derives.

#![allow(missing_docs, reason = "only generated code uses these items")]

use std::{fmt, marker::PhantomData};

use serde::{
    Deserializer, Serializer,
    de::{DeserializeSeed, EnumAccess, Error, IgnoredAny, VariantAccess, Visitor},
};

/// Reads and writes a message, independently of its own implementations of serde's traits.
pub trait Serial: Sized {
    fn write<S: Serializer>(&self, out: S) -> Written<S>;
    fn read<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error>;
}

/// Result of a serializer.
pub(crate) type Written<S> = Result<<S as Serializer>::Ok, <S as Serializer>::Error>;

/// The names in `#[renamed_from(..)]`, each with the position of its field or variant.
pub(crate) type FormerNames = &'static [(&'static str, usize)];

/// Reads an enum.
pub trait Variants: Sized {
    const VARIANTS: &'static [&'static str];
    const FORMER_NAMES: FormerNames = &[];

    /// Returns the variant with `#[unknown]`, if there is one, for a variant of which only the name was sent.
    fn unknown() -> Option<Self> {
        None
    }

    fn variant<'de, A: VariantAccess<'de>>(position: usize, input: A) -> Result<Self, A::Error>;

    /// Reads the enum with this name.
    #[inline]
    fn read_enum<'de, D: Deserializer<'de>>(
        input: D,
        name: &'static str,
    ) -> Result<Self, D::Error> {
        let has_names = input.is_human_readable();
        input.deserialize_enum(name, Self::VARIANTS, EnumVisitor(has_names, PhantomData))
    }

    /// Returns the error for a position at which the enum with this name has no variant.
    #[cold]
    fn no_variant<E: Error>(name: &str) -> Result<Self, E> {
        Err(E::custom(format_args!("unknown variant of {name}")))
    }
}

/// Holds whether the format has names, and so can skip the data of a variant.
struct EnumVisitor<M>(bool, PhantomData<M>);

impl<'de, M: Variants> Visitor<'de> for EnumVisitor<M> {
    type Value = M;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Position(M::VARIANTS, &[]).expecting(f)
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, input: A) -> Result<M, A::Error> {
        let (position, input) = input.variant_seed(Position(M::VARIANTS, M::FORMER_NAMES))?;
        if self.0
            && position >= M::VARIANTS.len()
            && let Some(unknown) = M::unknown()
        {
            // serde does not tell whether a variant has data. One without data answers with an error, and reads nothing.
            let _ = input.newtype_variant::<IgnoredAny>();
            return Ok(unknown);
        }
        M::variant(position, input)
    }
}

/// Reads one of these names, or its position. An unknown name has a position after all others.
pub(super) struct Position(pub(super) &'static [&'static str], pub(super) FormerNames);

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
        let former = || Some(self.1.iter().find(|it| it.0.as_bytes() == name)?.1);
        Ok(position.or_else(former).unwrap_or(usize::MAX))
    }
}
