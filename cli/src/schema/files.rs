//! [`SchemaArgs`]: `.proto` files and descriptor sets.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
};

use blixard_rpc_build::{SchemaFile, Sources};
use bytes::Bytes;
use clap::Args;
use prost_types::FileDescriptorProto;

use super::target::TargetUse;
use crate::{
    error::{Error, Result},
    text,
};

#[derive(Args, Debug)]
pub(crate) struct SchemaArgs {
    /// Read the schema from this .proto file instead of the server's reflection
    #[arg(long, value_name = "FILE", help_heading = "Schema")]
    proto: Vec<PathBuf>,
    /// Folder in which imports are found [default: the folders above each file]
    #[arg(
        short = 'I',
        long,
        value_name = "FOLDER",
        requires = "proto",
        help_heading = "Schema"
    )]
    import_path: Vec<PathBuf>,
    /// Read the schema from this descriptor set, as `protoc --include_imports -o FILE` writes it
    #[arg(
        long,
        visible_alias = "protoset",
        value_name = "FILE",
        help_heading = "Schema"
    )]
    descriptors: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) target: TargetUse,
}

impl SchemaArgs {
    pub(crate) const fn has_files(&self) -> bool {
        !self.proto.is_empty() || !self.descriptors.is_empty()
    }

    pub(super) fn read(&self) -> Result<Vec<Bytes>> {
        let mut files = self.compile()?;
        for path in &self.descriptors {
            let bytes = fs::File::open(path)
                .and_then(text::read_bytes)
                .map_err(|error| Error::file("read", path, error))?;
            let set = SchemaFile::decode_set(&bytes).unwrap_or_default();
            if set.is_empty() {
                let why = "it is not a descriptor set; pass .proto files with --proto";
                return Err(Error::file("read", path, why));
            }
            for file in set {
                if files.iter().any(|it| contradict(it.proto(), file.proto())) {
                    let why = format!(
                        "the schema has two different files named {:?}; compile them together, with different paths",
                        file.proto().name()
                    );
                    return Err(Error::file("read", path, why));
                }
                files.push(file);
            }
        }
        Ok(files
            .into_iter()
            .map(|it| it.into_encoded().into())
            .collect())
    }

    fn compile(&self) -> Result<Vec<SchemaFile>> {
        let canonical = |path: &PathBuf| {
            path.canonicalize()
                .map_err(|error| Error::file("read", path, error))
        };
        let roots = self
            .import_path
            .iter()
            .map(canonical)
            .collect::<Result<Vec<_>>>()?;
        if let Some(file) = roots.iter().find(|it| !it.is_dir()) {
            let why = "-I needs a folder; pass files with --proto";
            return Err(Error::file("read", file, why));
        }
        let (mut files, mut names) = (Vec::new(), HashMap::new());
        for typed in &self.proto {
            let below_root = roots
                .iter()
                .map(|root| root.join(typed))
                .find(|path| path.exists());
            let path = canonical(below_root.as_ref().unwrap_or(typed))?;
            let above = path.ancestors().skip(1).map(Path::to_owned);
            let sources = Sources(roots.iter().cloned().chain(above).collect());
            let set = sources.parse([&path]).map_err(|error| {
                let advice = if error.is_file_not_found() {
                    "; name its folder with -I"
                } else if typed.extension().is_none_or(|it| it != "proto") {
                    " (descriptor sets need --descriptors)"
                } else {
                    ""
                };
                Error::file("read", typed, format!("{error:?}{advice}"))
            })?;
            // One file may be imported under two names, and two files under one name. Each file keeps its first name if that is free.
            let mut rename = |name: &mut String| {
                if let Some(path) = sources
                    .find(name)
                    .and_then(|path| path.canonicalize().ok())
                    .filter(|_| !name.starts_with("google/protobuf/"))
                {
                    let free = if names.values().any(|used| used == name) {
                        path.display().to_string()
                    } else {
                        name.clone()
                    };
                    name.clone_from(names.entry(path).or_insert(free));
                }
            };
            for file in set {
                let renamed = file.rename(&mut rename);
                files.push(renamed.map_err(|error| Error::file("read", typed, error))?);
            }
        }
        Ok(files)
    }
}

/// Returns whether one file would hide the other. All copies of protobuf's own files are equivalent.
fn contradict(a: &FileDescriptorProto, b: &FileDescriptorProto) -> bool {
    let declarations = |file: &FileDescriptorProto| {
        let mut file = FileDescriptorProto {
            source_code_info: None,
            ..file.clone()
        };
        // Compilers differ in the defaults that they write.
        for method in file.service.iter_mut().flat_map(|it| &mut it.method) {
            method.options.get_or_insert_default();
            method.client_streaming.get_or_insert_default();
            method.server_streaming.get_or_insert_default();
        }
        file
    };
    a.name == b.name
        && !a.name().starts_with("google/protobuf/")
        && declarations(a) != declarations(b)
}
