//! [`Sources`]: finds and parses `.proto` files, for build scripts and for the command line.

use std::{
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use protox::{
    Compiler,
    file::{File, FileResolver, GoogleFileResolver, IncludeFileResolver},
};

use crate::{error::Error, file::SchemaFile, locations, text};

/// The folders in which imports are found, in order.
///
/// The built-in files of `google/protobuf` take precedence over copies in the folders. They match
/// prost-types, and recent copies use options that the parser rejects.
#[derive(Clone, Debug)]
pub struct Sources(pub Vec<PathBuf>);

impl Sources {
    /// Returns `files` and their imports, with comments and options.
    ///
    /// # Errors
    /// The `Debug` form of the error contains the file, the line and the cause.
    pub fn parse(
        &self,
        files: impl IntoIterator<Item: AsRef<Path>>,
    ) -> Result<Vec<SchemaFile>, protox::Error> {
        let mut compiler = Compiler::with_file_resolver(self.clone());
        compiler.include_imports(true).include_source_info(true);
        let names = files.into_iter().map(|it| self.name(it.as_ref()));
        let names = names.collect::<Result<Vec<_>, _>>()?;
        compiler
            .open_files(&names)
            .map_err(|error| self.explain(&error, &names).map_or(error, failure))?;
        SchemaFile::decode_set(&compiler.encode_file_descriptor_set()).map_err(protox::Error::new)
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
    fn explain(&self, error: &protox::Error, names: &[PathBuf]) -> Option<String> {
        let text = error.to_string();
        if text.ends_with("found 'edition'") {
            let folders = self.0.iter().map(|it| format!(" -I {it:?}"));
            let arguments: String = folders
                .chain(names.iter().map(|it| format!(" {it:?}")))
                .collect();
            return Some(format!(
                "{error:?}; files with editions need a descriptor set: run `protoc --include_imports \
                 --include_source_info -o schema.binpb{arguments}`, and pass --descriptors \
                 schema.binpb to `blixard`, or its bytes to `Builder::compile_descriptors`"
            ));
        }
        if text == "invalid token" {
            return Some(format!(
                "{error:?}; the character may be invisible, such as a no-break space"
            ));
        }
        if text == "expected 'to', ',' or ';', but found '['" {
            return Some(format!(
                "{error:?}; before options, write the range as `N to N`"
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

fn read(name: &str, path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("{}: {error}", path.display()))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(format!("{name} has more than {} MiB", MAX_FILE_BYTES >> 20));
    }
    text::source(name, &bytes)
}

fn failure(message: String) -> protox::Error {
    protox::Error::new(Error(message))
}

/// Maximum size of a `.proto` file.
const MAX_FILE_BYTES: u64 = 64 << 20;
