//! Prepares files for a pool of prost-reflect, whose rules for names, imports and options differ from those of protoc.
//!
//! `blixard-rpc-build` has similar rules. Build scripts do not depend on this crate.

use std::collections::{HashMap, HashSet};

use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};

use crate::encoding::MAX_DEPTH;

/// Replaces `import public` with direct imports. A pool follows only the beginning of a chain of them, takes exponential time for
/// files that share them, and overflows its stack in a cycle.
///
/// Shared with the command line, and not part of the stable API.
#[doc(hidden)]
pub fn flatten_imports(files: &mut [FileDescriptorProto]) {
    let mut exports = HashMap::new();
    for file in &mut *files {
        let public = file.public_dependency.drain(..);
        let public =
            Vec::from_iter(public.filter_map(|at| file.dependency.get(at as usize).cloned()));
        exports.insert(file.name().to_owned(), public);
    }
    for file in files {
        let mut open = file.dependency.clone();
        let mut seen: HashSet<_> = open.iter().cloned().collect();
        while let Some(import) = open.pop() {
            for name in exports.get(&import).into_iter().flatten() {
                if !seen.contains(name) {
                    seen.insert(name.clone());
                    open.push(name.clone());
                    file.dependency.push(name.clone());
                }
            }
        }
    }
}

/// Gives fields with the same JSON name their declared names instead, which readers of JSON also accept.
pub(super) fn separate_json_names(message: &mut DescriptorProto) {
    // A declared name can collide with the JSON name of a third field. The second pass then changes all fields.
    for changes_all in [false, true] {
        let mut seen = HashSet::new();
        let shared: HashSet<_> = message
            .field
            .iter()
            .filter_map(|it| seen.replace(json_name(it)))
            .collect();
        if shared.is_empty() {
            break;
        }
        for field in &mut message.field {
            if changes_all || shared.contains(&json_name(field)) {
                field.json_name.clone_from(&field.name);
            }
        }
    }
    message.nested_type.iter_mut().for_each(separate_json_names);
}

/// Returns whether two fields of a message differ only in case and underscores, such as `user_name` and `username`.
pub(super) fn has_similar_fields(message: &DescriptorProto) -> bool {
    let mut seen = HashSet::new();
    let mut names = message
        .field
        .iter()
        .map(|it| it.name().replace('_', "").to_ascii_lowercase());
    names.any(|it| !seen.insert(it)) || message.nested_type.iter().any(has_similar_fields)
}

fn json_name(field: &FieldDescriptorProto) -> String {
    field.json_name.clone().unwrap_or_else(|| {
        let mut words = field.name().split('_');
        let mut name = words.next().unwrap_or_default().to_owned();
        for mut letters in words.map(str::chars) {
            name.extend(letters.next().map(|it| it.to_ascii_uppercase()));
            name.extend(letters);
        }
        name
    })
}

/// Applies [`is_deep`] to the options of declarations, whose types have no common trait.
macro_rules! any_deep {
    ($($declarations:expr),+) => {
        $($declarations.iter().flat_map(|it| &it.options).any(|it| it.uninterpreted_option.iter().any(is_deep)))||+
    };
}

/// Returns whether an option that is still text may exceed `MAX_DEPTH`. A pool parses such options recursively, without a limit.
pub(super) fn has_deep_option(file: &FileDescriptorProto) -> bool {
    any_deep!([file], file.extension, file.service)
        || file.service.iter().any(|it| any_deep!(it.method))
        || types_have_deep_option(&file.message_type, &file.enum_type)
}

fn types_have_deep_option(messages: &[DescriptorProto], enums: &[EnumDescriptorProto]) -> bool {
    enums.iter().any(|it| any_deep!([it], it.value))
        || messages.iter().any(|it| {
            any_deep!(
                [it],
                it.field,
                it.extension,
                it.extension_range,
                it.oneof_decl
            ) || types_have_deep_option(&it.nested_type, &it.enum_type)
        })
}

fn is_deep(option: &UninterpretedOption) -> bool {
    option.name.len() + option.aggregate_value().matches(['{', '<']).count() > MAX_DEPTH as usize
}
