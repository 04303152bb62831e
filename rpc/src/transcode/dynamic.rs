//! [`Dynamic`]: encodes any JSON as a `google.protobuf.Value`, without building the value. prost-reflect takes 700 bytes for each number.

use std::fmt;

use prost::encoding::{bool, bytes, double, int32, string};
use serde::{
    Deserializer,
    de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor},
};

/// The message that is read.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Dynamic {
    Value,
    Struct,
    List,
}

impl Dynamic {
    /// Returns a `Struct` or a `ListValue`, or the `Value` that has it in this field.
    fn wrap(self, number: u32, content: Vec<u8>) -> Vec<u8> {
        if self != Self::Value {
            return content;
        }
        field(bytes::encode, number, &content)
    }
}

impl<'de> DeserializeSeed<'de> for Dynamic {
    type Value = Vec<u8>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Vec<u8>, D::Error> {
        match self {
            Self::Value => json.deserialize_any(self),
            Self::Struct => json.deserialize_map(self),
            Self::List => json.deserialize_seq(self),
        }
    }
}

impl<'de> Visitor<'de> for Dynamic {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Value => "a value",
            Self::Struct => "an object",
            Self::List => "a list",
        })
    }

    fn visit_unit<E: Error>(self) -> Result<Vec<u8>, E> {
        Ok(field(int32::encode, 1, &0))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Vec<u8>, E> {
        self.visit_f64(number as f64)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Vec<u8>, E> {
        self.visit_f64(number as f64)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Vec<u8>, E> {
        Ok(field(double::encode, 2, &number))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<u8>, E> {
        Ok(field(string::encode, 3, &text.to_owned()))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Vec<u8>, E> {
        Ok(field(bool::encode, 4, &value))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Vec<u8>, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = object.next_key::<String>()? {
            let mut entry = field(string::encode, 1, &key);
            bytes::encode(2, &object.next_value_seed(Self::Value)?, &mut entry);
            bytes::encode(1, &entry, &mut entries);
        }
        Ok(self.wrap(5, entries))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<u8>, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = list.next_element_seed(Self::Value)? {
            bytes::encode(1, &value, &mut values);
        }
        Ok(self.wrap(6, values))
    }
}

fn field<T>(encode: impl FnOnce(u32, &T, &mut Vec<u8>), number: u32, value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    encode(number, value, &mut out);
    out
}
