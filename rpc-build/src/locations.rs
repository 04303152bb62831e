//! Reads and completes the source information of a file.

use std::collections::HashSet;

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto, source_code_info::Location,
};

/// Returns `file:line:column` of a declaration, or only the file if the position is unknown.
pub(crate) fn place(file: &FileDescriptorProto, path: &[i32]) -> String {
    let mut locations = file.source_code_info.iter().flat_map(|it| &it.location);
    match locations.find(|it| it.path == path).map(|it| &*it.span) {
        Some(&[line, column, ..]) => {
            let [line, column] = [line, column].map(|it| it.saturating_add(1));
            format!("{}:{line}:{column}", file.name())
        }
        _ => file.name().to_owned(),
    }
}

/// Adds the missing locations. Some servers list only the declarations that have a comment, and
/// prost panics at the others.
///
/// The numbers in the paths are the tags of `descriptor.proto`.
pub(crate) fn completed(file: &FileDescriptorProto) -> FileDescriptorProto {
    let mut paths = Paths::default();
    paths.list(&[], 4, &file.message_type, Paths::message);
    paths.list(&[], 5, &file.enum_type, Paths::enumeration);
    paths.list(&[], 6, &file.service, |paths, at, service| {
        paths.leaves(at, 2, &service.method)
    });
    let mut file = file.clone();
    if let Some(info) = &mut file.source_code_info {
        for location in &info.location {
            paths.0.remove(&location.path);
        }
        info.location
            .extend(paths.0.into_iter().map(|path| Location {
                path,
                ..Location::default()
            }));
    }
    file
}

#[derive(Default)]
struct Paths(HashSet<Vec<i32>>);

impl Paths {
    fn message(&mut self, at: &[i32], message: &DescriptorProto) {
        self.leaves(at, 2, &message.field);
        self.list(at, 3, &message.nested_type, Self::message);
        self.list(at, 4, &message.enum_type, Self::enumeration);
        self.leaves(at, 8, &message.oneof_decl);
    }

    fn enumeration(&mut self, at: &[i32], declared: &EnumDescriptorProto) {
        self.leaves(at, 2, &declared.value);
    }

    fn leaves<T>(&mut self, at: &[i32], tag: i32, items: &[T]) {
        self.list(at, tag, items, |_, _, _| {});
    }

    fn list<T>(&mut self, at: &[i32], tag: i32, items: &[T], within: fn(&mut Self, &[i32], &T)) {
        for (index, item) in (0..).zip(items) {
            let path = [at, &[tag, index]].concat();
            within(self, &path, item);
            self.0.insert(path);
        }
    }
}
