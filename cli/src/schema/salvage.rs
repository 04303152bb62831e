//! [`salvage`]: JSON for messages with values that proto3 JSON cannot represent, such as an `Any` of an unknown type.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use blixard_rpc::transcode::Transcoder;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MapKey, ReflectMessage as _, Value as Field};
use serde_json::{Value, json};

/// Converts a message, and replaces each such value with the reason and its encoding.
pub(super) fn salvage(message: &DynamicMessage) -> Value {
    let error = match to_json(message) {
        Ok(json) => return json,
        Err(error) => error,
    };
    let raw = || json!({ "@error": error, "@base64": STANDARD.encode(message.encode_to_vec()) });
    if message.descriptor().package_name() == "google.protobuf" {
        return raw();
    }
    let (mut scalars, mut nested) = (message.clone(), Vec::new());
    for (field, value) in message.fields() {
        if let Some(json) = messages(value) {
            scalars.clear_field(&field);
            nested.push((field.json_name().to_owned(), json));
        }
    }
    match to_json(&scalars) {
        Ok(Value::Object(scalars)) => scalars.into_iter().chain(nested).collect(),
        _ => raw(),
    }
}

fn to_json(message: &DynamicMessage) -> Result<Value, String> {
    let json = Transcoder::new(message.descriptor())
        .expand_cbor(true)
        .to_json(message.encode_to_vec().into());
    let json = json.map_err(|status| status.message().to_owned())?;
    serde_json::from_str(&json).map_err(|error| error.to_string())
}

/// Converts a field if it contains messages.
fn messages(field: &Field) -> Option<Value> {
    match field {
        Field::Message(message) => Some(salvage(message)),
        Field::List(items) => items.iter().map(messages).collect(),
        Field::Map(entries) => entries
            .iter()
            .map(|(key, value)| Some((text(key), messages(value)?)))
            .collect(),
        _ => None,
    }
}

fn text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}
