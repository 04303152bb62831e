//! [`DescriptorSet`]: the descriptors of an existing `.proto` file that a service uses. Code that prost generated contains no schema. The
//! schema is therefore looked up in the descriptor set, by the names that prost generates.

use std::collections::HashSet;

use prost::Message as _;
use prost_types::{
    DescriptorProto, FileDescriptorProto, FileDescriptorSet, ServiceDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use super::{encoded::Originals, error::SchemaError};

/// A descriptor set and its messages.
#[derive(Debug)]
pub(super) struct DescriptorSet {
    /// The service that names the set.
    service: &'static str,
    files: Vec<FileDescriptorProto>,
    originals: Originals,
    messages: Vec<MessageEntry>,
}

/// A message in a descriptor set.
#[derive(Debug)]
struct MessageEntry {
    /// Parts of the package name.
    package: Vec<String>,
    /// Names of the enclosing messages and of the message itself.
    names: Vec<String>,
    file: usize,
}

impl DescriptorSet {
    /// Parses the descriptor set of a service.
    pub(super) fn read(service: &'static str, set: &'static [u8]) -> Result<Self, SchemaError> {
        let originals = Originals::new([set]);
        let set = FileDescriptorSet::decode(set).map_err(|error| {
            SchemaError::descriptor_set(service, format!("it is not an encoded set: {error}"))
        })?;
        let mut messages = Vec::new();
        for (at, file) in set.file.iter().enumerate() {
            let parts = file.package().split('.').filter(|part| !part.is_empty());
            let package: Vec<String> = parts.map(str::to_owned).collect();
            for message in &file.message_type {
                declare(&package, &[], message, at, &mut messages);
            }
        }
        Ok(Self {
            service,
            files: set.file,
            originals,
            messages,
        })
    }

    /// Returns the declaration of the service and its file, if the set contains them.
    pub(super) fn declared(&self) -> Option<(&FileDescriptorProto, &ServiceDescriptorProto)> {
        let (package, name) = self.service.rsplit_once('.').unwrap_or(("", self.service));
        self.files
            .iter()
            .filter(|file| file.package() == package)
            .find_map(|file| {
                let declared = file.service.iter().find(|it| it.name() == name)?;
                Some((file, declared))
            })
    }

    /// Returns the full name of the message from which prost generated a type, and the file that declares the message.
    ///
    /// Prost generates a module for the package and for each enclosing message, with names in snake case, and a type with a name in camel
    /// case. Users choose which of the outer modules exist. The message whose name matches the largest part of the path is therefore
    /// selected.
    pub(super) fn message(&self, rust_path: &str) -> Result<(String, &str), SchemaError> {
        let path: Vec<String> = rust_path.split("::").map(normalize).collect();
        let matching = |declared| Some((declared, MessageEntry::matching_parts(declared, &path)?));
        let mut best = Vec::from_iter(self.messages.iter().filter_map(matching));
        let most = best.iter().map(|(_, parts)| *parts).max();
        best.retain(|(_, parts)| Some(*parts) == most);
        match best.as_slice() {
            [(declared, _)] => Ok((declared.full_name(), self.files[declared.file].name())),
            [] => Err(SchemaError::descriptor_set(
                self.service,
                format!(
                    "it declares no message that prost would make {rust_path} of; is it the set of another .proto?"
                ),
            )),
            [(first, _), (second, _), ..] => Err(SchemaError::descriptor_set(
                self.service,
                format!(
                    "{rust_path} may be {} or {}: put the code that prost generated into modules with the names of its packages",
                    first.full_name(),
                    second.full_name()
                ),
            )),
        }
    }

    pub(super) fn files(&self) -> &[FileDescriptorProto] {
        &self.files
    }

    /// Returns whether the set contains this file.
    pub(super) fn declares(&self, file: &str) -> bool {
        self.files.iter().any(|it| it.name() == file)
    }

    /// Returns whether a top-level message has the same encoding as this scalar, or as an empty message.
    pub(super) fn has_encoding_of(&self, full_name: &str, scalar: Option<Option<Type>>) -> bool {
        let (package, name) = full_name.rsplit_once('.').unwrap_or(("", full_name));
        let mut files = self.files.iter().filter(|file| file.package() == package);
        let message = files.find_map(|file| file.message_type.iter().find(|it| it.name() == name));
        match (message, scalar) {
            (Some(_), Some(None)) => true,
            (Some(message), Some(Some(scalar))) => message.field.iter().any(|field| {
                field.number() == 1 && field.r#type() == scalar && field.label() != Label::Repeated
            }),
            _ => false,
        }
    }

    /// Returns a file and everything that it imports. Each file comes after its imports.
    pub(super) fn with_imports(
        &self,
        name: &str,
    ) -> Result<Vec<&FileDescriptorProto>, SchemaError> {
        let mut out = Vec::new();
        self.collect(name, &mut HashSet::new(), &mut out)?;
        Ok(out)
    }

    fn collect<'a>(
        &'a self,
        name: &str,
        seen: &mut HashSet<String>,
        out: &mut Vec<&'a FileDescriptorProto>,
    ) -> Result<(), SchemaError> {
        if !seen.insert(name.to_owned()) {
            return Ok(());
        }
        let Some(file) = self.files.iter().find(|file| file.name() == name) else {
            return Err(SchemaError::descriptor_set(
                self.service,
                format!("it lacks {name}: create the set with its imports (`--include_imports`)"),
            ));
        };
        for import in file
            .dependency
            .iter()
            .chain(&self.originals.option_imports(name))
        {
            self.collect(import, seen, out)?;
        }
        out.push(file);
        Ok(())
    }
}

