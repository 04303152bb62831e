//! Selects the files that describe services: one per package, or the existing file of a service.

use std::sync::Arc;

use prost::Message as _;
use prost_types::{
    FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto,
};

use super::{
    descriptor::{ServiceInfo, Unknown, describe},
    descriptor_set::DescriptorSet,
    error::SchemaError,
    print::print,
    types::Schema,
    wellknown,
};

/// Describes a service and all its messages in a file. If the descriptor set of the service already declares it, returns that file.
///
/// # Errors
/// Fails if two types have the same name, or if the descriptor set does not match the service.
pub(crate) fn file(service: &ServiceInfo) -> Result<FileDescriptorProto, SchemaError> {
    let service = Service::of(service)?;
    match service.declared() {
        Some(file) => Ok(file.clone()),
        None => describe_package(&[service], Unknown::Declared),
    }
}

/// Returns the `.proto` file of a service.
///
/// # Errors
/// Returns the same errors as [`file()`]. Also fails if an existing `.proto` file declares the service.
pub(crate) fn text(service: &ServiceInfo) -> Result<String, SchemaError> {
    let service = Service::of(service)?;
    match service.declared() {
        Some(file) => Err(SchemaError::descriptor_set(
            service.info.name,
            format!(
                "the service is declared in {} already: that is its .proto",
                file.name()
            ),
        )),
        None => Ok(print(&describe_package(&[service], Unknown::Named)?)),
    }
}

/// Returns the names and contents of the `.proto` files of services, one per package. Omits services that an existing `.proto` file
/// declares.
///
/// # Errors
/// Returns the same errors as [`file()`]. Also fails if prost generated a type from an unknown `.proto` file.
pub(crate) fn texts(services: &[ServiceInfo]) -> Result<Vec<(String, String)>, SchemaError> {
    packages(services)?
        .iter()
        .map(|services| describe_package(services, Unknown::Refused))
        .map(|file| file.map(|file| (file.name().to_owned(), print(&file))))
        .collect()
}

/// Describes services. The services of a package are in one file, because they may share messages. Each file comes after its imports.
///
/// # Errors
/// Returns the same errors as [`file()`]. Also fails if two different files have the same name.
pub(crate) fn file_set(services: &[ServiceInfo]) -> Result<FileDescriptorSet, SchemaError> {
    let mut set = FileDescriptorSet::default();
    for info in services {
        let service = Service::of(info)?;
        if let Some((file, descriptors)) = service.declared().zip(service.descriptors.as_deref()) {
            for file in descriptors.with_imports(file.name())? {
                add(&mut set, info, file)?;
            }
        }
    }
    for services in packages(services)? {
        let file = describe_package(&services, Unknown::Declared)?;
        for import in &file.dependency {
            let imports = |service: &&Service<'_>| {
                let descriptors = service.descriptors.as_ref();
                descriptors.is_some_and(|descriptors| descriptors.declares(import))
            };
            if let Some(known) = wellknown::file(import) {
                add(&mut set, services[0].info, &known)?;
            } else if let Some(service) = services.iter().find(imports)
                && let Some(descriptors) = &service.descriptors
            {
                for file in descriptors.with_imports(import)? {
                    add(&mut set, service.info, file)?;
                }
            }
        }
        add(&mut set, services[0].info, &file)?;
    }
    Ok(set)
}

/// Describes the services that `describe` accepts together, and returns the errors of the others.
/// Of two services that contradict each other, the first is accepted.
pub(crate) fn partition<S: Copy, T, E>(
    services: &[S],
    describe: impl Fn(&[S]) -> Result<T, E>,
) -> (T, Vec<(S, E)>)
where
    T: Default,
{
    if let Ok(all) = describe(services) {
        return (all, Vec::new());
    }
    let (mut description, mut accepted, mut refused) = (T::default(), Vec::new(), Vec::new());
    for service in services {
        accepted.push(*service);
        match describe(&accepted) {
            Ok(larger) => description = larger,
            Err(error) => {
                accepted.pop();
                refused.push((*service, error));
            }
        }
    }
    (description, refused)
}

/// A service and its descriptor set.
struct Service<'a> {
    info: &'a ServiceInfo,
    descriptors: Option<Arc<DescriptorSet>>,
}

impl<'a> Service<'a> {
    fn of(info: &'a ServiceInfo) -> Result<Self, SchemaError> {
        let descriptors = match info.file_descriptor_set {
            Some(set) => Some(Arc::new(DescriptorSet::read(info.name, set)?)),
            None => None,
        };
        let service = Self { info, descriptors };
        if let Some(descriptors) = &service.descriptors
            && let Some((_, declared)) = descriptors.declared()
        {
            service.check_methods(descriptors, declared)?;
        }
        Ok(service)
    }

