//! [`Sources`]: finds and parses `.proto` files, for build scripts and for the command line.

use std::{
    collections::HashMap,
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use protox::{
    Compiler,
    file::{File, FileResolver, GoogleFileResolver, IncludeFileResolver},
};

use crate::{error::Error, file::SchemaFile, linkable, locations, text};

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
        let names = files.into_iter().map(|it| self.name(it.as_ref()));
        let names = names.collect::<Result<Vec<_>, _>>()?;
        let loaded = self.load(&names);
        let order = Vec::from_iter(loaded.iter().map(|it| PathBuf::from(it.name())));
        let mut rewritten =
            Vec::from_iter(loaded.iter().map(|it| it.file_descriptor_proto().clone()));
        linkable::rewrite(&mut rewritten, true);
        let (mut files, mut originals) = (HashMap::new(), HashMap::new());
        for (mut file, proto) in loaded.into_iter().zip(rewritten) {
            if proto != *file.file_descriptor_proto() {
                originals.insert(file.name().to_owned(), file);
                file = proto.into();
            }
            files.insert(file.name().to_owned(), file);
        }

        let mut compiler = Compiler::with_file_resolver(Loaded(files, self.clone()));
        compiler.include_imports(true).include_source_info(true);
        compiler
            .open_files(order.iter().chain(&names))
            .map_err(|error| self.explain(&error, &names).map_or(error, failure))?;
        let restore = |file: SchemaFile| match originals.get(file.name()) {
            Some(original) => SchemaFile::decode(&linkable::transfer(
                original.file_descriptor_proto(),
                &file.encoded,
            )?),
            None => Ok(file),
        };
        SchemaFile::decode_set(&compiler.encode_file_descriptor_set())
            .and_then(|files| files.into_iter().map(restore).collect())
            .map_err(protox::Error::new)
    }

    /// Parses files with their imports. Each file follows its imports, so that the compiler does not recurse along a chain of them.
    ///
    /// Stops at the first mistake, which the compiler then reports with its place.
    fn load(&self, names: &[PathBuf]) -> Vec<File> {
        let root = IncludeFileResolver::new(PathBuf::new());
        let names = names.iter().rev().filter_map(|it| root.resolve_path(it));
        let mut open = Vec::from_iter(names.map(|it| (it, None)));
        let (mut is_complete, mut files) = (HashMap::new(), Vec::new());
        while let Some((name, parsed)) = open.pop() {
            match (parsed, is_complete.get(&name)) {
                (Some(file), _) => {
                    is_complete.insert(name, true);
                    files.push(file);
                }
                (None, Some(true)) => {}
                // The imports form a cycle.
                (None, Some(false)) => break,
                (None, None) => {
                    let Ok(file) = self.open_file(&name) else {
                        break;
                    };
                    let imports = file.file_descriptor_proto().dependency.clone();
                    is_complete.insert(name.clone(), false);
                    open.push((name, Some(file)));
                    open.extend(imports.into_iter().rev().map(|it| (it, None)));
                }
            }
        }
        files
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

/// The files that were parsed already, and the folders of the others.
struct Loaded(HashMap<String, File>, Sources);

impl FileResolver for Loaded {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        self.0
            .get(name)
            .cloned()
            .map_or_else(|| self.1.open_file(name), Ok)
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
    let source = text::source(name, &bytes)?;
    text::check_depth(name, &source)?;
    Ok(source)
}

fn failure(message: String) -> protox::Error {
    protox::Error::new(Error(message))
}

/// Maximum size of a `.proto` file.
const MAX_FILE_BYTES: u64 = 64 << 20;
