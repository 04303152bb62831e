//! Names and writes the generated files.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use prost_build::Module;

use crate::error::Error;

pub(crate) fn source_name(module: &Module) -> String {
    module.to_file_name_or("_")
}

pub(crate) fn descriptors_name(module: &Module) -> String {
    let source = source_name(module);
    format!("{}descriptors", source.trim_end_matches("rs"))
}

/// Returns the source that includes each package in its module.
pub(crate) fn module_tree<'a>(modules: impl Iterator<Item = &'a Module>) -> String {
    let mut modules: Vec<_> = modules.collect();
    modules.sort();
    let mut source = format!("{MARK} by blixard-rpc-build.\n");
    declare(&modules, 0, &mut source);
    source
}

/// Returns the modules in a result of [`module_tree`].
pub(crate) fn included(tree: &str) -> Vec<Module> {
    // The only string literals are the names of the files.
    let names = tree.split('"').filter_map(|it| it.strip_suffix(".rs"));
    names
        .filter(|_| tree.starts_with(MARK))
        .map(|name| Module::from_parts(name.split('.').filter(|it| *it != "_")))
        .collect()
}

fn declare(modules: &[&Module], depth: usize, source: &mut String) {
    let indent = "    ".repeat(depth);
    for group in modules.chunk_by(|a, b| a.parts().nth(depth) == b.parts().nth(depth)) {
        let Some(name) = group[0].parts().nth(depth) else {
            *source += &format!("{indent}include!({:?});\n", source_name(group[0]));
            continue;
        };
        if depth == 0 {
            // Programs use only a part of most schemas, and cannot correct their comments.
            *source += "#[allow(dead_code, clippy::all, rustdoc::all)]\n";
        }
        *source += &format!("{indent}pub mod {name} {{\n");
        declare(group, depth + 1, source);
        *source += &format!("{indent}}}\n");
    }
}

/// Writes the files that have changed, after checking that none of them replaces a user's source.
pub(crate) fn write(
    folder: &Path,
    files: &BTreeMap<String, Vec<u8>>,
) -> Result<Vec<PathBuf>, Error> {
    let failed = |path: &Path, error| Error(format!("cannot write {}: {error}", path.display()));
    let mut changed = Vec::new();
    for (name, content) in files {
        let path = folder.join(name);
        match fs::read(&path) {
            Ok(old) if old == *content => {}
            Ok(old) if name.ends_with(".rs") && !old.starts_with(MARK.as_bytes()) => {
                let why = "the file exists and was not generated; choose another folder";
                return Err(failed(&path, io::Error::other(why)));
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failed(&path, error)),
            _ => changed.push((path, content)),
        }
    }
    fs::create_dir_all(folder).map_err(|error| failed(folder, error))?;
    for (path, content) in changed {
        fs::write(&path, content).map_err(|error| failed(&path, error))?;
    }
    Ok(files.keys().map(|name| folder.join(name)).collect())
}

/// Beginning of generated source files, including those of prost.
const MARK: &str = "// This file is @generated";
