//! [`Sources`]: finds and parses `.proto` files, for build scripts and for the command line.

use std::{
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use prost_types::FileDescriptorSet;
use protox::{
    Compiler,
    file::{File, FileResolver, GoogleFileResolver, IncludeFileResolver},
};

use crate::{error::Error, locations};

/// The folders in which imports are found, in order.
///
/// The built-in files of `google/protobuf` take precedence over copies in the folders. They match
/// prost-types, and recent copies use options that the parser rejects.
#[derive(Clone, Debug)]
pub struct Sources(pub Vec<PathBuf>);

impl Sources {
    /// Returns `files` and their imports, with comments.
    ///
    /// # Errors
    /// The `Debug` form of the error contains the file, the line and the cause.
    pub fn parse(
        &self,
        files: impl IntoIterator<Item: AsRef<Path>>,
    ) -> Result<FileDescriptorSet, protox::Error> {
        let mut compiler = Compiler::with_file_resolver(self.clone());
        compiler.include_imports(true).include_source_info(true);
        for file in files {
            compiler
                .open_file(self.name(file.as_ref())?)
                .map_err(|error| self.explain(&error).map_or(error, failure))?;
        }
        Ok(compiler.file_descriptor_set())
    }

    /// Returns the path of an import in the first folder that has it.
    pub fn find(&self, name: &str) -> Option<PathBuf> {
        let mut paths = self.0.iter().map(|folder| folder.join(name));
        paths.find(|path| path.exists())
    }

    /// Returns the name under which a file is imported. `path` may be that name already.
    fn name(&self, path: &Path) -> Result<PathBuf, protox::Error> {
        let mut result = Ok(path.to_owned());
        for folder in &self.0 {
            if let Some(name) = IncludeFileResolver::new(folder.clone()).resolve_path(path)
                && let Some(found) = self.find(&name)
            {
                if found.canonicalize().ok() == path.canonicalize().ok() {
                    return Ok(name.into());
                }
                result = Err(failure(format!(
                    "{} is shadowed by {}; change the order of the folders",
                    path.display(),
                    found.display()
                )));
            }
        }
        result
    }

    /// Adds a missing line or remedy. protox exposes these kinds of errors only as text.
    fn explain(&self, error: &protox::Error) -> Option<String> {
        let text = error.to_string();
        if text.ends_with("found 'edition'") {
            return Some(format!(
                "{error:?}; compile files with editions with `protoc --include_imports -o FILE`, \
                 and pass --descriptors FILE to `blixard import` or another command"
            ));
        }
        let mut cycle = text.strip_prefix("import cycle detected: ")?.rsplit(" -> ");
        let (import, file) = (cycle.next()?, self.open_file(cycle.next()?).ok()?);
        let file = file.file_descriptor_proto();
        let (index, _) = (0..).zip(&file.dependency).find(|(_, it)| *it == import)?;
        // 3 is the tag of `dependency`.
        Some(format!("{}: {text}", locations::place(file, &[3, index])))
    }
}

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        GoogleFileResolver::new().open_file(name).or_else(|absent| {
            let path = self.find(name).ok_or(absent)?;
            File::from_source(name, &read(name, &path).map_err(failure)?)
        })
    }
}

/// Reads UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes.
fn read(name: &str, path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("{}: {error}", path.display()))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(format!("{name} has more than {} MiB", MAX_FILE_BYTES >> 20));
    }
    // Invalid sequences become NUL, which also marks a binary file.
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        char::decode_utf16(bytes.as_chunks().0.iter().copied().map(unit))
            .map(|it| it.unwrap_or('\0'))
            .collect()
    };
    let text: String = match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => bytes
            .utf8_chunks()
            .flat_map(|it| [it.valid(), if it.invalid().is_empty() { "" } else { "\0" }])
            .collect(),
    };
    match (1..).zip(text.lines()).find(|(_, it)| it.contains('\0')) {
        Some((line, _)) => Err(format!(
            "{name}:{line}: the file is binary, or not UTF-8; save it as UTF-8"
        )),
        None => Ok(text.trim_start_matches('\u{feff}').to_owned()),
    }
}

fn failure(message: String) -> protox::Error {
    protox::Error::new(Error(message))
}

/// Maximum size of a `.proto` file.
const MAX_FILE_BYTES: u64 = 64 << 20;
