//! [`nulled`]: counts the values that JSON writes as `null`, although they are not empty.

use serde::{Serialize, Serializer, ser};
use serde_json::Error;

/// Returns the number of NaNs, infinities, and of `Some` around a value that is written as `null`.
pub(super) fn nulled(value: &impl Serialize) -> usize {
    let mut count = Count(0);
    // The value was serialized before, so it does not fail now.
    let _ = value.serialize(&mut count);
    count.0
}

/// A serializer whose result says whether JSON writes the value as `null`.
struct Count(usize);

macro_rules! values {
    ($is_null:literal: $($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<bool, Error> {
            Ok($is_null)
        }
    )*};
}

macro_rules! containers {
    ($($method:ident($($argument:ty),*) $type:ident)*) => {$(
        type $type = Self;

        fn $method(self, $(_: $argument),*) -> Result<Self, Error> {
            Ok(self)
        }
    )*};
}

type Name = &'static str;

impl Serializer for &mut Count {
    type Ok = bool;
    type Error = Error;

    values!(false: serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_unit_variant(Name, u32, Name));
    values!(true: serialize_none() serialize_unit() serialize_unit_struct(Name));
    containers!(serialize_seq(Option<usize>) SerializeSeq
        serialize_tuple(usize) SerializeTuple
        serialize_tuple_struct(Name, usize) SerializeTupleStruct
        serialize_tuple_variant(Name, u32, Name, usize) SerializeTupleVariant
        serialize_map(Option<usize>) SerializeMap
        serialize_struct(Name, usize) SerializeStruct
        serialize_struct_variant(Name, u32, Name, usize) SerializeStructVariant);

    fn serialize_f32(self, number: f32) -> Result<bool, Error> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<bool, Error> {
        self.0 += usize::from(!number.is_finite());
        Ok(!number.is_finite())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool, Error> {
        let is_null = value.serialize(&mut *self)?;
        self.0 += usize::from(is_null);
        Ok(is_null)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: Name,
        value: &T,
    ) -> Result<bool, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Result<bool, Error> {
        value.serialize(self).map(|_| false)
    }
}

macro_rules! parts {
    ($($trait:ident { $($method:ident($($argument:ty)?))+ })*) => {$(
        impl ser::$trait for &mut Count {
            type Ok = bool;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $argument,)? value: &T) -> Result<(), Error> {
                value.serialize(&mut **self).map(drop)
            })+

            fn end(self) -> Result<bool, Error> {
                Ok(false)
            }
        }
    )*};
}

parts! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(Name) }
    SerializeStructVariant { serialize_field(Name) }
}
