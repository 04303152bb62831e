//! [`Golden`]: compares services with the checked-in `.proto` files that describe them.

use std::{
    error::Error as StdError,
    fmt, fs, io,
    path::{Path, PathBuf},
};

use blixard_rpc::schema::{ServiceDescriptor, file_descriptor_set, proto_files};
use prost_types::FileDescriptorSet;
use protox::{
    Compiler,
    file::{
        ChainFileResolver, DescriptorSetFileResolver, FileResolver, GoogleFileResolver,
        IncludeFileResolver,
    },
};

use crate::{
    compare::{Break, Whom, compare_files},
    diff::diff,
};

/// Result of comparing a folder of `.proto` files with services.
#[derive(Debug)]
pub struct Golden {
    folder: PathBuf,
    files: Vec<File>,
    breaks: Vec<Break>,
}

/// `.proto` file that exists in the folder, or that the services require.
#[derive(Debug)]
struct File {
    /// Path relative to the folder, such as `demo/v1/demo.proto`.
    name: String,
    /// Current text. `None` if the file does not exist.
    old: Option<String>,
    /// Text that describes the services. `None` if no service needs the file.
    new: Option<String>,
}

impl Golden {
    /// Compares the `.proto` files in `folder` with `services`. The folder must not contain `.proto` files of other services.
    ///
    /// # Errors
    /// Returns an error if the services have no valid schema, or if a file cannot be read or parsed.
    pub fn compare(
        folder: impl Into<PathBuf>,
        services: &[&ServiceDescriptor],
    ) -> Result<Self, Error> {
        let folder = folder.into();
        let set = file_descriptor_set(services).map_err(|error| Error::new("", error))?;
        let texts = proto_files(services).map_err(|error| Error::new("", error))?;
        check_texts(&texts, &set)?;
        let mut files: Vec<_> = texts
            .into_iter()
            .map(|(name, text)| File {
                name,
                old: None,
                new: Some(text),
            })
            .collect();
        for name in protos(&folder, Path::new(""))? {
            let path = folder.join(&name);
            let text = fs::read_to_string(&path).map_err(|error| Error::at(&path, error))?;
            match files.iter_mut().find(|file| file.name == name) {
                Some(file) => file.old = Some(text),
                // The file is part of an existing schema that a service refers to. Other files may import it, but it is not compared.
                None if set.file.iter().any(|file| file.name() == name) => {}
                None => files.push(File {
                    name,
                    old: Some(text),
                    new: None,
                }),
            }
        }
        files.sort_by(|a, b| a.name.cmp(&b.name));
        let golden = Self {
            breaks: Vec::new(),
            folder,
            files,
        };
        if golden.is_current() {
            return Ok(golden);
        }
        let old = golden.old(&set)?;
        // Imported files only resolve names and are not compared.
        let ours = |name: &str| golden.files.iter().any(|file| file.name == name);
        let breaks = compare_files(&old, &set, ours);
        Ok(Self { breaks, ..golden })
    }

    /// Returns whether the files match the services.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.files.iter().all(|file| file.old == file.new)
    }

    /// Returns the breaking changes, sorted by severity.
    #[must_use]
    pub fn breaks(&self) -> &[Break] {
        &self.breaks
    }

    /// Writes all files that changed, and deletes files that describe no current service.
    ///
    /// # Errors
    /// Returns an error if a file cannot be written or deleted.
    pub fn write(&self) -> Result<(), Error> {
        for file in self.files.iter().filter(|file| file.old != file.new) {
            let path = self.folder.join(&file.name);
            let written = match &file.new {
                None => fs::remove_file(&path),
                Some(text) => path
                    .parent()
                    .map_or(Ok(()), fs::create_dir_all)
                    .and_then(|()| fs::write(&path, text)),
            };
            written.map_err(|error| Error::at(&path, error))?;
        }
        Ok(())
    }

    /// Returns the names of the files that differ from the services.
    pub fn changed(&self) -> impl Iterator<Item = &str> {
        self.files
            .iter()
            .filter(|file| file.old != file.new)
            .map(|file| file.name.as_str())
    }

    /// Parses the checked-in schema. `new` provides existing files that the schema imports.
    fn old(&self, new: &FileDescriptorSet) -> Result<FileDescriptorSet, Error> {
        let mut compiler = compiler(IncludeFileResolver::new(self.folder.clone()), new);
        for file in self.files.iter().filter(|file| file.old.is_some()) {
            let path = self.folder.join(&file.name);
            compiler
                .open_file(&file.name)
                .map_err(|error| Error::at(&path, error))?;
        }
        Ok(compiler.file_descriptor_set())
    }
}

