//! Replacements for the imports of the files that `stored` includes. The originals would add
//! the dependencies of a whole node.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use blixard_rpc::call::KeyId;

#[derive(Clone, Copy, PartialEq)]
pub enum Role {
    Admin,
}

impl Role {
    pub const ALL: [Self; 1] = [Self::Admin];

    pub fn name(self) -> &'static str {
        "admin"
    }
}

/// Writes an archive to an existing file, without syncing.
#[derive(Debug)]
pub struct Sink(File);

impl Sink {
    pub fn create(path: &Path) -> io::Result<Self> {
        File::options().write(true).open(path).map(Self)
    }

    pub fn size_bytes(&self) -> u64 {
        self.0.metadata().unwrap().len()
    }

    pub fn write_all(&mut self, data: &[u8]) -> io::Result<()> {
        self.0.write_all(data)
    }

    pub fn end_file(&self, offset: u64, header: &[u8]) -> io::Result<()> {
        self.0.write_all_at(header, offset)
    }

    pub fn finish(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A disk that is never full.
#[derive(Clone)]
pub struct Space;

impl Space {
    pub fn write<T>(&self, _: &Path, write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        write()
    }

    pub fn watch<T>(&self, _: &Path, operation: impl FnOnce() -> T) -> T {
        operation()
    }
}

pub fn is_key(text: &str) -> bool {
    text.parse::<KeyId>().is_ok()
}

/// Replaces the content of a file, without syncing.
pub fn replace(path: &Path, text: &str) -> io::Result<()> {
    fs::remove_file(path)?;
    fs::write(path, text)
}

pub fn beside(path: &Path, suffix: &str) -> PathBuf {
    format!("{}{suffix}", path.display()).into()
}