impl MessageEntry {
    fn full_name(&self) -> String {
        [self.package.as_slice(), self.names.as_slice()]
            .concat()
            .join(".")
    }

    /// Returns the number of path elements that match this message, or `None` if it is a different message.
    fn matching_parts(&self, path: &[String]) -> Option<usize> {
        let mut path = path.iter().rev();
        for name in self.names.iter().rev() {
            if path.next()? != &normalize(name) {
                return None;
            }
        }
        let package = self.package.iter().rev().zip(path);
        let parts = package
            .take_while(|(part, module)| normalize(part) == **module)
            .count();
        Some(self.names.len() + parts)
    }
}

fn declare(
    package: &[String],
    outer: &[String],
    message: &DescriptorProto,
    file: usize,
    out: &mut Vec<MessageEntry>,
) {
    let mut names = outer.to_vec();
    names.push(message.name().to_owned());
    for nested in &message.nested_type {
        declare(package, &names, nested, file, out);
    }
    out.push(MessageEntry {
        package: package.to_vec(),
        names,
        file,
    });
}

/// Normalizes a name, so that names in different styles can be compared.
fn normalize(name: &str) -> String {
    let name = name.strip_prefix("r#").unwrap_or(name);
    name.chars()
        .filter(|char| *char != '_')
        .flat_map(char::to_lowercase)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(name: &str, nested: Vec<DescriptorProto>) -> DescriptorProto {
        DescriptorProto {
            name: Some(name.to_owned()),
            nested_type: nested,
            ..DescriptorProto::default()
        }
    }

    fn descriptors() -> DescriptorSet {
        let file = |name: &str, package: &str, messages, dependency: &[&str]| FileDescriptorProto {
            name: Some(name.to_owned()),
            package: Some(package.to_owned()),
            message_type: messages,
            dependency: dependency.iter().map(|name| (*name).to_owned()).collect(),
            ..FileDescriptorProto::default()
        };
        let set = FileDescriptorSet {
            file: vec![
                file(
                    "a.proto",
                    "shop.v1",
                    vec![
                        message("HTTPOrder", vec![message("Line_item", vec![])]),
                        message("Item", vec![]),
                    ],
                    &["b.proto"],
                ),
                file(
                    "b.proto",
                    "shop.v2",
                    vec![message("Item", vec![])],
                    &["c.proto"],
                ),
            ],
        };
        DescriptorSet::read("shop.v1.Shop", set.encode_to_vec().leak()).unwrap()
    }

    #[test]
    fn types_of_prost_are_found_by_their_paths() {
        let descriptors = descriptors();
        let check = |path: &str, expected: Result<(&str, &str), &str>| match (
            descriptors.message(path),
            expected,
        ) {
            (Ok((name, file)), Ok(expected)) => assert_eq!((&*name, file), expected, "{path}"),
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{path}: {error}"),
            (found, expected) => panic!("{path}: {found:?}, and not {expected:?}"),
        };
        check("my::HttpOrder", Ok(("shop.v1.HTTPOrder", "a.proto")));
        check(
            "my::http_order::LineItem",
            Ok(("shop.v1.HTTPOrder.Line_item", "a.proto")),
        );
        check("my::LineItem", Err("no message"));
        check("my::v1::Item", Ok(("shop.v1.Item", "a.proto")));
        check("my::shop::v2::Item", Ok(("shop.v2.Item", "b.proto")));
        check("my::Item", Err("may be shop.v1.Item or shop.v2.Item"));
        check("my::Other", Err("no message"));
    }

    #[test]
    fn missing_imports_are_reported() {
        let error = descriptors()
            .with_imports("a.proto")
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("shop.v1.Shop") && error.contains("lacks c.proto"),
            "{error}"
        );
    }

    #[test]
    fn a_malformed_descriptor_set_is_an_error() {
        let error = DescriptorSet::read("s.S", &[7; 7]).unwrap_err().to_string();
        assert!(error.contains("not an encoded set"), "{error}");
    }
}
