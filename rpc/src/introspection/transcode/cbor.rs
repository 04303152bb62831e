//! Converts between JSON and the CBOR in which serde types are sent.
//!
//! A value that JSON would change, such as NaN or a map with structs as keys, is written as `{"@cbor": "BASE64"}`.

use std::{cell::RefCell, collections::HashSet, fmt};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiter::{Jiter, JsonFormat, JsonWriter, Peek};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
    ser::{self, SerializeMap as _, SerializeSeq as _},
};

use super::{
    explain::given_twice,
    room::{ENTRY_BYTES, ITEM_BYTES, Room},
    scalar::Key,
};
use crate::encoding::{Budget, from_cbor, lend, to_cbor};

type Written = Result<(), Box<dyn std::error::Error>>;

/// Converts JSON whose syntax was checked to CBOR.
pub(super) fn read(json: &str, room: &Room) -> Result<Vec<u8>, String> {
    match serde_json::from_str(json) {
        Ok(Encoded::Cbor(text)) => STANDARD.decode(text).map_err(|it| it.to_string()),
        Err(_) => {
            let next = Next(RefCell::new(Jiter::new(json.as_bytes())), room);
            to_cbor(&next).map_err(|it| it.to_string())
        }
    }
}

/// Writes CBOR as JSON.
pub(super) fn write(
    bytes: &[u8],
    room: &Room,
    out: &mut JsonWriter<'_, impl JsonFormat>,
) -> Written {
    // A template has no content.
    if bytes.is_empty() {
        return Ok(out.write_null()?);
    }
    let item = lend(&mut Budget::for_message(bytes.len()), || from_cbor(bytes));
    let encoded = |_| Item::Map(vec![("@cbor".into(), Item::Text(STANDARD.encode(bytes)))]);
    item.unwrap_or_else(encoded).write(room, out)
}

#[derive(Deserialize)]
enum Encoded {
    #[serde(rename = "@cbor")]
    Cbor(String),
}

/// The next value of a text, which is read while it is serialized. serde_json would round integers of more than 64 bits.
struct Next<'a>(RefCell<Jiter<'a>>, &'a Room);

impl<'a> Next<'a> {
    fn read<T, E: ser::Error>(
        &self,
        read: impl FnOnce(&mut Jiter<'a>) -> jiter::JiterResult<T>,
    ) -> Result<T, E> {
        read(&mut self.0.borrow_mut()).map_err(|error| E::custom(&error.error_type))
    }
}

impl Serialize for Next<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let owned = |key: Option<&str>| key.map(str::to_owned);
        match self.read(Jiter::peek)? {
            Peek::Array => {
                let (mut list, mut next) =
                    (out.serialize_seq(None)?, self.read(Jiter::known_array)?);
                while next.is_some() {
                    self.1.charge(ITEM_BYTES).map_err(ser::Error::custom)?;
                    list.serialize_element(self)?;
                    next = self.read(Jiter::array_step)?;
                }
                list.end()
            }
            Peek::Object => {
                let (mut map, mut names) = (out.serialize_map(None)?, HashSet::new());
                let mut key = self.read(|json| json.known_object().map(owned))?;
                while let Some(name) = key {
                    let room = self.1.check(0, names.len() * ENTRY_BYTES);
                    room.map_err(ser::Error::custom)?;
                    map.serialize_entry(&name, self)?;
                    if let Some(name) = names.replace(name) {
                        return Err(ser::Error::custom(given_twice(&name)));
                    }
                    key = self.read(|json| json.next_key().map(owned))?;
                }
                map.end()
            }
            Peek::String => self.read(|json| Ok(out.serialize_str(json.known_str()?)))?,
            Peek::Null => self
                .read(Jiter::known_null)
                .and_then(|()| out.serialize_unit()),
            first @ (Peek::True | Peek::False) => {
                out.serialize_bool(self.read(|json| json.known_bool(first))?)
            }
            first => self.read(|json| {
                let text = String::from_utf8_lossy(json.known_number_bytes(first)?);
                Ok(if let Ok(number) = text.parse() {
                    out.serialize_u128(number)
                } else if let Ok(number) = text.parse() {
                    out.serialize_i128(number)
                } else if let Some(number) = text.parse().ok().filter(|it: &f64| it.is_finite()) {
                    out.serialize_f64(number)
                } else {
                    Err(ser::Error::custom("number out of range"))
                })
            })?,
        }
    }
}

/// A value that JSON can represent. Bytes are a list of numbers, as serde_json writes them.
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
    Map(Vec<(String, Self)>),
}

impl Item {
    fn write(&self, room: &Room, out: &mut JsonWriter<'_, impl JsonFormat>) -> Written {
        room.check(0, 2 * out.position())?;
        match self {
            Self::List(items) => {
                out.start_array()?;
                items.iter().try_for_each(|item| item.write(room, out))?;
                Ok(out.end_array()?)
            }
            Self::Map(entries) => {
                out.start_object()?;
                for (name, value) in entries {
                    Key::Text(0, name).write(out)?;
                    value.write(room, out)?;
                }
                Ok(out.end_object()?)
            }
            _ => self.write_flat(room, out),
        }
    }

    /// A function of its own, because its large frame must not be on the stack at each level.
    fn write_flat(&self, room: &Room, out: &mut JsonWriter<'_, impl JsonFormat>) -> Written {
        let written = match self {
            Self::Bool(value) => out.write_bool(*value),
            Self::Unsigned(number) => out.write_u128(*number),
            Self::Signed(number) => out.write_i128(*number),
            Self::Float(number) => out.write_f32(*number),
            Self::Double(number) => out.write_f64(*number),
            Self::Text(text) => out.write_str(text),
            Self::Bytes(bytes) => {
                out.start_array()?;
                let mut numbers = bytes.iter().map(|byte| Self::Unsigned((*byte).into()));
                numbers.try_for_each(|number| number.write(room, out))?;
                out.end_array()
            }
            Self::Null | Self::List(_) | Self::Map(_) => out.write_null(),
        };
        Ok(written?)
    }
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
        while let Some((key, value)) = map.next_entry()? {
            let name = match key {
                Item::Text(key) if key != "@cbor" => key,
                Item::Bool(key) => key.to_string(),
                Item::Unsigned(key) => key.to_string(),
                Item::Signed(key) => key.to_string(),
                _ => return Err(Error::custom(NO_JSON)),
            };
            // In JSON, the number 1 and the text "1" are the same key.
            if !names.insert(name.clone()) {
                return Err(Error::custom(NO_JSON));
            }
            entries.push((name, value));
        }
        Ok(Item::Map(entries))
    }
}

const NO_JSON: &str = "JSON has no such value";
