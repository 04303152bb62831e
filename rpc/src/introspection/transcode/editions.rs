//! [`decode_file`]: expresses protobuf editions in proto2, because prost-reflect knows no editions.
//!
//! | feature | becomes |
//! |---|---|
//! | `message_encoding = DELIMITED` | a group |
//! | `repeated_field_encoding` | the option `packed` |
//! | `field_presence = LEGACY_REQUIRED` | a required field |
//! | `field_presence = IMPLICIT` | an option of each field, which [`is_implicit`] reads |
//!
//! The other features decide which values and schemas are valid, but not how values are encoded.

use prost::Message as _;
use prost_reflect::{FieldDescriptor, Syntax};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
    field_descriptor_proto::{Label, Type},
    uninterpreted_option::NamePart,
};

use super::linkable::{has_deep_option, has_similar_fields, separate_json_names};
use crate::{
    encoding::MAX_DEPTH,
    message::{Result, Status},
};

/// Decodes a `FileDescriptorProto` for a pool of prost-reflect. A file with an edition becomes a
/// proto2 file for which a [`Transcoder`](super::Transcoder) reads and writes the same bytes. Fields with the same JSON name,
/// which proto2 allows, get their declared names in JSON.
///
/// # Errors
/// Returns `INVALID_ARGUMENT` if the file is malformed or has an unknown syntax or edition.
pub fn decode_file(encoded: &[u8]) -> Result<FileDescriptorProto> {
    let malformed = |error| Status::invalid_argument(format!("malformed descriptor: {error}"));
    let mut file = FileDescriptorProto::decode(encoded).map_err(malformed)?;
    // prost-reflect panics while it reports an unknown syntax.
    if !matches!(file.syntax(), "" | "proto2" | "proto3" | "editions") {
        return Err(Status::invalid_argument(format!(
            "{:?} has the unknown syntax {:?}",
            file.name(),
            file.syntax()
        )));
    }
    if has_deep_option(&file) {
        return Err(Status::invalid_argument(format!(
            "{:?} has an uninterpreted option with more than {MAX_DEPTH} parts",
            file.name()
        )));
    }
    file.message_type.iter_mut().for_each(separate_json_names);
    // prost-reflect accepts similar names only in proto2.
    let lowers_proto3 =
        file.syntax() == "proto3" && file.message_type.iter().any(has_similar_fields);
    if file.syntax() != "editions" && !lowers_proto3 {
        drop_generator_features(&mut file);
        file.syntax.take_if(|syntax| syntax.is_empty());
        return Ok(file);
    }
    let lost = File::decode(encoded).map_err(malformed)?;
    if lost.edition > LAST_EDITION {
        return Err(Status::invalid_argument(format!(
            "{} has an edition after 2026, whose encoding is not known",
            file.name()
        )));
    }
    let features = lost.options.features.or(Features {
        presence: lowers_proto3.then_some(IMPLICIT),
        ..DEFAULTS
    });
    lower_extensions(&mut file.extension, &lost.extensions, features);
    let scope = match file.package() {
        "" => String::new(),
        package => format!(".{package}"),
    };
    for (message, lost) in file.message_type.iter_mut().zip(&lost.messages) {
        lower_message(&scope, message, lost, features);
    }
    drop_generator_features(&mut file);
    file.syntax = None;
    Ok(file)
}

/// Returns whether a field of a file from [`decode_file`] has implicit presence.
pub(super) fn is_implicit(field: &FieldDescriptor) -> bool {
    field.field_descriptor_proto().options.is_some()
        && field.parent_file().syntax() == Syntax::Proto2
        && field
            .options()
            .transcode_to::<FieldOptions>()
            .is_ok_and(|it| it.features.presence == Some(IMPLICIT))
}

/// Removes the features of code generators. prost-reflect refuses newer numbers, such as Go's.
fn drop_generator_features(file: &mut FileDescriptorProto) {
    file.extension
        .retain(|it| it.extendee() != ".google.protobuf.FeatureSet");
}

/// The decoder has limited the depth of the recursion.
fn lower_message(scope: &str, message: &mut DescriptorProto, lost: &Message, outer: Features) {
    let is_entry = |it: &DescriptorProto| it.options.as_ref().is_some_and(|it| it.map_entry());
    // Maps and their values always have a length prefix.
    if is_entry(message) {
        return;
    }
    let scope = format!("{scope}.{}", message.name());
    let features = lost.options.features.or(outer);
    for (field, own) in message.field.iter_mut().zip(&lost.fields) {
        let name = field.type_name();
        let name = name
            .strip_prefix(&scope)
            .and_then(|it| it.strip_prefix('.'))
            .unwrap_or(name);
        if message
            .nested_type
            .iter()
            .any(|it| is_entry(it) && it.name() == name)
        {
            continue;
        }
        let oneof = field
            .oneof_index
            .and_then(|at| lost.oneofs.get(at as usize));
        let outer = oneof.map_or(features, |it| it.options.features.or(features));
        lower_field(field, own.options.features.or(outer));
    }
    lower_extensions(&mut message.extension, &lost.extensions, features);
    for (nested, lost) in message.nested_type.iter_mut().zip(&lost.messages) {
        lower_message(&scope, nested, lost, features);
    }
}

