//! [`Absent`]: the fields of a record that may be missing while the record is a part of a serde value.

use std::{cell::Cell, mem::DropGuard};

use bytes::Bytes;
use serde::{
    Deserializer,
    de::{Error, Visitor},
    forward_to_deserialize_any,
};

use super::super::{DecodeError, Input, via::Via};

/// The fields that get a value if they are missing. Each level includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Absent {
    Nothing,
    /// The fields that a sender may lack in a call.
    Declared,
    /// All fields, which get the same value as in protobuf.
    Any,
}

thread_local! {
    /// The level that is allowed, and the lowest further level that a missing field has needed.
    static LEVELS: Cell<(Absent, Option<Absent>)> = const { Cell::new((Absent::Nothing, None)) };
}

impl Absent {
    /// Runs `read`, in which these fields may be missing. Also returns the next level that would have filled in a further field.
    #[inline]
    pub(crate) fn allow<T>(self, read: impl FnOnce() -> T) -> (T, Option<Self>) {
        let _restore = DropGuard::new(LEVELS.replace((self, None)), |outer| LEVELS.set(outer));
        (read(), LEVELS.get().1)
    }

    /// Returns whether this level is allowed, and otherwise notes that it is needed.
    fn is_granted(self) -> bool {
        let (allowed, needed) = LEVELS.get();
        if self > allowed {
            LEVELS.set((allowed, Some(needed.map_or(self, |it| it.min(self)))));
        }
        self <= allowed
    }
}

/// Fills the slot of a missing field, or returns the error.
#[cold]
pub(super) fn absent<T, V: Via<T>, E: Error>(
    slot: &mut Option<T>,
    name: &'static str,
    may_be_missing: bool,
) -> Option<E> {
    let level = if may_be_missing || V::read(OnlyNone).is_ok() {
        Absent::Declared
    } else {
        Absent::Any
    };
    if level.is_granted() {
        *slot = V::absent(&mut Input::new(&Bytes::new())).ok();
    }
    slot.is_none().then(|| E::missing_field(name))
}

/// Finds out whether a type is an `Option`, as serde's derives do.
struct OnlyNone;

impl<'de> Deserializer<'de> for OnlyNone {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, DecodeError> {
        Err(DecodeError::malformed("the field is missing"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_none()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}
