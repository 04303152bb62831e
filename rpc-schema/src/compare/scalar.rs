//! Compares scalar types: first their wire formats, and then the ranges of their values.

use prost_types::field_descriptor_proto::Type;

use super::breaks::Whom;

/// Returns the consequence of changing a type from `old` to `new`, or `None` if the types are equal.
///
/// `field` compares the definitions of messages and enums.
pub(super) fn change(old: Type, new: Type) -> Option<(Whom, String)> {
    use Type::{Bool, Bytes, Enum, Int32, Int64, String, Uint32, Uint64};
    if old == new {
        return None;
    }
    if wire(old) != wire(new) {
        return Some((
            Whom::Running,
            format!(
                "the wire formats differ ({} and {}): peers with the other type skip the field or reject the message",
                wire(old),
                wire(new)
            ),
        ));
    }
    let running = |effect: &str| Some((Whom::Running, effect.to_owned()));
    match (old, new) {
        (Int32 | Int64 | Uint32 | Uint64, Int32 | Int64 | Uint32 | Uint64) => Some((
            Whom::Running,
            format!(
                "the wire format is the same, and values in the range of both types are read correctly; but {}",
                beyond(old, new)
            ),
        )),
        (Bool, _) | (_, Bool) => {
            running("the wire format is the same, but every number except 0 is read as true, and true as 1")
        }
        (Enum, Int32) | (Int32, Enum) => Some((
            Whom::Text,
            "the bytes are the same, but JSON contains the name of a value where the other side expects a number".to_owned(),
        )),
        (Enum, _) | (_, Enum) => {
            running("the wire format is the same, but values of an enum are signed 32-bit numbers")
        }
        (Bytes, String) | (String, Bytes) => running(
            "the wire format is the same, but peers that expect a string reject data that is not UTF-8, and JSON contains bytes as base64",
        ),
        (Type::Fixed32 | Type::Sfixed32, _)
        | (Type::Fixed64 | Type::Sfixed64, _)
        | (Type::Sint32 | Type::Sint64, _) => running(
            "the wire format is the same, but values outside of the range of one type are read as other values",
        ),
        _ => running("the wire format is the same, but the values have another meaning"),
    }
}

/// Describes the handling of numbers outside of the range of one type.
fn beyond(old: Type, new: Type) -> &'static str {
    let bits = |of| {
        if matches!(of, Type::Int32 | Type::Uint32) {
            32
        } else {
            64
        }
    };
    if bits(old) == bits(new) {
        "negative numbers and very large numbers are confused with each other"
    } else {
        "numbers that do not fit in 32 bits are truncated by the side with the smaller type"
    }
}

/// Returns the wire format of a type.
fn wire(of: Type) -> &'static str {
    match of {
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => {
            "varint"
        }
        Type::Sint32 | Type::Sint64 => "zigzag varint",
        Type::Fixed32 | Type::Sfixed32 => "fixed 32 bits",
        Type::Fixed64 | Type::Sfixed64 => "fixed 64 bits",
        Type::Float => "a float of 32 bits",
        Type::Double => "a float of 64 bits",
        Type::String | Type::Bytes => "bytes with a length",
        Type::Message => "a message",
        Type::Group => "a group",
    }
}

/// Returns the name of a scalar type in a `.proto` file.
pub(super) fn name(of: Type) -> &'static str {
    match of {
        Type::Double => "double",
        Type::Float => "float",
        Type::Int64 => "int64",
        Type::Uint64 => "uint64",
        Type::Int32 => "int32",
        Type::Fixed64 => "fixed64",
        Type::Fixed32 => "fixed32",
        Type::Bool => "bool",
        Type::String => "string",
        Type::Bytes => "bytes",
        Type::Uint32 => "uint32",
        Type::Sfixed32 => "sfixed32",
        Type::Sfixed64 => "sfixed64",
        Type::Sint32 => "sint32",
        Type::Sint64 => "sint64",
        Type::Message => "message",
        Type::Group => "group",
        Type::Enum => "enum",
    }
}

/// Returns whether a repeated field of this type can be packed: one length, followed by all values.
pub(super) fn packs(of: Type) -> bool {
    !matches!(of, Type::String | Type::Bytes | Type::Message | Type::Group)
}