fn lower_extensions(extensions: &mut [FieldDescriptorProto], lost: &[Field], outer: Features) {
    for (extension, own) in extensions.iter_mut().zip(lost) {
        lower_field(extension, own.options.features.or(outer));
    }
}

fn lower_field(field: &mut FieldDescriptorProto, features: Features) {
    let is_message = field.r#type() == Type::Message;
    if is_message && features.message == Some(DELIMITED) {
        field.set_type(Type::Group);
    }
    let is_explicit = is_message || field.oneof_index.is_some() || field.extendee.is_some();
    if field.label() == Label::Repeated {
        if !is_message && !matches!(field.r#type(), Type::String | Type::Bytes) {
            field
                .options
                .get_or_insert_default()
                .packed
                .get_or_insert_with(|| features.repeated == Some(PACKED));
        }
    } else if features.presence == Some(LEGACY_REQUIRED) {
        field.set_label(Label::Required);
    } else if features.presence == Some(IMPLICIT) && !is_explicit {
        let name = ["features", "field_presence"].map(|part| NamePart {
            name_part: part.to_owned(),
            is_extension: false,
        });
        let options = field.options.get_or_insert_default();
        options.uninterpreted_option.push(UninterpretedOption {
            name: name.into(),
            identifier_value: Some("IMPLICIT".to_owned()),
            ..UninterpretedOption::default()
        });
    }
}

// The parts of `descriptor.proto` that the types of prost lack, and the paths to them.

#[derive(prost::Message)]
struct File {
    #[prost(message, repeated, tag = "4")]
    messages: Vec<Message>,
    #[prost(message, repeated, tag = "7")]
    extensions: Vec<Field>,
    #[prost(message, required, tag = "8")]
    options: FileOptions,
    #[prost(int32, tag = "14")]
    edition: i32,
}

#[derive(prost::Message)]
struct Message {
    #[prost(message, repeated, tag = "2")]
    fields: Vec<Field>,
    #[prost(message, repeated, tag = "3")]
    messages: Vec<Self>,
    #[prost(message, repeated, tag = "6")]
    extensions: Vec<Field>,
    #[prost(message, required, tag = "7")]
    options: MessageOptions,
    #[prost(message, repeated, tag = "8")]
    oneofs: Vec<Oneof>,
}

#[derive(prost::Message)]
struct Oneof {
    #[prost(message, required, tag = "2")]
    options: OneofOptions,
}

#[derive(prost::Message)]
struct Field {
    #[prost(message, required, tag = "8")]
    options: FieldOptions,
}

#[derive(prost::Message)]
struct FileOptions {
    #[prost(message, required, tag = "50")]
    features: Features,
}

#[derive(prost::Message)]
struct MessageOptions {
    #[prost(message, required, tag = "12")]
    features: Features,
}

#[derive(prost::Message)]
struct OneofOptions {
    #[prost(message, required, tag = "1")]
    features: Features,
}

#[derive(prost::Message)]
struct FieldOptions {
    #[prost(message, required, tag = "21")]
    features: Features,
}

#[derive(Clone, Copy, prost::Message)]
struct Features {
    #[prost(int32, optional, tag = "1")]
    presence: Option<i32>,
    #[prost(int32, optional, tag = "3")]
    repeated: Option<i32>,
    #[prost(int32, optional, tag = "5")]
    message: Option<i32>,
}

impl Features {
    /// Inherits the features that are not set.
    fn or(self, outer: Self) -> Self {
        Self {
            presence: self.presence.or(outer.presence),
            repeated: self.repeated.or(outer.repeated),
            message: self.message.or(outer.message),
        }
    }
}

const IMPLICIT: i32 = 2;
const LEGACY_REQUIRED: i32 = 3;
const PACKED: i32 = 1;
const DELIMITED: i32 = 2;

/// The defaults in which the editions up to [`LAST_EDITION`] differ from proto2.
const DEFAULTS: Features = Features {
    presence: None,
    repeated: Some(PACKED),
    message: None,
};

/// `EDITION_2026`.
const LAST_EDITION: i32 = 1002;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_syntax_is_refused() {
        decode_file(b"\x62\x06proto3").unwrap();
        let status = decode_file(b"\x62\x06proto4").unwrap_err();
        assert!(status.message().contains("unknown syntax"), "{status}");
    }
}
