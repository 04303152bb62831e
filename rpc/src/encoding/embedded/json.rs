//! [`Json`]: a wrapper that makes any serde type a value of a message.

use std::ops::{Deref, DerefMut};

use prost::encoding::WireType;
use prost_types::field_descriptor_proto::Type;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned, ser};

use super::{
    cbor::check_json,
    format::{EMBEDDED, FormatVisitor, explained},
    meter::{Syntax, lend, measured, metered},
    nulled::nulled,
    recipient::Recipient,
};
use crate::encoding::{
    DecodeError, Input, Output, Schema, Value, ValueType,
    encode::{refuse, slice},
    outline::Nature,
};

/// Sends any serde type as JSON text, which every language can read. Prefer [`#[message]`](macro@crate::message) for your own types. In
/// the `.proto` file, the value is a `string`.
///
/// The wrapper can be an argument, a result, the item of a stream, or a field. Versions of `T` are compatible by the
/// [rules for serde types](crate::guide::messages#versions-of-a-serde-type). A missing field is read as `null`. A value that JSON would
/// change fails its call: NaN, an infinity, and a `Some` around a value that is written as `null`, such as `Some(None)`.
///
/// The value counts towards the [limits](mod@crate::message#limits) of its message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json<T>(pub T);

impl<T> From<T> for Json<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl<T> Deref for Json<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for Json<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<T: Serialize> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(out)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        T::deserialize(input).map(Self)
    }
}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Send + 'static> Value for Json<T> {
    const WIRE: WireType = WireType::LengthDelimited;

    fn is_default(&self) -> bool {
        false
    }

    fn put(&self, out: &mut Output<'_>) {
        write(&self.0).map_or_else(refuse, |bytes| slice(&bytes, out));
    }

    fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        let bytes = input.slice()?;
        lend(input.budget(), || decode(bytes))
    }

    fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError> {
        lend(input.budget(), || decode(&[]))
    }

    fn value_type(_: &mut Schema) -> ValueType {
        ValueType::scalar(Type::String, "Json").with(Nature::Json)
    }

    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        if out.is_human_readable() {
            return self.0.serialize(out);
        }
        let bytes = write(&self.0).inspect_err(|why| refuse(why));
        out.serialize_bytes(&bytes.map_err(ser::Error::custom)?)
    }

    fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        if input.is_human_readable() {
            return T::deserialize(input).map(Self);
        }
        input.deserialize_newtype_struct(EMBEDDED, FormatVisitor(decode))
    }
}

fn write<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, &'static str> {
    let text = serde_json::to_vec(value).map_err(
        |_| "a value has no form in JSON, for example a map whose keys are neither strings nor numbers",
    )?;
    let has_null = str::from_utf8(&text).is_ok_and(|it| it.contains("null"));
    let written = if has_null { nulled(value) } else { 0 };
    // A type can restore such values with functions of its own, so only reading the text proves a loss.
    if written > 0 && !serde_json::from_slice(&text).is_ok_and(|it: T| nulled(&it) == written) {
        return Err(
            "JSON has only `null` for NaN, an infinity, or a `Some` around a value such as `None`, so the value would arrive \
             changed: use `#[convert(serde)]` or a `#[message]` type",
        );
    }
    Ok(text)
}

/// Decodes a value within the budget that the caller has lent.
fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<Json<T>, DecodeError> {
    let text = if bytes.is_empty() { b"null" } else { bytes };
    measured(Syntax::Json, text, decode_text)
}

fn decode_text<T: Serialize + DeserializeOwned>(text: &[u8]) -> Result<Json<T>, DecodeError> {
    Recipient::current().complete(|recipient, start| {
        let (value, may_drop) = recipient.watch(|| read::<T>(text));
        let value = value?;
        if !may_drop || serde_json::to_vec(&value).is_ok_and(|it| it == text) {
            return Ok(Json(value));
        }
        drop(value);
        check_json::<T>(text, recipient, start)?;
        start.restore()?;
        read(text).map(Json)
    })
}

fn read<T: DeserializeOwned>(text: &[u8]) -> Result<T, DecodeError> {
    let mut input = serde_json::Deserializer::from_slice(text);
    // `metered` limits the depth, and names that limit.
    input.disable_recursion_limit();
    let value = metered(&mut input);
    let value = value.and_then(|value| input.end().map(|()| value));
    value.map_err(|error| explained("invalid JSON", &error))
}
