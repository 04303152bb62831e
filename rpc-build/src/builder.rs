//! [`Builder`]: reads a schema, and runs prost-build with the generator of traits.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    env, fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use prost::Message as _;
use prost_build::{Config, Module, ServiceGenerator};
use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, FileDescriptorSet};
use protox::prost_reflect::DescriptorPool;

use crate::{error::Error, locations, names, output, sources::Sources, traits::Traits};

/// Generates the code for `files` and their imports in a build script, with the default settings.
///
/// # Errors
/// Returns the errors of [`Builder::compile`].
pub fn compile(
    files: impl IntoIterator<Item: AsRef<Path>>,
    includes: impl IntoIterator<Item: AsRef<Path>>,
) -> Result<(), Error> {
    Builder::new().compile(files, includes)
}

/// Settings of the generated code.
#[derive(Default)]
#[must_use]
pub struct Builder {
    prost: Config,
    traits: Traits,
    out_dir: Option<PathBuf>,
}

impl Builder {
    /// Returns the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Gives each method the argument `cx: &Context`, with the caller and the metadata. Clients
    /// outside of a handler pass `&Context::background()`.
    pub fn context(mut self, enable: bool) -> Self {
        self.traits.has_context = enable;
        self
    }

    /// Gives each method a default body that returns `UNIMPLEMENTED`, for partial servers.
    pub fn default_bodies(mut self, enable: bool) -> Self {
        self.traits.has_bodies = enable;
        self
    }

    /// Also runs another generator, such as `tonic_prost_build::configure().service_generator()`.
    /// The files have the names that `tonic::include_proto!` expects.
    pub fn beside(mut self, generator: Box<dyn ServiceGenerator>) -> Self {
        self.traits.others.push(generator);
        self
    }

    /// Changes the settings of the messages, such as their attributes. The settings for output files
    /// and `protoc` have no effect.
    pub fn prost(mut self, change: impl FnOnce(&mut Config) -> &mut Config) -> Self {
        change(&mut self.prost);
        self
    }

    /// Sets the folder of the generated files. The default is `OUT_DIR`.
    pub fn out_dir(mut self, folder: impl Into<PathBuf>) -> Self {
        self.out_dir = Some(folder.into());
        self
    }

    /// Generates the code for `files`, which lie below the folders in `includes`, and for their
    /// imports. Tells cargo to run the build script again when one of them changes.
    ///
    /// # Errors
    /// Fails with the file, the line and the cause if the schema is invalid, and like
    /// [`compile_set`](Self::compile_set).
    pub fn compile(
        self,
        files: impl IntoIterator<Item: AsRef<Path>>,
        includes: impl IntoIterator<Item: AsRef<Path>>,
    ) -> Result<(), Error> {
        let sources = Sources(includes.into_iter().map(|it| it.as_ref().into()).collect());
        let set = sources.parse(files)?;
        for path in set.file.iter().filter_map(|it| sources.find(it.name())) {
            println!("cargo::rerun-if-changed={}", path.display());
        }
        self.compile_set(set).map(drop)
    }

