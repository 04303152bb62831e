//! Properties of fields and messages that decide their JSON form.

use prost_reflect::{FieldDescriptor, MessageDescriptor, Value};

use super::editions::is_implicit;

/// JSON form of a message.
pub(super) enum Form {
    /// An object with the fields.
    Object,
    Any,
    /// The value of the only field.
    Wrapper(FieldDescriptor),
    /// The text of a `Timestamp` or a `Duration`.
    Time,
    /// A form that prost-reflect converts without loss.
    Other,
}

impl Form {
    pub(super) fn of(message: &MessageDescriptor) -> Self {
        let name = message.full_name().strip_prefix("google.protobuf.");
        match name.unwrap_or_default() {
            "Any" => Self::Any,
            "Timestamp" | "Duration" => Self::Time,
            "FieldMask" | "Struct" | "ListValue" | "Value" => Self::Other,
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
            | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue" => {
                let scalar = message
                    .get_field(1)
                    .filter(|it| it.kind().as_message().is_none());
                scalar.map_or(Self::Object, Self::Wrapper)
            }
            _ => Self::Object,
        }
    }
}

/// Returns the type of the content of `any`.
pub(super) fn content_type(
    any: &MessageDescriptor,
    url: &str,
) -> Result<MessageDescriptor, String> {
    let (_, name) = url
        .rsplit_once('/')
        .ok_or_else(|| format!("the type URL '{url}' contains no '/'"))?;
    // The command line recognizes this text, and requests the type from the server.
    any.parent_pool()
        .get_message_by_name(name)
        .ok_or_else(|| format!("message '{name}' not found"))
}

/// Returns whether a field distinguishes its default value from no value.
pub(super) fn has_presence(field: &FieldDescriptor) -> bool {
    field.supports_presence() && !is_implicit(field)
}

/// Returns whether a field without presence omits this value. Negative zero is a value of its own.
pub(super) fn is_default(field: &FieldDescriptor, value: &Value) -> bool {
    match value {
        Value::F32(number) => number.to_bits() == 0,
        Value::F64(number) => number.to_bits() == 0,
        _ => value.is_default_for_field(field),
    }
}
