//! Expresses a file with an edition in the terms of prost, which knows only proto2 and proto3.
//!
//! prost applies labels, groups and defaults in both syntaxes, but only proto3 has implicit presence.
//! The result is therefore a proto3 file that protoc would refuse. Only prost reads it.

use std::collections::HashSet;

use prost_build::Config;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    field_descriptor_proto::{Label, Type},
};
use protox::prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use crate::{error::Error, file::SchemaFile, options};

/// Returns the encoding of a file with a syntax that a pool of prost-reflect accepts.
pub(crate) fn for_pool(file: &SchemaFile) -> Result<Vec<u8>, Error> {
    let why = match (file.proto.syntax.as_deref(), file.recent.edition) {
        (None | Some("proto2" | "proto3"), _) => return Ok(file.encoded.clone()),
        (Some(""), _) | (Some("editions"), EDITION_2023..=EDITION_2026) => {
            // The last value of a field counts, and 12 is the tag of `syntax`.
            let mut encoded = file.encoded.clone();
            prost::encoding::string::encode(12, &"proto2".to_owned(), &mut encoded);
            return Ok(encoded);
        }
        (Some("editions"), 0) => {
            "the edition is missing, as after decoding with prost; \
             pass the output of protoc to `compile_descriptors`"
        }
        _ => "only proto2, proto3 and the editions 2023 to 2026 are supported",
    };
    Err(Error(format!("{:?}: {why}", file.name())))
}

/// Applies the features of `file` to its copy `proto`.
pub(crate) fn lower(file: &FileDescriptor, proto: &mut FileDescriptorProto, prost: &mut Config) {
    proto.syntax = Some("proto3".to_owned());
    for (message, proto) in file.messages().zip(&mut proto.message_type) {
        lower_message(&message, proto, prost);
    }
}

/// Returns whether a field outside of a oneof becomes an `Option`, in any syntax.
pub(crate) fn is_optional(field: &FieldDescriptor) -> bool {
    match feature(field, "field_presence") {
        Some(IMPLICIT) if field.kind().as_message().is_none() => false,
        Some(LEGACY_REQUIRED) => false,
        _ => field.supports_presence() && !field.is_required(),
    }
}

fn lower_message(message: &MessageDescriptor, proto: &mut DescriptorProto, prost: &mut Config) {
    // Features do not change the encoding of maps.
    if message.is_map_entry() {
        return;
    }
    for proto in &mut proto.field {
        if let Some(field) = message.get_field_by_name(proto.name())
            && !field.is_map()
        {
            lower_field(&field, proto, prost);
        }
    }
    for (nested, proto) in message.child_messages().zip(&mut proto.nested_type) {
        lower_message(&nested, proto, prost);
    }
}

fn lower_field(field: &FieldDescriptor, proto: &mut FieldDescriptorProto, prost: &mut Config) {
    if proto.r#type() == Type::Message && feature(field, "message_encoding") == Some(DELIMITED) {
        proto.set_type(Type::Group);
        // prost does not follow groups when it looks for recursion.
        if is_recursive(field) {
            prost.boxed(options::prost_path(field));
        }
    }
    if field.is_list() {
        let is_packed = feature(field, "repeated_field_encoding") != Some(EXPANDED);
        proto.options.get_or_insert_default().packed = Some(is_packed);
    } else if feature(field, "field_presence") == Some(LEGACY_REQUIRED) {
        proto.set_label(Label::Required);
    } else if proto.oneof_index.is_none() {
        proto.proto3_optional = Some(is_optional(field));
    }
}

/// Returns a feature that a field sets or inherits. protoc allows the features of fields only on
/// fields and on files.
fn feature(field: &FieldDescriptor, name: &str) -> Option<i32> {
    let scopes = [field.options(), field.parent_file().options()];
    scopes.iter().find_map(|scope| {
        let mut features = options::standard(scope, "features")?;
        let value = features.as_message_mut()?.take_field_by_name(name)?;
        value.as_enum_number()
    })
}

/// Returns whether a field contains its own message, outside of lists and maps.
fn is_recursive(field: &FieldDescriptor) -> bool {
    let (mut open, mut seen) = (vec![field.clone()], HashSet::new());
    while let Some(next) = open.pop() {
        if let Kind::Message(message) = next.kind()
            && !(next.is_list() || next.is_map())
            && seen.insert(message.full_name().to_owned())
        {
            open.extend(message.fields());
        }
    }
    seen.contains(field.parent_message().full_name())
}

// Values of the enums in `descriptor.proto`. All these editions have the same defaults: explicit
// presence, packed lists and length prefixes.
const EDITION_2023: i32 = 1000;
const EDITION_2026: i32 = 1002;
const IMPLICIT: i32 = 2;
const LEGACY_REQUIRED: i32 = 3;
const EXPANDED: i32 = 2;
const DELIMITED: i32 = 2;