    /// Generates the code for a descriptor set with all its imports, and returns the paths of the
    /// files: `mod.rs`, and `PACKAGE.rs` and `PACKAGE.descriptors` for each package.
    ///
    /// # Errors
    /// Fails before it changes a file if the set is invalid, if two declarations have the same name
    /// in Rust, or if the folder has a source file of the same name that was not generated. Also
    /// fails if a file cannot be written.
    pub fn compile_set(mut self, set: FileDescriptorSet) -> Result<Vec<PathBuf>, Error> {
        let folder = self
            .out_dir
            .or_else(|| env::var_os("OUT_DIR").map(PathBuf::from));
        let folder =
            folder.ok_or_else(|| Error("outside of a build script, set `out_dir`".to_owned()))?;
        set.file.iter().try_for_each(check)?;
        // The pool also completes the names of types, which prost relies on.
        let pool = DescriptorPool::from_file_descriptor_set(set)
            .map_err(|error| Error(format!("the schema is invalid: {error}")))?;
        let schema: Vec<_> = pool.file_descriptor_protos().collect();
        let mut files = BTreeMap::new();
        for file in &schema {
            self.traits.reserve_names(file);
            if !file.service.is_empty() {
                let name = output::descriptors_name(file.package());
                files
                    .entry(name)
                    .or_insert_with(|| descriptors(&schema, &module(file)));
            }
        }
        let requests = schema
            .iter()
            .map(|file| (module(file), locations::completed(file)));
        let generate = || {
            names::check(&pool, &mut self.prost)?;
            self.prost
                .service_generator(Box::new(self.traits))
                .generate(requests.collect())
                .map_err(|error| Error(error.to_string()))
        };
        // prost reports some mistakes with a panic, such as malformed map entries in a set.
        let modules = catch_unwind(AssertUnwindSafe(generate)).map_err(|_| {
            Error("prost cannot represent this schema in Rust; the reason is above".to_owned())
        })??;
        files.insert(
            "mod.rs".to_owned(),
            output::module_tree(modules.keys()).into(),
        );
        files.extend(
            modules
                .into_iter()
                .map(|(it, code)| (output::source_name(&it), code.into())),
        );
        output::write(&folder, &files)
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("out_dir", &self.out_dir)
            .finish_non_exhaustive()
    }
}

fn module(file: &FileDescriptorProto) -> Module {
    Module::from_protobuf_package_name(file.package())
}

/// Encodes the files of a package with their imports.
fn descriptors(schema: &[&FileDescriptorProto], package: &Module) -> Vec<u8> {
    let by_name: HashMap<_, _> = schema.iter().map(|file| (file.name(), file)).collect();
    let mut open: Vec<_> = schema.iter().filter(|it| module(it) == *package).collect();
    let mut needed = HashSet::new();
    while let Some(file) = open.pop() {
        if needed.insert(file.name()) {
            open.extend(
                file.dependency
                    .iter()
                    .filter_map(|it| by_name.get(&**it).copied()),
            );
        }
    }
    let files = schema.iter().filter(|it| needed.contains(it.name()));
    FileDescriptorSet {
        file: files.map(|it| (*it).clone()).collect(),
    }
    .encode_to_vec()
}

/// Checks the texts that become code. A server's reflection can send any text as a name.
fn check(file: &FileDescriptorProto) -> Result<(), Error> {
    let invalid = |why: String| Err(Error(format!("{:?}: {why}", file.name())));
    if !matches!(file.syntax(), "" | "proto2" | "proto3") {
        return invalid("prost supports only proto2 and proto3".to_owned());
    }
    let mut names: Vec<&str> = file.package().split_terminator('.').collect();
    for service in &file.service {
        names.push(service.name());
        names.extend(service.method.iter().map(|it| it.name()));
    }
    type_names(&file.message_type, &file.enum_type, &mut names);
    let is_name = |name: &str| {
        name.starts_with(|it: char| !it.is_ascii_digit())
            && name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'_')
    };
    let wrong = names.into_iter().find(|it| !is_name(it));
    wrong.map_or(Ok(()), |name| {
        invalid(format!("{name:?} is not a name in protobuf"))
    })
}

fn type_names<'a>(
    messages: &'a [DescriptorProto],
    enums: &'a [EnumDescriptorProto],
    names: &mut Vec<&'a str>,
) {
    for declared in enums {
        names.push(declared.name());
        names.extend(declared.value.iter().map(|it| it.name()));
    }
    for message in messages {
        names.push(message.name());
        names.extend(message.field.iter().map(|it| it.name()));
        names.extend(message.oneof_decl.iter().map(|it| it.name()));
        type_names(&message.nested_type, &message.enum_type, names);
    }
}
