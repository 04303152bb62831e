//! [`Builder`]: reads a schema, and runs prost-build with the generator of traits.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    env, fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use prost::Message as _;
use prost_build::{Config, Module, ServiceGenerator};
use prost_types::FileDescriptorSet;

use crate::{
    derives, editions,
    error::Error,
    existing::{Existing, conflict},
    file::SchemaFile,
    locations,
    merge::merge,
    names, output, redact,
    schema::Schema,
    sources::Sources,
    traits::Traits,
};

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
    keeps_existing: bool,
}

impl Builder {
    /// Returns the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Gives each method the argument `cx: &Context`, with the caller and the metadata. Clients
    /// outside of a handler pass `&Context::background()`.
    pub fn context(mut self, enable: bool) -> Self {
        self.traits.style.has_context = enable;
        self
    }

    /// Gives each method a default body that returns `UNIMPLEMENTED`, for partial servers.
    pub fn default_bodies(mut self, enable: bool) -> Self {
        self.traits.style.has_bodies = enable;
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

    /// Adds to the code that the folder already has. Serves `blixard import`, and is not part of
    /// the stable API.
    #[doc(hidden)]
    pub fn keep_existing(mut self, enable: bool) -> Self {
        self.keeps_existing = enable;
        self
    }

    /// Generates the code for `files`, which lie below the folders in `includes`, and for their
    /// imports. Tells cargo to run the build script again when one of them changes.
    ///
    /// # Errors
    /// Fails with the file, the line and the cause if the schema is invalid, and like
    /// [`compile_descriptors`](Self::compile_descriptors).
    pub fn compile(
        self,
        files: impl IntoIterator<Item: AsRef<Path>>,
        includes: impl IntoIterator<Item: AsRef<Path>>,
    ) -> Result<(), Error> {
        let sources = Sources(includes.into_iter().map(|it| it.as_ref().into()).collect());
        let files = sources.parse(files)?;
        for path in files.iter().filter_map(|it| sources.find(it.name())) {
            println!("cargo::rerun-if-changed={}", path.display());
        }
        self.write(files).map(drop)
    }

    /// Generates the code for a decoded descriptor set. prost drops custom options, `debug_redact`
    /// and editions when it decodes a set, so prefer [`compile_descriptors`](Self::compile_descriptors).
    ///
    /// # Errors
    /// Fails like `compile_descriptors`, and if a file had an edition.
    pub fn compile_set(self, set: FileDescriptorSet) -> Result<Vec<PathBuf>, Error> {
        self.compile_descriptors(&set.encode_to_vec())
    }

    /// Generates the code for the output of `protoc --include_imports -o FILE`, and returns the paths
    /// of the files: `mod.rs`, and `PACKAGE.rs` and `PACKAGE.descriptors` for each package.
    ///
    /// # Errors
    /// Fails before it changes a file if the set is invalid, if two declarations have the same name
    /// in Rust, or if the folder has a source file of the same name that was not generated. Also
    /// fails if a file cannot be written.
    pub fn compile_descriptors(self, set: &[u8]) -> Result<Vec<PathBuf>, Error> {
        self.write(SchemaFile::decode_set(set)?)
    }

    fn write(mut self, files: Vec<SchemaFile>) -> Result<Vec<PathBuf>, Error> {
        let folder = self
            .out_dir
            .take()
            .or_else(|| env::var_os("OUT_DIR").map(PathBuf::from));
        let folder =
            folder.ok_or_else(|| Error("outside of a build script, set `out_dir`".to_owned()))?;
        let mut schema = Schema::link(files)?;
        let imported: BTreeSet<_> = schema.files.iter().map(SchemaFile::module).collect();
        let mut existing = Existing::default();
        if self.keeps_existing {
            existing = Existing::read(&folder)?;
            for service in schema.pool.services() {
                existing
                    .styles
                    .remove(&(service.package_name().into(), service.name().into()));
            }
            self.traits.kept_styles.clone_from(&existing.styles);
            schema = Schema::link(merge(&existing.files, schema.files)?)
                .map_err(|why| conflict(&format!("together with an earlier import, {why}")))?;
        }
        // prost reports some mistakes with a panic, such as malformed map entries in a set.
        let generated =
            catch_unwind(AssertUnwindSafe(|| self.generate(&schema))).map_err(|_| {
                Error("prost cannot represent this schema in Rust; the reason is above".to_owned())
            })??;
        let mut files = BTreeMap::new();
        let mut modules: BTreeSet<_> = existing.modules.iter().cloned().collect();
        for (module, code) in generated {
            if let Some(lost) = existing.lost_type(&module, &code) {
                if imported.contains(&module) {
                    return Err(conflict(&format!("{module} would lose the type {lost}")));
                }
                continue;
            }
            files.insert(output::source_name(&module), redact::apply(code)?.into());
            files.insert(
                output::descriptors_name(&module),
                schema.descriptors(&module),
            );
            modules.insert(module);
        }
        files.insert(
            "mod.rs".to_owned(),
            output::module_tree(modules.iter()).into(),
        );
        output::write(&folder, &files)
    }

    fn generate(mut self, schema: &Schema) -> Result<HashMap<Module, String>, Error> {
        names::check(&schema.pool, &mut self.prost)?;
        redact::mark(&schema.pool, &mut self.prost);
        let mut requests = Vec::new();
        for (file, linked) in schema.files.iter().zip(schema.pool.files()) {
            let mut proto = locations::completed(linked.file_descriptor_proto());
            if file.proto.syntax() == "proto3" {
                // The pool may have the file as proto2.
                proto.syntax.clone_from(&file.proto.syntax);
            } else if file.has_edition() {
                editions::lower(&linked, &mut proto, &mut self.prost);
            }
            self.traits.reserve_names(&proto);
            requests.push((file.module(), proto));
        }
        requests.extend(derives::summaries(&requests, &mut self.prost));
        let mut modules = self
            .prost
            .service_generator(Box::new(self.traits))
            .generate(requests)
            .map_err(|error| Error(error.to_string()))?;
        modules.remove(&derives::discarded());
        Ok(modules)
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("out_dir", &self.out_dir)
            .finish_non_exhaustive()
    }
}
