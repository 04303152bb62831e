//! [`Reader`]: encodes JSON as protobuf. Each value is encoded as it was written, or is refused.
//!
//! The deserializer of prost-reflect rounds integers and times, drops negative zero and repeated
//! keys, and refuses several valid forms.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
    fmt,
    ops::Range,
};

use foldhash::fast::RandomState;
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint},
};
use prost_reflect::{DynamicMessage, Kind};
use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeSeed, Error, IgnoredAny, IntoDeserializer, MapAccess, SeqAccess, Visitor,
        value::MapDeserializer,
    },
};
use serde_json::value::RawValue;
use smallvec::SmallVec;

use super::{
    cbor,
    explain::{unknown_field, unknown_value},
    plan::{Field, Form, Plan, Plans},
    scalar,
};

/// The settings of one conversion.
pub(super) struct Settings<'a> {
    pub(super) plans: &'a Plans,
    pub(super) ignores_unknown: bool,
    pub(super) expands_cbor: bool,
}

impl Settings<'_> {
    /// Appends the encoding of a whole message.
    pub(super) fn read<'de, D: Deserializer<'de>>(
        &self,
        json: D,
        out: &mut Vec<u8>,
    ) -> Result<(), D::Error> {
        Reader {
            of: self.plans.root(),
            settings: self,
            depth: 0,
            out,
        }
        .message(json)
    }

    /// Fails for an unknown name, unless such names are ignored.
    fn unknown<E: Error>(&self, explain: impl FnOnce() -> String) -> Result<(), E> {
        if self.ignores_unknown {
            return Ok(());
        }
        Err(E::custom(explain()))
    }
}

/// Reads the JSON of a message ([`Plan`]), of a [`Field`] or of one [`Item`], and appends its encoding.
struct Reader<'a, T> {
    of: &'a T,
    settings: &'a Settings<'a>,
    /// Number of enclosing messages that the current deserializer has entered.
    depth: u8,
    out: &'a mut Vec<u8>,
}

/// The position of a field in its plan, and the place of its encoding.
type Written = (usize, Range<usize>);

/// One value of a field.
struct Item<'a> {
    field: &'a Field,
    /// `None` for a scalar.
    plan: Option<&'a Plan>,
    /// Whether the default value is left out.
    omits_default: bool,
}

impl<T> Reader<'_, T> {
    #[inline]
    const fn with<'b, U>(&'b mut self, of: &'b U) -> Reader<'b, U> {
        Reader {
            of,
            settings: self.settings,
            depth: self.depth,
            out: self.out,
        }
    }

    /// Appends the key of a field, and returns the position of its value. One byte is reserved for a length.
    #[inline]
    fn open(&mut self, number: u32, wire: WireType) -> usize {
        encode_key(number, wire, self.out);
        if wire == WireType::LengthDelimited {
            self.out.push(0);
        }
        self.out.len()
    }

    /// Completes the value that begins at `start`.
    #[inline]
    fn close(&mut self, number: u32, wire: WireType, start: usize) {
        let len = self.out.len() - start;
        match wire {
            WireType::LengthDelimited if len < 0x80 => self.out[start - 1] = len as u8,
            WireType::LengthDelimited => {
                let more = encoded_len_varint(len as u64) - 1;
                self.out.resize(start + more + len, 0);
                self.out.copy_within(start..start + len, start + more);
                encode_varint(len as u64, &mut &mut self.out[start - 1..start + more]);
            }
            WireType::StartGroup => encode_key(number, WireType::EndGroup, self.out),
            _ => {}
        }
    }

    /// Completes a length-delimited field whose key is at `before`, or removes it if it is empty.
    fn close_unless_empty(&mut self, number: u32, before: usize, start: usize) {
        if self.out.len() == start {
            self.out.truncate(before);
        } else {
            self.close(number, WireType::LengthDelimited, start);
        }
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_, Item<'_>> {
    /// Whether the value is known. An unknown value of an enum can be ignored.
    type Value = bool;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(mut self, json: D) -> Result<bool, D::Error> {
        let (
            Item {
                field,
                plan,
                omits_default,
            },
            before,
        ) = (self.of, self.out.len());
        // The list has the key of packed values.
        let start = if field.is_packed {
            before
        } else {
            self.open(field.number, field.wire)
        };
        let is_known = match plan {
            Some(plan) => self.with(*plan).message(json).map(|()| true)?,
            None => self.scalar(json)?,
        };
        let is_default = |value: &[u8]| match field.wire {
            WireType::LengthDelimited => value.is_empty(),
            _ => value.iter().all(|byte| *byte == 0),
        };
        if !is_known || *omits_default && is_default(&self.out[start..]) {
            self.out.truncate(before);
        } else if !field.is_packed {
            self.close(field.number, field.wire, start);
        }
        Ok(is_known)
    }
}