    /// Returns the existing file that declares the service.
    fn declared(&self) -> Option<&FileDescriptorProto> {
        let (file, _) = self.descriptors.as_ref()?.declared()?;
        Some(file)
    }

    /// Checks that the methods match those in the existing file.
    fn check_methods(
        &self,
        descriptors: &Arc<DescriptorSet>,
        declared: &ServiceDescriptorProto,
    ) -> Result<(), SchemaError> {
        let wrong = |what| Err(SchemaError::descriptor_set(self.info.name, what));
        let (package, _) = self.info.split_name();
        let mut schema = Schema::new(package);
        schema.set_descriptor_set(Some(descriptors.clone()));
        for method in &self.info.methods {
            let name = method.name;
            let Some(existing) = declared.method.iter().find(|it| it.name() == name) else {
                let names: Vec<_> = declared
                    .method
                    .iter()
                    .map(MethodDescriptorProto::name)
                    .collect();
                return wrong(format!(
                    "the service has a method {name} here, and there {}: rename it, or write `#[rpc(name = \"..\")]` before it",
                    names.join(", ")
                ));
            };
            for (streams, there, what) in [
                (
                    method.client_streaming,
                    existing.client_streaming(),
                    "takes",
                ),
                (
                    method.server_streaming,
                    existing.server_streaming(),
                    "answers",
                ),
            ] {
                if streams != there {
                    let many = |many| if many { "a stream" } else { "one message" };
                    return wrong(format!(
                        "{name} {what} {} here, and {} there",
                        many(streams),
                        many(there)
                    ));
                }
            }
            for (describe, there, what) in [
                (method.request, existing.input_type(), "takes"),
                (method.response, existing.output_type(), "answers"),
            ] {
                let here = describe(&mut schema);
                schema.check_missing()?;
                let there = there.trim_start_matches('.');
                if here != there && !descriptors.has_encoding_of(there, wellknown::wrapped(&here)) {
                    return wrong(format!("{name} {what} {here} here, and {there} there"));
                }
            }
        }
        Ok(())
    }
}

/// Groups the services that are not declared in an existing file by package.
fn packages(services: &[ServiceInfo]) -> Result<Vec<Vec<Service<'_>>>, SchemaError> {
    let mut packages: Vec<(&str, Vec<Service<'_>>)> = Vec::new();
    for info in services {
        let service = Service::of(info)?;
        if service.declared().is_some() {
            continue;
        }
        let (package, _) = info.split_name();
        match packages.iter_mut().find(|(known, _)| *known == package) {
            Some((_, services)) => services.push(service),
            None => packages.push((package, vec![service])),
        }
    }
    Ok(packages.into_iter().map(|(_, services)| services).collect())
}

fn describe_package(
    services: &[Service<'_>],
    unknown: Unknown,
) -> Result<FileDescriptorProto, SchemaError> {
    let (package, _) = services[0].info.split_name();
    let services: Vec<_> = services
        .iter()
        .map(|it| (it.info, it.descriptors.clone()))
        .collect();
    describe(package, &services, unknown)
}

/// Adds a file to the set, unless the set already contains it. Copies of protobuf's own files are equivalent, even if their comments
/// differ.
fn add(
    set: &mut FileDescriptorSet,
    service: &ServiceInfo,
    file: &FileDescriptorProto,
) -> Result<(), SchemaError> {
    let without_comments = |file: &FileDescriptorProto| FileDescriptorProto {
        source_code_info: None,
        ..file.clone()
    };
    let size = |file: &FileDescriptorProto| without_comments(file).encoded_len();
    match set
        .file
        .iter_mut()
        .find(|known| known.name() == file.name())
    {
        None => set.file.push(file.clone()),
        // The later release is larger, and other files may extend its new messages and ranges.
        Some(known)
            if file.name() == "google/protobuf/descriptor.proto" && size(file) > size(known) =>
        {
            known.clone_from(file)
        }
        Some(_) if file.name().starts_with("google/protobuf/") => {}
        Some(known) if without_comments(known) == without_comments(file) => {}
        Some(_) => {
            return Err(SchemaError::descriptor_set(
                service.name,
                format!(
                    "its {} differs from the file with the same name in the set of another service",
                    file.name()
                ),
            ));
        }
    }
    Ok(())
}
