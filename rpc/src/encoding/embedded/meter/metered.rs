//! [`Metered`]: charges the depth and the memory of any serde type to the `Budget` of its message.
//!
//! Serde shows the size of each value, but not the collection that stores it. The charges therefore assume the collections of the standard
//! library, including their spare capacity.

use std::{any::type_name, cell::Cell, fmt};

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::{
    failure::Failure,
    loan::{self, Level, Loan},
};
use crate::encoding::{DecodeError, tree_bytes};

/// Reads a value through [`Metered`]. Call this function within `measured`.
pub(crate) fn metered<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    input: D,
) -> Result<T, D::Error> {
    loan::freeing_buffers(|| T::deserialize(Metered(input))).map_err(Failure::into_inner)
}

thread_local! {
    static IS_UNTYPED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `read`. Also returns whether a type has asked for a value without saying what it expects.
///
/// A type can get rid of a value in no other way. Serde does it to skip a field, and to buffer a value for `tag`, `untagged` or `flatten`.
#[inline]
pub(crate) fn watch_untyped<T>(read: impl FnOnce() -> T) -> (T, bool) {
    let outer = IS_UNTYPED.replace(false);
    let value = read();
    (value, IS_UNTYPED.replace(outer))
}

#[inline]
fn charge<E: Error>(charge: impl FnOnce(&mut Loan) -> Result<(), DecodeError>) -> Result<(), E> {
    loan::charge(charge).map_err(E::custom)
}

/// Returns whether serde uses this type to hold input that it reads again, for `tag`, `content`, `untagged` and `flatten`. The types are
/// private, so only their names identify them.
#[inline]
fn is_buffer<T>() -> bool {
    let name = name_of::<T>();
    name.starts_with("serde") && name.ends_with("Content")
}

/// Returns whether this is the key with which a derived struct reads its fields.
#[inline]
fn is_field<T>() -> bool {
    name_of::<T>().ends_with("::__Field")
}

#[inline]
fn name_of<T>() -> &'static str {
    let name = type_name::<T>();
    name.strip_suffix("<'_>").unwrap_or(name)
}

/// Reads a value with parts, one level deeper. Its own size is charged as well, because the value may be in a `Box`.
#[inline]
fn nested<T, E: Error>(
    level: Level,
    is_collection: bool,
    read: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    let is_buffer = is_buffer::<T>();
    let mut outer = None;
    charge(|loan| {
        if !is_collection || size_of::<T>() > MAX_HANDLE_BYTES {
            loan.store(size_of::<T>(), is_buffer)?;
        }
        loan.enter::<T>(level)?;
        outer = is_buffer.then(|| loan.open_buffer()).transpose()?;
        Ok(())
    })?;
    let value = read();
    charge(|loan| {
        loan.leave::<T>(level);
        outer.map_or(Ok(()), |outer| loan.close_buffer(outer))
    })?;
    value
}

/// Wraps a deserializer, and everything that the deserializer passes on. Its errors are a [`Failure`] around those of the deserializer.
struct Metered<T>(T);

