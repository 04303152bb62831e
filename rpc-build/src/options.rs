//! Reads the options that the types of prost lack, and addresses the settings that apply them.

use prost::Message as _;
use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, ReflectMessage as _, Value,
};

/// Returns an option if it is set. The schema's own `descriptor.proto` may be too old to know it.
pub(crate) fn standard(options: &DynamicMessage, name: &str) -> Option<Value> {
    let declared =
        DescriptorPool::global().get_message_by_name(options.descriptor().full_name())?;
    DynamicMessage::decode(declared, &*options.encode_to_vec())
        .ok()?
        .take_field_by_name(name)
}

/// Returns the path that selects a field in the settings of prost.
pub(crate) fn prost_path(field: &FieldDescriptor) -> String {
    match field.containing_oneof().filter(|it| !it.is_synthetic()) {
        Some(oneof) => format!(".{}.{}", oneof.full_name(), field.name()),
        None => format!(".{}", field.full_name()),
    }
}
