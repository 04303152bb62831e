//! Descriptors of protobuf's well-known types, as far as fields and wrappers use them.
//!
//! `wellknown.bin` is the descriptor set that protox compiles from the files of protobuf, which Google has published under the BSD licence.
//! The test `tests/framework/message/wellknown.rs` compares the two.

use std::sync::LazyLock;

use prost::Message as _;
use prost_types::{
    DescriptorProto, FileDescriptorProto, FileDescriptorSet, field_descriptor_proto::Type,
};

/// Returns the descriptors of all files.
pub(super) fn files() -> &'static [FileDescriptorProto] {
    static SET: LazyLock<FileDescriptorSet> = LazyLock::new(|| {
        FileDescriptorSet::decode(&include_bytes!("wellknown.bin")[..])
            .expect("the embedded set is valid")
    });
    &SET.file
}

/// Returns the descriptor of a file, such as `google/protobuf/duration.proto`.
pub(super) fn file(name: &str) -> Option<FileDescriptorProto> {
    files().iter().find(|file| file.name() == name).cloned()
}

/// Returns the file that declares the type with this full name, such as `google.protobuf.Duration`.
pub(super) fn file_of(full_name: &str) -> Option<&'static str> {
    find(full_name).map(|(file, _)| file)
}

/// Returns the scalar in a wrapper type, or `Some(None)` for `Empty`. Returns `None` for all other types.
pub(super) fn wrapped(full_name: &str) -> Option<Option<Type>> {
    let (file, message) = find(full_name)?;
    let is_wrapper = matches!(
        file,
        "google/protobuf/wrappers.proto" | "google/protobuf/empty.proto"
    );
    is_wrapper.then(|| message.field.first().map(|field| field.r#type()))
}

/// Returns whether a message has the name and the fields of `Duration` or `Timestamp`.
pub(super) fn is_time(message: &DescriptorProto) -> bool {
    let fields = message.field.iter();
    let fields = fields.map(|field| (field.name(), field.r#type()));
    matches!(message.name(), "Duration" | "Timestamp")
        && fields.eq([("seconds", Type::Int64), ("nanos", Type::Int32)])
}

/// Returns the message with this full name, and the name of its file.
fn find(full_name: &str) -> Option<(&'static str, &'static DescriptorProto)> {
    let name = full_name.strip_prefix("google.protobuf.")?;
    files().iter().find_map(|file| {
        let mut messages = file.message_type.iter();
        Some((
            file.name(),
            messages.find(|message| message.name() == name)?,
        ))
    })
}
