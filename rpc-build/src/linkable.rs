//! Rewrites valid files that a pool of prost-reflect would refuse, and restores them after they were linked.
//!
//! | protoc accepts | the pool gets |
//! |---|---|
//! | fields with the same JSON name, outside of strict proto3 | the names of the fields as JSON names |
//! | fields of proto3 that differ only in case and underscores | proto2 |
//! | chains of `import public`, which the pool follows too little, or in exponential time | direct imports |
//!
//! `blixard_rpc::transcode` has similar rules. Build scripts do not depend on that crate.

use std::collections::{HashMap, HashSet};

use prost::Message as _;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use protox::prost_reflect::{DynamicMessage, ReflectMessage as _, Value};

use crate::error::Error;

/// Rewrites files for a pool. `is_source` says that no compiler has checked their JSON names yet.
pub(crate) fn rewrite(files: &mut [FileDescriptorProto], is_source: bool) {
    flatten_imports(files);
    for file in files {
        let is_proto3 = file.syntax() == "proto3";
        separate_json_names(&mut file.message_type, is_source && is_proto3);
        if is_proto3 && file.message_type.iter().any(has_similar_fields) {
            file.syntax = Some("proto2".to_owned());
        }
    }
}

/// Copies the parts that [`rewrite`] changes into an encoded form of the same file, which keeps its custom options.
pub(crate) fn transfer(from: &FileDescriptorProto, encoded: &[u8]) -> Result<Vec<u8>, Error> {
    let mut file = DynamicMessage::decode(from.descriptor(), encoded)?;
    for name in ["syntax", "dependency", "public_dependency"] {
        file.clear_field_by_name(name);
    }
    file.transcode_from(&FileDescriptorProto {
        syntax: from.syntax.clone(),
        dependency: from.dependency.clone(),
        public_dependency: from.public_dependency.clone(),
        ..Default::default()
    })?;
    for (from, to) in from
        .message_type
        .iter()
        .zip(items(&mut file, "message_type"))
    {
        transfer_json_names(from, to);
    }
    Ok(file.encode_to_vec())
}

fn transfer_json_names(from: &DescriptorProto, to: &mut DynamicMessage) {
    for (from, to) in from.field.iter().zip(items(to, "field")) {
        to.set_field_by_name("json_name", Value::String(json_name(from)));
    }
    for (from, to) in from.nested_type.iter().zip(items(to, "nested_type")) {
        transfer_json_names(from, to);
    }
}

fn items<'a>(
    message: &'a mut DynamicMessage,
    list: &str,
) -> impl Iterator<Item = &'a mut DynamicMessage> {
    let list = message
        .get_field_by_name_mut(list)
        .and_then(Value::as_list_mut);
    list.into_iter().flatten().filter_map(Value::as_message_mut)
}

fn separate_json_names(messages: &mut [DescriptorProto], is_strict: bool) {
    for message in messages {
        let mut options = message
            .options
            .iter()
            .flat_map(|it| &it.uninterpreted_option);
        let is_legacy = options.any(|it| {
            it.identifier_value() == "true"
                && it.name.iter().all(|it| it.name_part == LEGACY_OPTION)
        });
        let names: HashSet<_> = message.field.iter().map(json_name).collect();
        if names.len() < message.field.len() {
            for field in &mut message.field {
                // The error of the pool shows only a name that is set.
                field.json_name = if is_strict && !is_legacy {
                    Some(json_name(field))
                } else {
                    field.name.clone()
                };
            }
        }
        separate_json_names(&mut message.nested_type, is_strict);
    }
}

/// Returns whether two fields of a message differ only in case and underscores, such as `user_name` and `username`.
fn has_similar_fields(message: &DescriptorProto) -> bool {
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

fn flatten_imports(files: &mut [FileDescriptorProto]) {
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

const LEGACY_OPTION: &str = "deprecated_legacy_json_field_conflicts";