/// Lists the differences and the breaking changes.
impl fmt::Display for Golden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for file in self.files.iter().filter(|file| file.old != file.new) {
            let path = self.folder.join(&file.name);
            let path = path.display();
            match (&file.old, &file.new) {
                (None, _) => writeln!(f, "{path} does not exist yet.")?,
                (_, None) => writeln!(f, "{path} does not describe any current service.")?,
                (Some(old), Some(new)) => {
                    write!(f, "{path} differs from the services:\n{}", diff(old, new))?;
                }
            }
            writeln!(f)?;
        }
        if self.breaks.is_empty() {
            return Ok(());
        }
        for whom in Whom::ALL {
            let mut found = self
                .breaks
                .iter()
                .filter(|found| found.whom == whom)
                .peekable();
            if found.peek().is_some() {
                writeln!(f, "This breaks {whom}:")?;
            }
            for found in found {
                writeln!(f, "  - {}", found.to_string().replace('\n', "\n  "))?;
            }
        }
        Ok(())
    }
}

/// Creates a compiler for the files of `own`. `others` provides the existing schemas that these files import.
fn compiler(own: impl FileResolver + 'static, others: &FileDescriptorSet) -> Compiler {
    let mut resolver = ChainFileResolver::new();
    resolver.add(own);
    resolver.add(DescriptorSetFileResolver::new(others.clone()));
    resolver.add(GoogleFileResolver::new());
    let mut compiler = Compiler::with_file_resolver(resolver);
    compiler.include_imports(true).include_source_info(true);
    compiler
}

/// Compiles the generated files, so that an invalid file is neither written nor accepted.
fn check_texts(texts: &[(String, String)], others: &FileDescriptorSet) -> Result<(), Error> {
    struct Texts(Vec<(String, String)>);

    impl FileResolver for Texts {
        fn open_file(&self, name: &str) -> Result<protox::file::File, protox::Error> {
            match self.0.iter().find(|(known, _)| known == name) {
                Some((_, text)) => protox::file::File::from_source(name, text),
                None => Err(protox::Error::file_not_found(name)),
            }
        }
    }

    let mut compiler = compiler(Texts(texts.to_vec()), others);
    for (name, _) in texts {
        compiler
            .open_file(name)
            .map_err(|error| Error::new(format!("protoc would reject {name}: "), error))?;
    }
    Ok(())
}

/// Returns the paths of all `.proto` files in `folder/below`, including subfolders, relative to `folder`.
fn protos(folder: &Path, below: &Path) -> Result<Vec<String>, Error> {
    let path = folder.join(below);
    let entries = match fs::read_dir(&path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(Error::at(&path, error)),
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry.map_err(|error| Error::at(&path, error))?;
        let name = below.join(entry.file_name());
        let kind = entry.file_type().map_err(|error| Error::at(&path, error))?;
        if kind.is_dir() {
            found.extend(protos(folder, &name)?);
        } else if name.extension().is_some_and(|it| it == "proto") {
            found.push(name.to_string_lossy().replace('\\', "/"));
        }
    }
    Ok(found)
}

/// Error while services and files are compared or written.
#[derive(Debug)]
pub struct Error {
    place: String,
    source: Box<dyn StdError + Send + Sync>,
}

impl Error {
    fn new(place: impl Into<String>, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self {
            place: place.into(),
            source: source.into(),
        }
    }

    fn at(path: &Path, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self::new(format!("{}: ", path.display()), source)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.place, self.source)
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&*self.source)
    }
}
