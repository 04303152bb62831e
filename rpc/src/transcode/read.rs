//! [`Reader`]: encodes JSON as protobuf. Each value is encoded as it was written, or is refused.
//!
//! The deserializer of prost-reflect rounds integers and times, drops negative zero and repeated
//! keys, and refuses several valid forms.

use std::{collections::BTreeMap, fmt};

use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint},
};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeSeed, Error, IgnoredAny, IntoDeserializer, MapAccess, SeqAccess, Visitor,
        value::MapDeserializer,
    },
};
use serde_json::value::RawValue;

use super::{
    cbor,
    dynamic::Dynamic,
    explain::{unknown_field, unknown_value},
    field::{Form, content_type, has_presence},
    scalar,
};

/// Reads the JSON of a value ([`Kind`]), of an object ([`MessageDescriptor`]) or of a [`Field`].
pub(super) struct Reader<'a, T> {
    pub(super) of: &'a T,
    /// Number of enclosing messages that the current deserializer has entered.
    pub(super) depth: u8,
    pub(super) ignores_unknown: bool,
    pub(super) expands_cbor: bool,
}

impl<T> Reader<'_, T> {
    const fn with<'b, U>(&self, of: &'b U) -> Reader<'b, U> {
        Reader {
            of,
            depth: self.depth,
            ignores_unknown: self.ignores_unknown,
            expands_cbor: self.expands_cbor,
        }
    }

    /// Fails for an unknown name, unless such names are ignored.
    fn unknown<E: Error>(&self, explain: impl FnOnce() -> String) -> Result<(), E> {
        if self.ignores_unknown {
            return Ok(());
        }
        Err(E::custom(explain()))
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_, Kind> {
    /// The encoding without key and length, or `None` for an ignored value of an enum.
    type Value = Option<Vec<u8>>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        if let Kind::Message(message) = self.of {
            return self.with(message).message(json).map(Some);
        }
        let raw = <&RawValue>::deserialize(json)?;
        let is_string = raw.get().starts_with('"');
        let string = is_string
            .then(|| String::deserialize(raw))
            .transpose()
            .map_err(Error::custom)?;
        let text = string.as_deref().unwrap_or_else(|| raw.get());
        match (scalar::encode(self.of, text, is_string), self.of) {
            (Some(encoded), _) => Ok(Some(encoded)),
            (None, Kind::Enum(values)) if is_string => {
                self.unknown(|| unknown_value(text, values)).map(|()| None)
            }
            (None, Kind::Enum(_)) => {
                Err(Error::custom(format!("unrecognized enum value '{text}'")))
            }
            (None, _) => Err(Error::custom(format!("invalid value {raw}"))),
        }
    }
}

impl<'de> Reader<'_, MessageDescriptor> {
    pub(super) fn message<D: Deserializer<'de>>(mut self, json: D) -> Result<Vec<u8>, D::Error> {
        if self.depth == DESERIALIZER_DEPTH {
            self.depth = 0;
            return self
                .message(<&RawValue>::deserialize(json)?)
                .map_err(Error::custom);
        }
        self.depth += 1;
        if self.expands_cbor && cbor::is_cbor(self.of) {
            return cbor::read(json);
        }
        if let Some(dynamic) = Dynamic::named(self.of.full_name()) {
            return dynamic.deserialize(json);
        }
        let decoded = match Form::of(self.of) {
            Form::Object | Form::Any => return json.deserialize_map(self),
            Form::Wrapper(field) => return self.with(&Field::of(field)).visit_some(json),
            Form::Time => {
                let text = String::deserialize(json)?;
                scalar::check_time(&text).map_err(Error::custom)?;
                DynamicMessage::deserialize(self.of.clone(), text.into_deserializer())
            }
            Form::Other => DynamicMessage::deserialize(self.of.clone(), json),
        };
        Ok(decoded?.encode_to_vec())
    }

    fn fields<A: MapAccess<'de>>(&self, mut object: A) -> Result<Vec<u8>, A::Error> {
        let (mut fields, mut oneofs) = (BTreeMap::new(), Vec::new());
        while let Some(name) = object.next_key::<String>()? {
            let Some(field) = Field::named(self.of, &name) else {
                let known = self.of.fields().map(|it| it.json_name().to_owned());
                self.unknown(|| unknown_field(&name, known))?;
                object.next_value::<IgnoredAny>()?;
                continue;
            };
            let encoded = object.next_value_seed(self.with(&field))?;
            let oneof = field.declared.and_then(|it| it.containing_oneof());
            if let Some(oneof) = oneof.filter(|_| !encoded.is_empty()) {
                if oneofs.contains(&oneof) {
                    return Err(Error::custom(format!(
                        "multiple fields provided for oneof '{}'",
                        oneof.name()
                    )));
                }
                oneofs.push(oneof);
            }
            insert_once(&mut fields, field.number, encoded, &name)?;
        }
        Ok(join(fields))
    }

    fn any<A: MapAccess<'de>>(&self, mut object: A) -> Result<Vec<u8>, A::Error> {
        // The type may follow the fields.
        let mut entries = BTreeMap::new();
        while let Some((name, value)) = object.next_entry::<String, &RawValue>()? {
            insert_once(&mut entries, name.clone(), value, &name)?;
        }
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let url = entries
            .remove("@type")
            .ok_or_else(|| Error::missing_field("@type"))?;
        let type_url = String::deserialize(url).map_err(Error::custom)?;
        let content = content_type(self.of, &type_url).map_err(Error::custom)?;
        // Implementations disagree on whether `Empty` has a "value".
        let has_value = !matches!(Form::of(&content), Form::Object)
            || (content.full_name() == "google.protobuf.Empty" && entries.contains_key("value"));
        let value = if has_value {
            let value = entries
                .remove("value")
                .ok_or_else(|| Error::missing_field("value"))?;
            for name in entries.keys() {
                self.unknown(|| unknown_field(name, ["value".to_owned()]))?;
            }
            self.with(&content).message(value)
        } else {
            self.with(&content)
                .fields(MapDeserializer::new(entries.into_iter()))
        };
        let value = value.map_err(Error::custom)?;
        Ok(prost_types::Any { type_url, value }.encode_to_vec())
    }
}