macro_rules! deserialize {
    ($is_collection:literal: $($method:ident($($argument:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($argument,)* Visit { visitor, is_collection: $is_collection }).map_err(Failure)
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Metered<D> {
    type Error = Failure<D::Error>;

    #[inline]
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        IS_UNTYPED.set(true);
        let is_collection = false;
        self.0
            .deserialize_ignored_any(Visit {
                visitor,
                is_collection,
            })
            .map_err(Failure)
    }

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        IS_UNTYPED.set(true);
        if is_buffer::<V::Value>() {
            charge(Loan::count_buffered).map_err(Failure)?;
        }
        let is_collection = true;
        self.0
            .deserialize_any(Visit {
                visitor,
                is_collection,
            })
            .map_err(Failure)
    }

    deserialize! { true:
        deserialize_seq() deserialize_map() deserialize_bytes() deserialize_byte_buf()
    }

    deserialize! { false:
        deserialize_bool() deserialize_char() deserialize_str() deserialize_string() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_option() deserialize_unit() deserialize_identifier()
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Metered<S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<S::Value, D::Error> {
        let read = || {
            self.0
                .deserialize(Metered(input))
                .map_err(Failure::into_inner)
        };
        if is_buffer::<S::Value>() {
            return read();
        }
        loan::freeing_buffers(read)
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Metered<A> {
    type Error = Failure<A::Error>;
    type Variant = Metered<A::Variant>;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), Self::Error> {
        let (name, variant) = self.0.variant_seed(Metered(seed)).map_err(Failure)?;
        Ok((name, Metered(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Metered<A> {
    type Error = Failure<A::Error>;

    #[inline]
    fn unit_variant(self) -> Result<(), Self::Error> {
        self.0.unit_variant().map_err(Failure)
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<S::Value, Self::Error> {
        self.0.newtype_variant_seed(Metered(seed)).map_err(Failure)
    }

    deserialize! { false: tuple_variant(len: usize) struct_variant(fields: &'static [&'static str]) }
}

struct Visit<V> {
    visitor: V,
    /// Whether the parts of the value need memory outside of the value.
    is_collection: bool,
}

macro_rules! visit {
    ($($method:ident($type:ty $(, $is_borrowed:literal)?))*) => {$(
        #[inline]
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            // A buffer refers to a borrowed string. The charge is then for the copy in the value. A single byte, such as the key of a
            // derived struct, has no copy.
            $(if size_of::<V::Value>() != 1 {
                charge(|loan| loan.store_text(value.len(), !$is_borrowed && is_buffer::<V::Value>()))?;
            })?
            self.visitor.$method(value)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Visit<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visitor.expecting(f)
    }

    visit! {
        visit_bool(bool) visit_char(char) visit_f32(f32) visit_f64(f64)
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128)
        visit_str(&str, false) visit_borrowed_str(&'de str, true) visit_string(String, false)
        visit_bytes(&[u8], false) visit_borrowed_bytes(&'de [u8], true) visit_byte_buf(Vec<u8>, false)
    }

    #[inline]
    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        charge(|loan| loan.store(size_of::<V::Value>(), is_buffer::<V::Value>()))?;
        self.visitor.visit_none()
    }

    #[inline]
    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.visitor.visit_unit()
    }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<V::Value, D::Error> {
        nested(Level::Wrapper, false, || {
            self.visitor
                .visit_some(Metered(input))
                .map_err(Failure::into_inner)
        })
    }

    #[inline]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, input: D) -> Result<V::Value, D::Error> {
        nested(Level::Wrapper, false, || {
            self.visitor
                .visit_newtype_struct(Metered(input))
                .map_err(Failure::into_inner)
        })
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        nested(Level::Container, false, || {
            self.visitor
                .visit_enum(Metered(input))
                .map_err(Failure::into_inner)
        })
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        let parts = Parts::new(input, self.is_collection);
        nested(Level::Container, self.is_collection, || {
            self.visitor.visit_seq(parts).map_err(Failure::into_inner)
        })
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        let parts = Parts::new(input, self.is_collection);
        nested(Level::Container, self.is_collection, || {
            self.visitor.visit_map(parts).map_err(Failure::into_inner)
        })
    }
}

/// Parts of a value. Their announced number is hidden, so that a collection allocates only for parts that were charged.
struct Parts<A> {
    input: A,
    /// Number of parts that a map or a list of the value has read.
    count: Option<usize>,
    /// Whether entries go into a map of the value, and not into a struct or a buffer.
    is_map: bool,
}

impl<A> Parts<A> {
    #[inline]
    fn new(input: A, is_collection: bool) -> Self {
        Self {
            input,
            count: is_collection.then_some(0),
            is_map: true,
        }
    }

    /// Charges the growth of a list for one more element. A list begins with room for four, and doubles its room when it is full.
    #[inline]
    fn grow<T, E: Error>(&mut self, is_buffer: bool) -> Result<(), E> {
        let Some(count) = self.count else {
            return Ok(());
        };
        self.count = Some(count + 1);
        if is_buffer && count >= LARGE_BUFFER {
            // The spare room of such a list is never written, so the system gives it no memory.
            if count.is_multiple_of(LARGE_BUFFER) {
                return charge(|loan| loan.store_many::<T>(LARGE_BUFFER, true));
            }
        } else if count == 0 || (count >= 4 && count.is_power_of_two()) {
            return charge(|loan| loan.store_many::<T>(count.max(4), is_buffer));
        }
        Ok(())
    }

    /// Charges the growth of a map for the key or the value of its last entry.
    #[inline]
    fn charge_entry<T, E: Error>(&self) -> Result<(), E> {
        let Some(count) = self.count.filter(|_| self.is_map) else {
            return Ok(());
        };
        let bytes = |entries| tree_bytes(entries, size_of::<T>());
        charge(|loan| {
            loan.store(
                bytes(count) - bytes(count.saturating_sub(1)),
                is_buffer::<T>(),
            )
        })
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Parts<A> {
    type Error = Failure<A::Error>;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Self::Error> {
        let element = self
            .input
            .next_element_seed(Metered(seed))
            .map_err(Failure)?;
        if element.is_some() {
            self.grow::<S::Value, _>(is_buffer::<S::Value>())
                .map_err(Failure)?;
        }
        Ok(element)
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Parts<A> {
    type Error = Failure<A::Error>;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Self::Error> {
        let key = self.input.next_key_seed(Metered(seed)).map_err(Failure)?;
        if is_buffer::<S::Value>() || is_field::<S::Value>() {
            // The entries of a buffer are a list of pairs.
            self.is_map = false;
            if key.is_some() {
                self.grow::<(S::Value, S::Value), _>(true)
                    .map_err(Failure)?;
            }
        } else if key.is_some() {
            self.count = self.count.map(|count| count + 1);
            self.charge_entry::<S::Value, _>().map_err(Failure)?;
        }
        Ok(key)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<S::Value, Self::Error> {
        self.charge_entry::<S::Value, _>().map_err(Failure)?;
        self.input.next_value_seed(Metered(seed)).map_err(Failure)
    }
}

/// Number of elements from which a buffer is charged in steps of this size.
const LARGE_BUFFER: usize = 1 << 14;

/// Size of a list or a `serde_json::Value` itself. Such values are rarely boxed, and their parts outweigh them.
const MAX_HANDLE_BYTES: usize = 32;
