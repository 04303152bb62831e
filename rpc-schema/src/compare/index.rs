//! [`Index`]: finds the declarations of a descriptor set by their full names.

use std::collections::{BTreeMap, BTreeSet};

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto,
};

use super::declared::{Declared, is_from_rust, join};

/// Declarations of a descriptor set by full name.
#[derive(Debug, Default)]
pub(super) struct Index<'a> {
    pub(super) services: BTreeMap<String, Entry<'a, ServiceDescriptorProto>>,
    pub(super) messages: BTreeMap<String, Entry<'a, DescriptorProto>>,
    pub(super) enums: BTreeMap<String, Entry<'a, EnumDescriptorProto>>,
    pub(super) declared: Declared,
}

/// Declaration and the file that contains it.
#[derive(Debug)]
pub(super) struct Entry<'a, T> {
    pub(super) is: &'a T,
    pub(super) file: &'a FileDescriptorProto,
    /// Whether the declaration is compared. Other declarations only resolve names.
    pub(super) own: bool,
}

impl<'a> Index<'a> {
    pub(super) fn new(set: &'a FileDescriptorSet, own: impl Fn(&str) -> bool) -> Self {
        let mut index = Self {
            declared: Declared::new(set),
            ..Self::default()
        };
        for file in &set.file {
            let package = file.package();
            let own = own(file.name());
            for is in &file.service {
                let name = join(package, is.name());
                index.services.insert(name, Entry { is, file, own });
            }
            index.enums(package, &file.enum_type, file, own);
            index.messages(package, &file.message_type, file, own);
        }
        index
    }

    fn messages(
        &mut self,
        scope: &str,
        messages: &'a [DescriptorProto],
        file: &'a FileDescriptorProto,
        own: bool,
    ) {
        for is in messages {
            let name = join(scope, is.name());
            self.enums(&name, &is.enum_type, file, own);
            self.messages(&name, &is.nested_type, file, own);
            self.messages.insert(name, Entry { is, file, own });
        }
    }

    fn enums(
        &mut self,
        scope: &str,
        enums: &'a [EnumDescriptorProto],
        file: &'a FileDescriptorProto,
        own: bool,
    ) {
        for is in enums {
            self.enums
                .insert(join(scope, is.name()), Entry { is, file, own });
        }
    }

    /// Returns the packages of all declarations that are compared.
    pub(super) fn packages(&self) -> BTreeSet<&'a str> {
        let services = self.services.values().map(|it| (it.own, it.file));
        let messages = self.messages.values().map(|it| (it.own, it.file));
        let enums = self.enums.values().map(|it| (it.own, it.file));
        services
            .chain(messages)
            .chain(enums)
            .filter_map(|(own, file)| own.then_some(file.package()))
            .collect()
    }

    /// Returns the entry type of a map. Returns `None` if the field is not a map.
    pub(super) fn map_entry(&self, field: &FieldDescriptorProto) -> Option<&'a DescriptorProto> {
        let entry = self.messages.get(plain(field.type_name()))?.is;
        is_map_entry(entry).then_some(entry)
    }

    /// Returns the messages and enums that requests and responses contain, directly or indirectly.
    pub(super) fn used(&self) -> BTreeSet<String> {
        let methods = self.services.values().flat_map(|it| &it.is.method);
        self.used_by(methods.flat_map(roots))
    }

    /// Returns whether a request contains this message.
    pub(super) fn is_in_request(&self, name: &str) -> bool {
        let methods = self.services.values().flat_map(|it| &it.is.method);
        self.used_by(methods.map(MethodDescriptorProto::input_type))
            .contains(name)
    }

    /// Returns whether the descriptor of this message or enum comes directly from a Rust type.
    pub(super) fn is_from_rust(&self, name: &str) -> bool {
        let message = self.messages.get(name).map(|it| it.file);
        message
            .or_else(|| Some(self.enums.get(name)?.file))
            .is_some_and(is_from_rust)
    }

    /// Returns the full names of the methods whose requests or responses contain this message or enum.
    pub(super) fn methods_with(&self, name: &str) -> Vec<String> {
        let methods = self
            .services
            .iter()
            .flat_map(|(service, it)| it.is.method.iter().map(move |method| (service, method)));
        methods
            .filter(|(_, method)| self.used_by(roots(method)).contains(name))
            .map(|(service, method)| format!("{service}.{}", method.name()))
            .collect()
    }

    fn used_by<'m>(&'m self, roots: impl IntoIterator<Item = &'m str>) -> BTreeSet<String> {
        let mut used = BTreeSet::new();
        let mut open: Vec<&str> = roots.into_iter().map(plain).collect();
        while let Some(name) = open.pop() {
            if !used.insert(name.to_owned()) {
                continue;
            }
            let fields = self.messages.get(name).map(|it| it.is.field.as_slice());
            let fields = fields.unwrap_or_default().iter();
            let names = fields.filter_map(|field| field.type_name.as_deref());
            open.extend(names.map(plain));
        }
        used
    }
}

pub(super) fn is_map_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|it| it.map_entry())
}

/// Removes the leading dot of a full name.
pub(super) fn plain(name: &str) -> &str {
    name.trim_start_matches('.')
}

fn roots(method: &MethodDescriptorProto) -> [&str; 2] {
    [method.input_type(), method.output_type()]
}
