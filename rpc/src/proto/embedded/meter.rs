//! [`Metered`]: charges the depth and the memory of any serde type to the [`Budget`] of its message.
//!
//! Serde shows the size of each value, but not the collection that stores it. The charges therefore assume the collections of the standard
//! library, including their spare capacity. Serde cannot pass a budget to nested values either, so the budget is lent to the thread.

use std::{cell::RefCell, fmt, mem};

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use crate::proto::{Budget, DecodeError, tree_bytes};

thread_local! {
    static LOAN: RefCell<Option<Loan>> = const { RefCell::new(None) };
}

struct Loan {
    budget: Budget,
    /// The limit that was exceeded. Deserializers keep only the text of an error.
    exceeded: Option<DecodeError>,
}

/// Runs `decode`, in which [`Metered`] charges `budget`. Inside of another call of this function, the outer budget stays in effect.
pub(crate) fn lend<T>(
    budget: &mut Budget,
    decode: impl FnOnce() -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    /// Returns the budget, even if `decode` panics.
    struct Lender<'a>(&'a mut Budget);

    impl Drop for Lender<'_> {
        fn drop(&mut self) {
            if let Some(loan) = LOAN.take() {
                *self.0 = loan.budget;
            }
        }
    }

    if LOAN.with_borrow(Option::is_some) {
        return decode();
    }
    LOAN.set(Some(Loan {
        budget: mem::replace(budget, Budget::for_message(0)),
        exceeded: None,
    }));
    let _lender = Lender(budget);
    let decoded = decode();
    let exceeded = LOAN.with_borrow_mut(|loan| loan.as_mut()?.exceeded.take());
    exceeded.map_or(decoded, Err)
}

fn charge<E: Error>(charge: impl FnOnce(&mut Budget) -> Result<(), DecodeError>) -> Result<(), E> {
    LOAN.with_borrow_mut(|loan| {
        let Some(loan) = loan else { return Ok(()) };
        charge(&mut loan.budget).map_err(|error| E::custom(loan.exceeded.insert(error)))
    })
}

/// Reads a value with parts, one level deeper. Its own size is charged as well, because the value may be in a `Box`.
fn nested<T, E: Error>(read: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    charge(|budget| {
        budget.charge(size_of::<T>())?;
        budget.enter::<T>()
    })?;
    let value = read();
    LOAN.with_borrow_mut(|loan| loan.as_mut().map(|loan| loan.budget.leave::<T>()));
    value
}

/// Wraps a deserializer, and everything that the deserializer passes on.
pub(super) struct Metered<T>(pub(super) T);

macro_rules! deserialize {
    ($is_collection:literal: $($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($argument,)* Visit { visitor, is_collection: $is_collection })
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Metered<D> {
    type Error = D::Error;

    deserialize! { true:
        deserialize_any() deserialize_seq() deserialize_map() deserialize_bytes() deserialize_byte_buf()
    }

    deserialize! { false:
        deserialize_bool() deserialize_char() deserialize_str() deserialize_string() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_option() deserialize_unit() deserialize_identifier() deserialize_ignored_any()
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Metered<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Metered(input))
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Metered<A> {
    type Error = A::Error;
    type Variant = Metered<A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, variant) = self.0.variant_seed(Metered(seed))?;
        Ok((name, Metered(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Metered<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Metered(seed))
    }

    deserialize! { false: tuple_variant(len: usize) struct_variant(fields: &'static [&'static str]) }
}

struct Visit<V> {
    visitor: V,
    /// Whether the parts of the value need memory outside of the value.
    is_collection: bool,
}

macro_rules! visit {
    ($($method:ident($type:ty $(, $len:ident)?))*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<V::Value, E> {
            $(charge(|budget| budget.charge(value.$len()))?;)?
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
        visit_str(&str, len) visit_borrowed_str(&'de str, len) visit_string(String, len)
        visit_bytes(&[u8], len) visit_borrowed_bytes(&'de [u8], len) visit_byte_buf(Vec<u8>, len)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        charge(|budget| budget.charge(size_of::<V::Value>()))?;
        self.visitor.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.visitor.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<V::Value, D::Error> {
        nested(|| self.visitor.visit_some(Metered(input)))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, input: D) -> Result<V::Value, D::Error> {
        nested(|| self.visitor.visit_newtype_struct(Metered(input)))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        nested(|| self.visitor.visit_enum(Metered(input)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        let count = self.is_collection.then_some(0);
        nested(|| self.visitor.visit_seq(Parts { input, count }))
    }

    fn visit_map<A: MapAccess<'de>>(self, input: A) -> Result<V::Value, A::Error> {
        let count = self.is_collection.then_some(0);
        nested(|| self.visitor.visit_map(Parts { input, count }))
    }
}

/// Parts of a value. Their announced number is hidden, so that a collection allocates only for parts that were charged.
struct Parts<A> {
    input: A,
    /// Number of parts that a collection has read.
    count: Option<usize>,
}

impl<A> Parts<A> {
    /// Charges the growth of a map for the key or the value of its last entry.
    fn charge_entry<T, E: Error>(&self) -> Result<(), E> {
        let Some(count) = self.count else {
            return Ok(());
        };
        charge(|budget| {
            budget.charge(tree_bytes::<T>(count) - tree_bytes::<T>(count.saturating_sub(1)))
        })
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Parts<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        let element = self.input.next_element_seed(Metered(seed))?;
        if let (Some(_), Some(count)) = (&element, &mut self.count) {
            // A list begins with room for four elements, and doubles its room when it is full.
            if *count == 0 || (*count >= 4 && count.is_power_of_two()) {
                charge(|budget| budget.charge_many::<S::Value>((*count).max(4)))?;
            }
            *count += 1;
        }
        Ok(element)
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Parts<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        let key = self.input.next_key_seed(Metered(seed))?;
        if key.is_some() {
            self.count = self.count.map(|count| count + 1);
            self.charge_entry::<S::Value, _>()?;
        }
        Ok(key)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.charge_entry::<S::Value, _>()?;
        self.input.next_value_seed(Metered(seed))
    }
}
