//! [`SchemaArgs`]: `.proto` files and descriptor sets.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
};

use blixard_rpc::proto::EncodedFiles;
use blixard_rpc_build::Sources;
use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use prost_types::FileDescriptorSet;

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
}

/// Makes the target of a command optional if files contain the schema.
pub(crate) fn target_or_files(arg: clap::Arg) -> clap::Arg {
    if arg.get_id() == "target" {
        arg.required(false)
            .required_unless_present_any(["proto", "descriptors"])
    } else {
        arg
    }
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
            let set = FileDescriptorSet::decode(&*bytes)
                .and_then(|_| EncodedFiles::decode(&*bytes))
                .ok()
                .filter(|set| !set.files.is_empty());
            files.extend(
                set.ok_or_else(|| {
                    Error::file(
                        "read",
                        path,
                        "it is not a descriptor set; pass .proto files with --proto",
                    )
                })?
                .files,
            );
        }
        Ok(files)
    }

    fn compile(&self) -> Result<Vec<Bytes>> {
        let canonical = |path: &PathBuf| {
            path.canonicalize()
                .map_err(|error| Error::file("read", path, error))
        };
        let roots = self
            .import_path
            .iter()
            .map(canonical)
            .collect::<Result<Vec<_>>>()?;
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
            for mut file in set.file {
                file.name
                    .iter_mut()
                    .chain(&mut file.dependency)
                    .for_each(&mut rename);
                files.push(file.encode_to_vec().into());
            }
        }
        Ok(files)
    }
}