impl<'de> Visitor<'de> for Reader<'_, MessageDescriptor> {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Vec<u8>, A::Error> {
        match Form::of(self.of) {
            Form::Any => self.any(object),
            _ => self.fields(object),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_, Field> {
    /// The complete encoding, which is empty if the field is omitted.
    type Value = Vec<u8>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Vec<u8>, D::Error> {
        let is_cbor = self.expands_cbor && self.of.kind.as_message().is_some_and(cbor::is_cbor);
        if !self.of.is_list && (is_cbor || scalar::accepts_null(&self.of.kind)) {
            return self.visit_some(json);
        }
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_, Field> {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.of.is_list {
            "a list"
        } else {
            "an object"
        })
    }

    fn visit_none<E: Error>(self) -> Result<Vec<u8>, E> {
        Ok(Vec::new())
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<Vec<u8>, D::Error> {
        let field = self.of;
        if field.is_list {
            return json.deserialize_seq(self);
        }
        if field.declared.as_ref().is_some_and(FieldDescriptor::is_map) {
            return json.deserialize_map(self);
        }
        let mut out = Vec::new();
        if let Some(value) = self.with(&field.kind).deserialize(json)?
            && !field.omits(&value)
        {
            field.put(&value, &mut out);
        }
        Ok(out)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<u8>, A::Error> {
        let (field, mut packed, mut out) = (self.of, Vec::new(), Vec::new());
        while let Some(item) = list.next_element_seed(self.with(&field.kind))? {
            match item {
                Some(item) if field.is_packed => packed.extend(item),
                Some(item) => field.put(&item, &mut out),
                None => {}
            }
        }
        if !packed.is_empty() {
            field.put(&packed, &mut out);
        }
        Ok(out)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Vec<u8>, A::Error> {
        let part = |number| self.of.kind.as_message()?.get_field(number).map(Field::of);
        let (keys, values) = part(1)
            .zip(part(2))
            .ok_or_else(|| Error::custom("the schema of the map is invalid"))?;
        let mut entries = BTreeMap::new();
        while let Some(name) = object.next_key::<String>()? {
            let key = scalar::encode(&keys.kind, &name, keys.kind == Kind::String)
                .ok_or_else(|| Error::custom(format!("invalid key '{name}'")))?;
            if let Some(value) = object.next_value_seed(self.with(&values.kind))? {
                let (mut entry, mut encoded) = (Vec::new(), Vec::new());
                keys.put(&key, &mut entry);
                values.put(&value, &mut entry);
                self.of.put(&entry, &mut encoded);
                insert_once(&mut entries, key, encoded, &name)?;
            }
        }
        Ok(join(entries))
    }
}

/// A field or an extension.
struct Field {
    /// `None` for an extension.
    declared: Option<FieldDescriptor>,
    number: u32,
    kind: Kind,
    is_list: bool,
    is_packed: bool,
    is_group: bool,
}

impl Field {
    fn of(field: FieldDescriptor) -> Self {
        Self {
            number: field.number(),
            kind: field.kind(),
            is_list: field.is_list(),
            is_packed: field.is_packed(),
            is_group: field.is_group(),
            declared: Some(field),
        }
    }

    fn named(message: &MessageDescriptor, name: &str) -> Option<Self> {
        if let Some(field) = message
            .get_field_by_json_name(name)
            .or_else(|| message.get_field_by_name(name))
        {
            return Some(Self::of(field));
        }
        let extension = message.get_extension_by_json_name(name)?;
        Some(Self {
            declared: None,
            number: extension.number(),
            kind: extension.kind(),
            is_list: extension.is_list(),
            is_packed: extension.is_packed(),
            is_group: extension.is_group(),
        })
    }

    /// Returns whether `value` is the default of a field without presence.
    fn omits(&self, value: &[u8]) -> bool {
        let is_default = match self.kind.wire_type() {
            WireType::LengthDelimited => value.is_empty(),
            _ => value.iter().all(|byte| *byte == 0),
        };
        is_default && self.declared.as_ref().is_some_and(|it| !has_presence(it))
    }

    /// Appends a value, or all values of a packed list, with the key of the field.
    fn put(&self, value: &[u8], out: &mut Vec<u8>) {
        let wire = match (self.is_group, self.is_packed) {
            (true, _) => WireType::StartGroup,
            (_, true) => WireType::LengthDelimited,
            _ => self.kind.wire_type(),
        };
        encode_key(self.number, wire, out);
        if wire == WireType::LengthDelimited {
            encode_varint(value.len() as u64, out);
        }
        out.extend_from_slice(value);
        if self.is_group {
            encode_key(self.number, WireType::EndGroup, out);
        }
    }
}

fn insert_once<K: Ord, V, E: Error>(
    map: &mut BTreeMap<K, V>,
    key: K,
    value: V,
    name: &str,
) -> Result<(), E> {
    match map.insert(key, value) {
        Some(_) => Err(E::custom(format!("'{name}' is given twice"))),
        None => Ok(()),
    }
}

fn join<K>(parts: BTreeMap<K, Vec<u8>>) -> Vec<u8> {
    parts.into_values().collect::<Vec<_>>().concat()
}

/// Levels of messages after which a new deserializer reads on. serde_json stops at 128 brackets, and a message in a list takes two.
const DESERIALIZER_DEPTH: u8 = 50;
