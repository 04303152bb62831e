//! Descriptors of services, in the form that the conversion needs.

use prost_reflect::{DescriptorPool, MethodDescriptor};

use super::{editions::decode_file, linkable::flatten_imports};
use crate::{
    encoding::Originals,
    message::{Result, ServiceDescriptor, Status, file_descriptor_set},
};

/// Returns the descriptors of services, of their messages, and of protobuf's well-known types.
///
/// # Errors
/// Returns `INTERNAL` if two types of a package have the same name, or if the descriptor set of a service does not match the service.
pub fn descriptors(services: &[&ServiceDescriptor]) -> Result<DescriptorPool> {
    let mut files =
        file_descriptor_set(services).map_err(|error| Status::internal(error.to_string()))?;
    let originals = Originals::new(services.iter().filter_map(|it| it.file_descriptor_set));
    for file in &mut files.file {
        *file = decode_file(&originals.encode(file))
            .map_err(|status| Status::internal(status.message().to_owned()))?;
    }
    flatten_imports(&mut files.file);
    let mut pool = DescriptorPool::global();
    pool.add_file_descriptor_set(files)
        .map_err(|error| Status::internal(error.to_string()))?;
    Ok(pool)
}

/// Returns the method with a path such as `/demo.v1.Greeter/Greet`.
#[must_use]
pub fn find_method(pool: &DescriptorPool, path: &str) -> Option<MethodDescriptor> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    pool.get_service_by_name(service)?
        .methods()
        .find(|method| method.name() == name)
}
