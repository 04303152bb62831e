//! [`Declaration`]: a named part of a schema, as `.proto` text or as JSON.

use std::collections::{HashMap, HashSet};

use blixard_rpc::internal::print;
use prost_reflect::{
    DescriptorPool, EnumDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor,
    ReflectMessage as _, ServiceDescriptor,
};
use prost_types::{
    FileDescriptorProto, FileDescriptorSet, SourceCodeInfo, source_code_info::Location,
};
use serde_json::{Value, json};

#[derive(Clone, Debug)]
pub(crate) enum Declaration {
    Service(ServiceDescriptor),
    Method(MethodDescriptor),
    Message(MessageDescriptor),
    Enum(EnumDescriptor),
}

impl Declaration {
    pub(super) fn all(pool: &DescriptorPool) -> Vec<Self> {
        let mut all: Vec<_> = pool
            .all_messages()
            .filter(|it| !it.is_map_entry())
            .map(Self::Message)
            .collect();
        all.extend(pool.all_enums().map(Self::Enum));
        for service in pool.services() {
            all.extend(service.methods().map(Self::Method));
            all.push(Self::Service(service));
        }
        all
    }

    pub(crate) fn name(&self) -> String {
        match self {
            Self::Service(it) => it.full_name().to_owned(),
            Self::Method(it) => format!("{}/{}", it.parent_service().full_name(), it.name()),
            Self::Message(it) => it.full_name().to_owned(),
            Self::Enum(it) => it.full_name().to_owned(),
        }
    }

    /// Returns the declarations and the types that they use, except for well-known types and types that are nested in one of the others.
    pub(crate) fn with_types(mut all: Vec<Self>) -> Vec<Self> {
        let (mut names, mut next) = (all.iter().map(Self::name).collect::<HashSet<_>>(), 0);
        while let Some(used) = all.get(next).map(Self::uses) {
            all.extend(used.into_iter().filter(|it| {
                !it.name().starts_with("google.protobuf.") && names.insert(it.name())
            }));
            next += 1;
        }
        all.retain(|it| {
            it.name()
                .rsplit_once('.')
                .is_none_or(|(parent, _)| !names.contains(parent))
        });
        all
    }

    fn uses(&self) -> Vec<Self> {
        let of_field = |kind| match kind {
            Kind::Message(it) => Some(Self::Message(it)),
            Kind::Enum(it) => Some(Self::Enum(it)),
            _ => None,
        };
        match self {
            Self::Service(it) => it
                .methods()
                .flat_map(|method| Self::Method(method).uses())
                .collect(),
            Self::Method(it) => vec![Self::Message(it.input()), Self::Message(it.output())],
            Self::Message(it) => it
                .fields()
                .filter_map(|field| of_field(field.kind()))
                .collect(),
            Self::Enum(_) => Vec::new(),
        }
    }

    /// Returns the files of the declarations and all files that they import.
    pub(crate) fn files(all: &[Self], pool: &DescriptorPool) -> FileDescriptorSet {
        let (mut names, mut next) = (
            HashSet::new(),
            all.iter().map(Self::file).collect::<Vec<_>>(),
        );
        while let Some(file) = next.pop() {
            if names.insert(file.name().to_owned()) {
                next.extend(file.dependencies());
            }
        }
        // Many tools expect each file after its imports.
        let mut rest: Vec<_> = pool
            .file_descriptor_protos()
            .filter(|it| names.contains(it.name()))
            .collect();
        let mut set = FileDescriptorSet::default();
        while !rest.is_empty() {
            let ready = rest
                .iter()
                .position(|file| file.dependency.iter().all(|import| !names.contains(import)));
            let file = rest.remove(ready.unwrap_or(0));
            names.remove(file.name());
            set.file.push(file.clone());
        }
        set
    }

    fn file(&self) -> FileDescriptor {
        match self {
            Self::Service(it) => it.parent_file(),
            Self::Method(it) => it.parent_file(),
            Self::Message(it) => it.parent_file(),
            Self::Enum(it) => it.parent_file(),
        }
    }

    pub(crate) fn json(&self) -> Value {
        let (kind, descriptor) = match self {
            Self::Service(it) => (
                "service",
                it.service_descriptor_proto().transcode_to_dynamic(),
            ),
            Self::Method(it) => (
                "method",
                it.method_descriptor_proto().transcode_to_dynamic(),
            ),
            Self::Message(it) => ("message", it.descriptor_proto().transcode_to_dynamic()),
            Self::Enum(it) => ("enum", it.enum_descriptor_proto().transcode_to_dynamic()),
        };
        json!({ "name": self.name(), "kind": kind, "descriptor": descriptor })
    }

    /// Returns the package of each declaration, and its lines with comments.
    pub(crate) fn texts(all: &[Self], pool: &DescriptorPool) -> Vec<(String, Vec<String>)> {
        let mut by_file = HashMap::new();
        for file in pool.file_descriptor_protos() {
            let info = file.source_code_info.iter();
            let mut locations: Vec<_> = info.flat_map(|it| &it.location).collect();
            locations.retain(|it| it.leading_comments.is_some());
            locations.sort_by_key(|it| &it.path);
            by_file.insert(file.name(), locations);
        }
        all.iter()
            .map(|it| it.text(&by_file[it.file().name()]))
            .collect()
    }

    /// Prints the declaration. The `locations` of its file are sorted by path, so that the locations
    /// within a declaration are adjacent.
    fn text(&self, locations: &[&Location]) -> (String, Vec<String>) {
        // A file that contains only this declaration. `to` is its place there, as field numbers of `descriptor.proto` and indices.
        let mut file = FileDescriptorProto::default();
        let (from, to): (_, &[i32]) = match self {
            Self::Service(it) => {
                file.service.push(it.service_descriptor_proto().clone());
                (it.path(), &[6, 0])
            }
            Self::Method(it) => {
                file.service
                    .push(it.parent_service().service_descriptor_proto().clone());
                file.service[0].method = vec![it.method_descriptor_proto().clone()];
                (it.path(), &[6, 0, 2, 0])
            }
            Self::Message(it) => {
                file.message_type.push(it.descriptor_proto().clone());
                (it.path(), &[4, 0])
            }
            Self::Enum(it) => {
                file.enum_type.push(it.enum_descriptor_proto().clone());
                (it.path(), &[5, 0])
            }
        };
        let original = self.file();
        let original = original.file_descriptor_proto();
        let moved = |it: &Location| {
            Some(Location {
                path: [to, it.path.strip_prefix(from)?].concat(),
                ..it.clone()
            })
        };
        let start = locations.partition_point(|it| it.path.as_slice() < from);
        let location = locations[start..]
            .iter()
            .copied()
            .map_while(moved)
            .collect();
        file.source_code_info = Some(SourceCodeInfo { location });
        file.package.clone_from(&original.package);
        let is_head = |line: &&str| {
            line.is_empty() || line.starts_with("syntax ") || line.starts_with("package ")
        };
        (
            file.package().to_owned(),
            print(&file)
                .lines()
                .skip_while(is_head)
                .map(|line| line.replace('\t', "  "))
                .collect(),
        )
    }
}
