//! Joins a schema with the schema of an earlier import.
//!
//! Names do not identify files: they depend on the import folders, and many projects have a
//! `service.proto`. A file is therefore a new version of the files with which it shares a declaration.

use std::collections::{HashMap, HashSet};

use prost::Message as _;

use crate::{error::Error, existing::conflict, file::SchemaFile};

/// Returns the `new` files, and the `old` files that have no new version.
pub(crate) fn merge(
    old: &[SchemaFile],
    mut new: Vec<SchemaFile>,
) -> Result<Vec<SchemaFile>, Error> {
    for file in &mut new {
        if let Some(other) = old.iter().find(|it| is_more_complete(it, file)) {
            file.clone_from(other);
        }
    }
    let mut declaring = HashMap::new();
    for file in &new {
        declaring.extend(declarations(file).map(|it| (it, file.name())));
    }
    let new_services: HashSet<_> = new.iter().flat_map(services).collect();
    let (mut kept, mut successors) = (Vec::new(), HashMap::new());
    for file in old {
        let mut found: Vec<_> = declarations(file)
            .filter_map(|it| declaring.get(&it).copied())
            .collect();
        if declarations(file).next().is_none() {
            found.extend(
                new.iter()
                    .map(SchemaFile::name)
                    .find(|it| *it == file.name()),
            );
        }
        // If the file was split, its importers keep the part with the same name.
        let Some(successor) = found.into_iter().min_by_key(|it| *it != file.name()) else {
            kept.push(file);
            continue;
        };
        if let Some((_, lost)) = services(file).find(|it| !new_services.contains(it)) {
            return Err(conflict(&format!(
                "{successor:?} would replace the earlier {:?}, but lacks its service {lost}",
                file.name()
            )));
        }
        // Under another name, a file may be unrelated, and would change the messages of an earlier service.
        let is_renamed = successor.rsplit('/').next() != file.name().rsplit('/').next();
        if is_renamed && file.proto.service.is_empty() && !is_unchanged(file, &new) {
            return Err(conflict(&format!(
                "{successor:?} would replace the earlier {:?}, but has other types",
                file.name()
            )));
        }
        successors.insert(file.name(), successor);
    }

    let free = free_names(&kept, &new);
    let avoid_kept = |name: &mut String| {
        if let Some(other) = free.get(&**name) {
            name.clone_from(other);
        }
    };
    let follow = |name: &mut String| {
        if let Some(successor) = successors.get(&**name) {
            *name = (*successor).to_owned();
            avoid_kept(name);
        }
    };
    let kept = kept.iter().map(|it| it.rename(follow));
    kept.chain(new.iter().map(|it| it.rename(avoid_kept)))
        .collect()
}

/// Returns whether the new files agree with a file about the types that both declare.
fn is_unchanged(old: &SchemaFile, new: &[SchemaFile]) -> bool {
    let files = || {
        new.iter()
            .map(|it| &it.proto)
            .filter(|it| it.package == old.proto.package)
    };
    old.proto.message_type.iter().all(|message| {
        files()
            .flat_map(|it| &it.message_type)
            .all(|it| it.name != message.name || it == message)
    }) && old.proto.enum_type.iter().all(|values| {
        files()
            .flat_map(|it| &it.enum_type)
            .all(|it| it.name != values.name || it == values)
    })
}

/// Returns other names for the new files whose names are in use, such as `shop.v1/service.proto`.
fn free_names<'a>(kept: &[&SchemaFile], new: &'a [SchemaFile]) -> HashMap<&'a str, String> {
    let mut used: HashSet<_> = kept.iter().map(|it| it.name().to_owned()).collect();
    let colliding: Vec<_> = new
        .iter()
        .filter(|it| !used.insert(it.name().to_owned()))
        .collect();
    let rename = |file: &'a SchemaFile| {
        let folder = Some(file.proto.package()).filter(|it| !it.is_empty());
        let mut name = file.name().to_owned();
        while !used.insert(name.clone()) {
            name = format!("{}/{name}", folder.unwrap_or("_"));
        }
        (file.name(), name)
    };
    colliding.into_iter().map(rename).collect()
}

/// Returns whether `new` is an empty stand-in for `old`, or an earlier release of a file of protobuf.
fn is_more_complete(old: &SchemaFile, new: &SchemaFile) -> bool {
    let size = |file: &SchemaFile| -> usize {
        file.proto
            .message_type
            .iter()
            .map(|it| it.encoded_len())
            .sum()
    };
    old.name() == new.name()
        && (new.proto.dependency.is_empty() && declarations(new).next().is_none()
            || new.name().starts_with("google/protobuf/") && size(old) > size(new))
}

/// Returns the package and the name of each service.
fn services(file: &SchemaFile) -> impl Iterator<Item = (&str, &str)> {
    let file = &file.proto;
    file.service.iter().map(|it| (file.package(), it.name()))
}

/// Returns the package and the name of each top-level declaration.
fn declarations(file: &SchemaFile) -> impl Iterator<Item = (&str, &str)> {
    let file = &file.proto;
    (file.service.iter().map(|it| it.name()))
        .chain(file.message_type.iter().map(|it| it.name()))
        .chain(file.enum_type.iter().map(|it| it.name()))
        .chain(file.extension.iter().map(|it| it.name()))
        .map(|name| (file.package(), name))
}
