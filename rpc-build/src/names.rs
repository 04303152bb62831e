//! Finds declarations that prost would give the same name in Rust. prost panics at some of them,
//! and writes code that does not compile for the others.
//!
//! Services and methods cannot collide, because the generator of traits chooses free names.

use std::collections::{HashMap, HashSet};

use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use prost_build::{Config, Module};
use prost_types::{EnumDescriptorProto, EnumValueDescriptorProto, FileDescriptorProto};
use protox::prost_reflect::{
    DescriptorPool, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor,
};

use crate::{editions, error::Error, locations};

/// Fails at the first declaration whose name in Rust is empty or in use.
pub(crate) fn check(pool: &DescriptorPool, prost: &mut Config) -> Result<(), Error> {
    let mut names = Names {
        strips_prefixes: !probe(prost, "").contains("ProbeValue"),
        prost,
        packages: HashSet::new(),
        used: HashMap::new(),
    };
    pool.files().try_for_each(|file| names.file(&file))
}

struct Names<'a> {
    prost: &'a mut Config,
    strips_prefixes: bool,
    /// Paths of the modules of packages, which several files can share.
    packages: HashSet<String>,
    /// Declarations by their kind in Rust, their scope and their name in Rust.
    used: HashMap<(&'static str, String, String), Origin>,
}

/// A declaration in the schema.
struct Origin {
    file: FileDescriptor,
    path: Vec<i32>,
    full_name: String,
}

/// Returns the [`Origin`] of any descriptor. The descriptors have no common trait.
macro_rules! origin {
    ($it:expr) => {
        Origin {
            file: $it.parent_file(),
            path: $it.path().to_vec(),
            full_name: $it.full_name().to_owned(),
        }
    };
}

impl Names<'_> {
    fn file(&mut self, file: &FileDescriptor) -> Result<(), Error> {
        if file.messages().len() + file.enums().len() + file.services().len() == 0 {
            return Ok(());
        }
        let mut module = String::new();
        for part in file.package_name().split_terminator('.') {
            let inner = format!("{module}::{}", part.to_snake_case());
            if self.packages.insert(inner.clone()) {
                let origin = Origin {
                    file: file.clone(),
                    // 2 is the tag of `package`.
                    path: vec![2],
                    full_name: file.package_name().to_owned(),
                };
                self.claim("module", &module, part.to_snake_case(), origin)?;
            }
            module = inner;
        }
        for service in file.services() {
            origin!(service).check_name(service.name())?;
            for method in service.methods() {
                origin!(method).check_name(method.name())?;
            }
        }
        file.messages()
            .try_for_each(|it| self.message(&module, &it))?;
        file.enums()
            .try_for_each(|it| self.enumeration(&module, &it))
    }

    fn message(&mut self, module: &str, message: &MessageDescriptor) -> Result<(), Error> {
        let (name, scope) = (message.name(), message.full_name());
        self.claim("type", module, name.to_upper_camel_case(), origin!(message))?;
        for field in message.fields() {
            if let Some(oneof) = field.containing_oneof().filter(|it| !it.is_synthetic()) {
                let name = field.name().to_upper_camel_case();
                self.claim("variant", oneof.full_name(), name, origin!(field))?;
                continue;
            }
            let name = field.name().to_snake_case();
            self.claim("field", scope, name.clone(), origin!(field))?;
            for prefix in accessor_prefixes(&field) {
                self.claim("method", scope, format!("{prefix}{name}"), origin!(field))?;
            }
        }
        let inner = format!("{module}::{}", name.to_snake_case());
        let mut nested = HashSet::new();
        let mut has_module = false;
        for child in message.child_messages() {
            nested.insert(child.name().to_upper_camel_case());
            if !child.is_map_entry() {
                self.message(&inner, &child)?;
                has_module = true;
            }
        }
        for child in message.child_enums() {
            nested.insert(child.name().to_upper_camel_case());
            self.enumeration(&inner, &child)?;
            has_module = true;
        }
        for oneof in message.oneofs().filter(|it| !it.is_synthetic()) {
            self.claim("field", scope, oneof.name().to_snake_case(), origin!(oneof))?;
            let mut name = oneof.name().to_upper_camel_case();
            if nested.contains(&name) {
                name += "OneOf";
            }
            self.claim("type", &inner, name, origin!(oneof))?;
            has_module = true;
        }
        if has_module {
            self.claim("module", module, name.to_snake_case(), origin!(message))?;
        }
        Ok(())
    }

    fn enumeration(&mut self, module: &str, declared: &EnumDescriptor) -> Result<(), Error> {
        let (prefix, scope) = (declared.name().to_upper_camel_case(), declared.full_name());
        self.claim("type", module, prefix.clone(), origin!(declared))?;
        // Of several aliases, only the first in the file becomes a variant.
        let mut values: Vec<_> = declared.values().collect();
        values.sort_by_key(|it| (it.number(), it.path().last().copied()));
        values.dedup_by_key(|it| it.number());
        for value in values {
            let name = value.name().to_upper_camel_case();
            let short = name
                .strip_prefix(&prefix)
                .filter(|rest| self.strips_prefixes && rest.starts_with(char::is_uppercase));
            // The full name in protobuf omits the enum, which `extern_path` may refer to.
            let origin = Origin {
                full_name: format!("{scope}.{}", value.name()),
                ..origin!(value)
            };
            self.claim("variant", scope, short.unwrap_or(&name).to_owned(), origin)?;
        }
        Ok(())
    }

    fn claim(
        &mut self,
        kind: &'static str,
        scope: &str,
        name: String,
        origin: Origin,
    ) -> Result<(), Error> {
        let mut is_generated = |it: &Origin| !probe(self.prost, &it.full_name).is_empty();
        let key = (kind, scope.to_owned(), name);
        let result = match self.used.get(&key).filter(|it| is_generated(it)) {
            Some(first) => Err(Error(format!(
                "{}: `{}` and `{}` ({}) both become the {kind} `{}` in Rust; rename one of them",
                origin.place(),
                origin.full_name,
                first.full_name,
                first.place(),
                key.2,
            ))),
            None => origin.check_name(&key.2),
        };
        match result {
            Ok(()) => drop(self.used.insert(key, origin)),
            Err(error) if is_generated(&origin) => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }
}

