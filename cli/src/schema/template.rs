//! [`template`]: an empty message that shows all fields.

use std::cell::Cell;

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};

/// Returns a message in which nested messages and optional fields are set. Lists and maps have one item, and a `oneof` has its first field.
pub(crate) fn template(message: &MessageDescriptor) -> DynamicMessage {
    fill(message, &[], &Cell::new(MAX_MESSAGES))
}

fn fill(descriptor: &MessageDescriptor, parents: &[&str], left: &Cell<usize>) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    if [
        "google.protobuf.FieldMask",
        "google.protobuf.Struct",
        "google.protobuf.ListValue",
    ]
    .contains(&descriptor.full_name())
    {
        return message;
    }
    let parents = [parents, &[descriptor.full_name()]].concat();
    for field in descriptor.fields() {
        let is_taken = field
            .containing_oneof()
            .is_some_and(|oneof| oneof.fields().any(|it| message.has_field(&it)));
        if !is_taken && let Some(value) = value_of(&field, &parents, left) {
            // Fails only for schemas that protoc would reject.
            let _ = message.try_set_field(&field, value);
        }
    }
    message
}

fn value_of(field: &FieldDescriptor, parents: &[&str], left: &Cell<usize>) -> Option<Value> {
    let value = match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let key = Value::default_value(&entry.map_entry_key_field().kind()).into_map_key()?;
            return Some(Value::Map(
                [(
                    key,
                    value_of(&entry.map_entry_value_field(), parents, left)?,
                )]
                .into(),
            ));
        }
        Kind::Message(message) => {
            // An `Any` has no empty form in JSON.
            if parents.contains(&message.full_name())
                || parents.len() >= MAX_LEVELS
                || message.full_name() == "google.protobuf.Any"
            {
                return None;
            }
            left.set(left.get().checked_sub(1)?);
            Value::Message(fill(&message, parents, left))
        }
        kind => Value::default_value(&kind),
    };
    Some(if field.is_list() {
        Value::List(vec![value])
    } else {
        value
    })
}

/// Limits of the nested messages in a template. Their number can grow exponentially with the size of a schema.
const MAX_MESSAGES: usize = 1000;
const MAX_LEVELS: usize = 16;
