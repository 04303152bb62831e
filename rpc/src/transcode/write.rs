//! [`Json`]: writes a decoded message as JSON.
//!
//! The serializer of prost-reflect drops negative zero, writes `null` for a wrapped NaN, refuses an
//! empty `Any`, and knows no editions.

use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use prost_reflect::{DynamicMessage, Kind, MapKey, ReflectMessage as _, Value};
use serde::{
    Serialize, Serializer,
    ser::{Error as _, SerializeMap},
};

use super::{
    cbor,
    field::{Form, content_type, has_presence, is_default},
};

/// A message, or a value with its type.
pub(super) struct Json<T> {
    pub(super) of: T,
    pub(super) emits_defaults: bool,
    pub(super) expands_cbor: bool,
}

impl<T> Json<T> {
    const fn with<U>(&self, of: U) -> Json<U> {
        Json {
            of,
            emits_defaults: self.emits_defaults,
            expands_cbor: self.expands_cbor,
        }
    }
}

impl Json<&DynamicMessage> {
    fn fields<M: SerializeMap>(&self, out: &mut M) -> Result<(), M::Error> {
        for field in self.of.descriptor().fields() {
            let is_written = if has_presence(&field) {
                self.of.has_field(&field)
            } else {
                self.emits_defaults || !is_default(&field, &self.of.get_field(&field))
            };
            if is_written {
                let value = self.of.get_field(&field);
                out.serialize_entry(field.json_name(), &self.with((&*value, &field.kind())))?;
            }
        }
        for (field, value) in self.of.extensions() {
            out.serialize_entry(field.json_name(), &self.with((value, &field.kind())))?;
        }
        Ok(())
    }

    fn any<M: SerializeMap>(&self, out: &mut M) -> Result<(), M::Error> {
        let any: prost_types::Any = self.of.transcode_to().map_err(M::Error::custom)?;
        if any == prost_types::Any::default() {
            return Ok(());
        }
        let content =
            content_type(&self.of.descriptor(), &any.type_url).map_err(M::Error::custom)?;
        let content = DynamicMessage::decode(content, &*any.value).map_err(M::Error::custom)?;
        out.serialize_entry("@type", &any.type_url)?;
        match Form::of(&content.descriptor()) {
            Form::Object => self.with(&content).fields(out),
            _ => out.serialize_entry("value", &self.with(&content)),
        }
    }
}

impl Serialize for Json<&DynamicMessage> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        if self.expands_cbor
            && cbor::is_cbor(&self.of.descriptor())
            && let Some(Value::Bytes(bytes)) = self.of.get_field_by_number(1).as_deref()
        {
            return cbor::write(bytes, out);
        }
        let entries = match Form::of(&self.of.descriptor()) {
            Form::Object => Self::fields,
            Form::Any => Self::any,
            Form::Wrapper(field) => {
                return self
                    .with((&*self.of.get_field(&field), &field.kind()))
                    .serialize(out);
            }
            Form::Time if !has_valid_nanos(self.of) => {
                return Err(S::Error::custom(
                    "the nanoseconds of a time are out of range",
                ));
            }
            Form::Time | Form::Other => return self.of.serialize(out),
        };
        let mut object = out.serialize_map(None)?;
        entries(self, &mut object)?;
        object.end()
    }
}

impl Serialize for Json<(&Value, &Kind)> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let (value, kind) = self.of;
        match value {
            Value::Bool(value) => value.serialize(out),
            Value::I32(number) => number.serialize(out),
            Value::U32(number) => number.serialize(out),
            Value::I64(number) => out.collect_str(number),
            Value::U64(number) => out.collect_str(number),
            Value::F32(number) if number.is_finite() => number.serialize(out),
            Value::F64(number) if number.is_finite() => number.serialize(out),
            Value::F32(number) => not_finite((*number).into()).serialize(out),
            Value::F64(number) => not_finite(*number).serialize(out),
            Value::String(text) => text.serialize(out),
            Value::Bytes(bytes) => out.collect_str(&Base64Display::new(bytes, &STANDARD)),
            Value::EnumNumber(number) => {
                match kind.as_enum().and_then(|it| it.get_value(*number)) {
                    Some(named) if named.full_name() == "google.protobuf.NULL_VALUE" => {
                        out.serialize_none()
                    }
                    Some(named) => named.name().serialize(out),
                    None => number.serialize(out),
                }
            }
            Value::Message(message) => self.with(message).serialize(out),
            Value::List(items) => out.collect_seq(items.iter().map(|it| self.with((it, kind)))),
            Value::Map(entries) => {
                let field = kind.as_message().and_then(|entry| entry.get_field(2));
                let kind = field
                    .ok_or_else(|| S::Error::custom("a map has no values"))?
                    .kind();
                out.collect_map(
                    entries
                        .iter()
                        .map(|(key, value)| (text(key), self.with((value, &kind)))),
                )
            }
        }
    }
}

/// Checks a `Duration` or a `Timestamp`, which prost-reflect would normalize.
fn has_valid_nanos(time: &DynamicMessage) -> bool {
    time.transcode_to()
        .is_ok_and(|prost_types::Duration { seconds, nanos }| {
            let sign = if time.descriptor().name() == "Duration" {
                seconds.signum()
            } else {
                1
            };
            nanos.unsigned_abs() < 1_000_000_000 && sign * i64::from(nanos) >= 0
        })
}

fn not_finite(number: f64) -> &'static str {
    match number {
        f64::INFINITY => "Infinity",
        f64::NEG_INFINITY => "-Infinity",
        _ => "NaN",
    }
}

fn text(key: &MapKey) -> String {
    match key {
        MapKey::String(text) => text.clone(),
        MapKey::Bool(value) => value.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
    }
}