impl Origin {
    fn place(&self) -> String {
        locations::place(self.file.file_descriptor_proto(), &self.path)
    }

    fn check_name(&self, name: &str) -> Result<(), Error> {
        if name.trim_matches('_').is_empty() {
            return Err(Error(format!(
                "{}: `{}` has no name in Rust; add a letter to the underscores",
                self.place(),
                self.full_name
            )));
        }
        Ok(())
    }
}

/// Returns the prefixes of the methods that prost derives for a field outside of a oneof.
fn accessor_prefixes(field: &FieldDescriptor) -> &'static [&'static str] {
    match field.kind() {
        Kind::Enum(_) if field.is_list() => &["", "push_"],
        Kind::Enum(_) => &["", "set_"],
        Kind::Message(entry) if field.is_map() => match entry.map_entry_value_field().kind() {
            Kind::Enum(_) => &["get_", "insert_"],
            _ => &[],
        },
        Kind::Message(_) => &[],
        _ if editions::is_optional(field) => &[""],
        _ => &[],
    }
}

/// Returns the code of `enum Probe { PROBE_VALUE = 0; }` in the scope `full_name`.
///
/// `Config` has no getters, and two settings resolve collisions: the code is empty if `extern_path`
/// covers the name, and the variant shows the effect of `retain_enum_prefix`.
fn probe(prost: &mut Config, full_name: &str) -> String {
    let file = FileDescriptorProto {
        name: Some(String::new()),
        package: Some(full_name.to_owned()),
        enum_type: vec![EnumDescriptorProto {
            name: Some("Probe".to_owned()),
            value: vec![EnumValueDescriptorProto {
                name: Some("PROBE_VALUE".to_owned()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    // Invalid settings fail again when the real code is generated.
    let modules = prost.generate(vec![(Module::from_parts(["probe"]), file)]);
    modules.unwrap_or_default().into_values().collect()
}
