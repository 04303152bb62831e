//! Imports schemas, and runs the generated messages.
//!
//! `proto/protoc.binpb` comes from protoc 35.1, in that folder:
//! `protoc -I. --include_imports -o protoc.binpb options.proto inherited.proto`.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod descriptors;
mod extremes;
mod folders;
mod messages;

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
};

use blixard_rpc_build::{Builder, SchemaFile};

/// The folder of a test, with sources and the generated code.
struct Project(PathBuf);

impl Project {
    fn new() -> Self {
        let name = thread::current().name().unwrap().replace("::", "-");
        let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let _ = fs::remove_dir_all(&root);
        fs::create_dir_all(&root).unwrap();
        Self(root)
    }

    fn builder(&self) -> Builder {
        Builder::new().out_dir(&self.0).keep_existing(true)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.join(name), content).unwrap();
    }

    fn import(&self, name: &str, source: impl AsRef<[u8]>) -> Result<(), String> {
        self.write(name, source);
        let result = self.builder().compile([name], [&self.0]);
        result.map_err(|it| it.to_string())
    }

    fn code(&self, package: &str) -> String {
        fs::read_to_string(self.0.join(format!("{package}.rs"))).unwrap()
    }

    fn descriptors(&self, package: &str) -> Vec<u8> {
        fs::read(self.0.join(format!("{package}.descriptors"))).unwrap()
    }
}

fn file(set: &[u8], name: &str) -> SchemaFile {
    let mut files = SchemaFile::decode_set(set).unwrap().into_iter();
    files.find(|it| it.proto().name() == name).expect(name)
}

const PROTOC: &[u8] = include_bytes!("proto/protoc.binpb");