impl Reader<'_, Item<'_>> {
    #[inline]
    fn scalar<'de, D: Deserializer<'de>>(&mut self, json: D) -> Result<bool, D::Error> {
        let kind = &self.of.field.kind;
        if matches!(kind, Kind::String) {
            return json.deserialize_str(Text(self.out)).map(|()| true);
        }
        let raw = <&RawValue>::deserialize(json)?;
        let string = raw
            .get()
            .strip_prefix('"')
            .and_then(|text| text.strip_suffix('"'));
        let text = match string {
            Some(text) if text.contains('\\') => {
                Cow::Owned(String::deserialize(raw).map_err(Error::custom)?)
            }
            _ => Cow::Borrowed(string.unwrap_or_else(|| raw.get())),
        };
        match (
            scalar::encode(kind, &text, string.is_some(), self.out),
            kind,
        ) {
            (Some(()), _) => Ok(true),
            (None, Kind::Enum(values)) if string.is_some() => self
                .settings
                .unknown(|| unknown_value(&text, values))
                .map(|()| false),
            (None, Kind::Enum(_)) => {
                Err(Error::custom(format!("unrecognized enum value '{text}'")))
            }
            (None, _) => Err(Error::custom(format!("invalid value {raw}"))),
        }
    }
}

/// Appends a string, which is then scanned only once.
struct Text<'a>(&'a mut Vec<u8>);

impl Visitor<'_> for Text<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    #[inline]
    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

impl<'de> Reader<'_, Plan> {
    fn message<D: Deserializer<'de>>(mut self, json: D) -> Result<(), D::Error> {
        if self.depth == DESERIALIZER_DEPTH {
            self.depth = 0;
            return self
                .message(<&RawValue>::deserialize(json)?)
                .map_err(Error::custom);
        }
        self.depth += 1;
        let plan = self.of;
        let encoded = match plan.form {
            _ if plan.is_cbor && self.settings.expands_cbor => cbor::read(json)?,
            Form::Object | Form::Any => return json.deserialize_map(self),
            Form::Wrapper => return self.with(&plan.fields[0]).visit_some(json),
            Form::Dynamic(dynamic) => dynamic.deserialize(json)?,
            Form::Time | Form::Mask => {
                let text = String::deserialize(json)?;
                if plan.form == Form::Time {
                    scalar::check_time(&text).map_err(Error::custom)?;
                }
                let text = IntoDeserializer::<D::Error>::into_deserializer(text);
                DynamicMessage::deserialize(plan.descriptor.clone(), text)?.encode_to_vec()
            }
        };
        self.out.extend_from_slice(&encoded);
        Ok(())
    }

    fn fields<A: MapAccess<'de>>(&mut self, mut object: A) -> Result<(), A::Error> {
        let plan = self.of;
        let (mut seen, mut oneofs) = (SmallVec::<Written, 8>::new(), SmallVec::<usize, 2>::new());
        // The position after the highest one that was seen.
        let mut next = 0;
        while let Some(name) = object.next_key_seed(Name)? {
            let Some(position) = plan.named(&name, next) else {
                let known = plan
                    .descriptor
                    .fields()
                    .map(|field| field.json_name().to_owned());
                self.settings.unknown(|| unknown_field(&name, known))?;
                object.next_value::<IgnoredAny>()?;
                continue;
            };
            let (field, before) = (&plan.fields[position], self.out.len());
            object.next_value_seed(self.with(field))?;
            if let Some(oneof) = field.oneof.filter(|_| self.out.len() > before) {
                if oneofs.contains(&oneof) {
                    let oneof = plan.descriptor.oneofs().nth(oneof);
                    let name = oneof.as_ref().map_or("", |oneof| oneof.name());
                    return Err(Error::custom(format!(
                        "multiple fields provided for oneof '{name}'"
                    )));
                }
                oneofs.push(oneof);
            }
            if position < next && seen.iter().any(|(other, _)| *other == position) {
                return Err(given_twice(&name));
            }
            seen.push((position, before..self.out.len()));
            next = next.max(position + 1);
        }
        if !seen.is_sorted_by_key(|(position, _)| position) {
            self.sort(&mut seen);
        }
        Ok(())
    }

    /// Puts the last fields in the order of their numbers, so that the encoding does not depend on the order in the JSON.
    fn sort(&mut self, fields: &mut [Written]) {
        let start = fields[0].1.start;
        let unsorted = SmallVec::<u8, 256>::from(&self.out[start..]);
        self.out.truncate(start);
        fields.sort_unstable_by_key(|(position, _)| *position);
        for (_, bytes) in fields {
            self.out
                .extend_from_slice(&unsorted[bytes.start - start..bytes.end - start]);
        }
    }

    fn any<A: MapAccess<'de>>(&mut self, mut object: A) -> Result<(), A::Error> {
        // The type may follow the fields.
        let mut entries = BTreeMap::new();
        while let Some((name, value)) = object.next_entry::<String, &RawValue>()? {
            if entries.insert(name.clone(), value).is_some() {
                return Err(given_twice(&name));
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        let url = entries
            .remove("@type")
            .ok_or_else(|| Error::missing_field("@type"))?;
        let url = String::deserialize(url).map_err(Error::custom)?;
        let content = self.settings.plans.of_url(&url).map_err(Error::custom)?;
        prost::encoding::string::encode(1, &url, self.out);
        let (before, start) = (self.out.len(), self.open(2, WireType::LengthDelimited));
        // Implementations disagree on whether `Empty` has a "value".
        let has_value = content.form != Form::Object
            || (content.descriptor.full_name() == "google.protobuf.Empty"
                && entries.contains_key("value"));
        let read = if has_value {
            let value = entries
                .remove("value")
                .ok_or_else(|| Error::missing_field("value"))?;
            for name in entries.keys() {
                self.settings
                    .unknown(|| unknown_field(name, ["value".to_owned()]))?;
            }
            self.with(&*content).message(value)
        } else {
            self.with(&*content)
                .fields(MapDeserializer::new(entries.into_iter()))
        };
        read.map_err(Error::custom)?;
        self.close_unless_empty(2, before, start);
        Ok(())
    }
}

