//! Converts between JSON and the CBOR in which serde types are sent.
//!
//! A value that JSON would change, such as NaN or a map with structs as keys, is written as `{"@cbor": "BASE64"}`.

use std::{collections::HashSet, fmt};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message as _;
use prost_reflect::{Kind, MessageDescriptor};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
    ser,
};
use serde_json::value::RawValue;

use crate::proto::{Budget, CBOR_FIELD, CBOR_MESSAGE, from_cbor, lend, to_cbor};

/// Returns whether this is the message around a value in CBOR.
pub(super) fn is_cbor(message: &MessageDescriptor) -> bool {
    message.name() == CBOR_MESSAGE
        && message.fields().len() == 1
        && message
            .get_field(1)
            .is_some_and(|it| it.name() == CBOR_FIELD && it.kind() == Kind::Bytes && !it.is_list())
}

/// Reads any JSON, and returns the encoded message around its CBOR.
pub(super) fn read<'de, D: Deserializer<'de>>(json: D) -> Result<Vec<u8>, D::Error> {
    let raw = <&RawValue>::deserialize(json)?;
    let bytes = match Encoded::deserialize(raw) {
        Ok(Encoded::Cbor(text)) => STANDARD.decode(text).map_err(Error::custom)?,
        Err(_) => to_cbor(&Text(raw)).map_err(Error::custom)?,
    };
    // prost encodes bytes as the field 1 of a message.
    Ok(bytes.encode_to_vec())
}

/// Writes CBOR as JSON.
pub(super) fn write<S: Serializer>(bytes: &[u8], out: S) -> Result<S::Ok, S::Error> {
    // A template has no content.
    if bytes.is_empty() {
        return out.serialize_unit();
    }
    match lend(&mut Budget::for_message(bytes.len()), || {
        from_cbor::<Item>(bytes)
    }) {
        Ok(item) => item.serialize(out),
        Err(_) => Encoded::Cbor(STANDARD.encode(bytes)).serialize(out),
    }
}

#[derive(Deserialize, Serialize)]
enum Encoded {
    #[serde(rename = "@cbor")]
    Cbor(String),
}

/// The text of a JSON value. serde_json would round integers of more than 64 bits, and reorder the keys of objects.
struct Text<'a>(&'a RawValue);

impl Serialize for Text<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let text = self.0.get();
        if text.starts_with('[') {
            let items = Vec::deserialize(self.0).map_err(ser::Error::custom)?;
            out.collect_seq(items.into_iter().map(Text))
        } else if text.starts_with('{') {
            let entries = self
                .0
                .deserialize_map(Entries)
                .map_err(ser::Error::custom)?;
            out.collect_map(entries.into_iter().map(|(key, value)| (key, Text(value))))
        } else if let Ok(number) = text.parse() {
            out.serialize_u128(number)
        } else if let Ok(number) = text.parse() {
            out.serialize_i128(number)
        } else if let Ok(number) = f64::deserialize(self.0) {
            out.serialize_f64(number)
        } else {
            Item::deserialize(self.0)
                .map_err(ser::Error::custom)?
                .serialize(out)
        }
    }
}

struct Entries;

impl<'de> Visitor<'de> for Entries {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let entries: Self::Value =
            std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>()?;
        let mut names = HashSet::new();
        if let Some((name, _)) = entries.iter().find(|it| !names.insert(&it.0)) {
            return Err(Error::custom(format!("'{name}' is given twice")));
        }
        Ok(entries)
    }
}

/// A value that JSON can represent. Bytes are a list of numbers, as serde_json writes them.
#[derive(Serialize)]
#[serde(untagged)]
enum Item {
    Null,
    Bool(bool),
    Unsigned(u128),
    Signed(i128),
    Float(f32),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
    List(Vec<Self>),
    #[serde(serialize_with = "as_map")]
    Map(Vec<(Self, Self)>),
}

fn as_map<S: Serializer>(entries: &[(Item, Item)], out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(entries.iter().map(|(key, value)| (key, value)))
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(ItemVisitor)
    }
}

struct ItemVisitor;

macro_rules! visit {
    ($($method:ident($type:ty) $variant:ident $(if $check:ident)?;)*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<Item, E> {
            $(if !value.$check() {
                return Err(E::custom(NO_JSON));
            })?
            Ok(Item::$variant(value.into()))
        }
    )*};
}

impl<'de> Visitor<'de> for ItemVisitor {
    type Value = Item;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value of JSON")
    }

    visit! {
        visit_bool(bool) Bool; visit_str(&str) Text; visit_bytes(&[u8]) Bytes;
        visit_u64(u64) Unsigned; visit_u128(u128) Unsigned; visit_i64(i64) Signed; visit_i128(i128) Signed;
        visit_f32(f32) Float if is_finite; visit_f64(f64) Double if is_finite;
    }

    fn visit_unit<E: Error>(self) -> Result<Item, E> {
        Ok(Item::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Item, A::Error> {
        std::iter::from_fn(|| list.next_element().transpose())
            .collect::<Result<_, _>>()
            .map(Item::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Item, A::Error> {
        let (mut entries, mut names) = (Vec::new(), HashSet::new());
        while let Some(entry) = map.next_entry::<Item, Item>()? {
            let name = match &entry.0 {
                Item::Text(key) if key != "@cbor" => key.clone(),
                Item::Bool(key) => key.to_string(),
                Item::Unsigned(key) => key.to_string(),
                Item::Signed(key) => key.to_string(),
                _ => return Err(Error::custom(NO_JSON)),
            };
            // In JSON, the number 1 and the text "1" are the same key.
            if !names.insert(name) {
                return Err(Error::custom(NO_JSON));
            }
            entries.push(entry);
        }
        Ok(Item::Map(entries))
    }
}

const NO_JSON: &str = "JSON has no such value";