impl<'de> Visitor<'de> for Reader<'_, Plan> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, object: A) -> Result<(), A::Error> {
        match self.of.form {
            Form::Any => self.any(object),
            _ => self.fields(object),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_, Field> {
    type Value = ();

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        let is_cbor = || {
            self.settings
                .plans
                .within(self.of)
                .is_some_and(|plan| plan.is_cbor)
        };
        if !self.of.is_list
            && (self.settings.expands_cbor && is_cbor() || scalar::accepts_null(&self.of.kind))
        {
            return self.visit_some(json);
        }
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_, Field> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.of.is_list {
            "a list"
        } else {
            "an object"
        })
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(mut self, json: D) -> Result<(), D::Error> {
        let field = self.of;
        if field.is_list {
            return json.deserialize_seq(self);
        }
        if field.is_map {
            return json.deserialize_map(self);
        }
        let plan = self.settings.plans.within(field);
        let item = Item {
            field,
            plan: plan.as_deref(),
            omits_default: !field.has_presence,
        };
        self.with(&item).deserialize(json).map(drop)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        let (field, before, plan) = (self.of, self.out.len(), self.settings.plans.within(self.of));
        let item = Item {
            field,
            plan: plan.as_deref(),
            omits_default: false,
        };
        let packed = field
            .is_packed
            .then(|| self.open(field.number, WireType::LengthDelimited));
        while list.next_element_seed(self.with(&item))?.is_some() {}
        if let Some(start) = packed {
            self.close_unless_empty(field.number, before, start);
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<(), A::Error> {
        let (number, plans) = (self.of.number, self.settings.plans);
        let entry = plans
            .within(self.of)
            .ok_or_else(|| Error::custom("a map has no entries"))?;
        let (keys, field) = entry.pair().map_err(Error::custom)?;
        let plan = plans.within(field);
        let value = Item {
            field,
            plan: plan.as_deref(),
            omits_default: false,
        };
        let mut seen = HashSet::<SmallVec<u8, 16>, RandomState>::default();
        while let Some(name) = object.next_key_seed(Name)? {
            let (before, start) = (self.out.len(), self.open(number, WireType::LengthDelimited));
            let key = self.open(keys.number, keys.wire);
            scalar::encode(&keys.kind, &name, keys.kind == Kind::String, self.out)
                .ok_or_else(|| Error::custom(format!("invalid key '{name}'")))?;
            let is_new = seen.insert(SmallVec::from(&self.out[key..]));
            self.close(keys.number, keys.wire, key);
            if object.next_value_seed(self.with(&value))? {
                self.close(number, WireType::LengthDelimited, start);
            } else {
                self.out.truncate(before);
            }
            if !is_new {
                return Err(given_twice(&name));
            }
        }
        Ok(())
    }
}

/// Reads a key of an object, without a copy unless it has an escape.
struct Name;

impl<'de> DeserializeSeed<'de> for Name {
    type Value = Cow<'de, str>;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        json.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for Name {
    type Value = Cow<'de, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    #[inline]
    fn visit_borrowed_str<E: Error>(self, name: &'de str) -> Result<Self::Value, E> {
        Ok(Cow::Borrowed(name))
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        Ok(Cow::Owned(name.to_owned()))
    }
}

fn given_twice<E: Error>(name: &str) -> E {
    E::custom(format!("'{name}' is given twice"))
}

/// Levels of messages after which a new deserializer reads on. serde_json stops at 128 brackets, and a message in a list takes two.
const DESERIALIZER_DEPTH: u8 = 50;
