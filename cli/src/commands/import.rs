//! `blixard import`.

use std::{collections::HashSet, path::PathBuf};

use blixard_rpc_build::Builder;
use clap::Args;
use prost_types::FileDescriptorSet;

use crate::{
    error::{Error, Result},
    output::Output,
    schema::{Schema, SchemaArgs, is_reflection, target_or_files},
    session::SessionArgs,
};

/// Write Rust traits and messages for the services of a target or of .proto files
///
/// The code needs the crates blixard-rpc, prost and prost-types. Earlier imports in the folder are kept or updated.
#[derive(Args, Debug)]
#[command(
    mut_args(target_or_files),
    after_help = "Examples:
  blixard import http://localhost:50051 --out src/pb
  blixard import --proto greeter.proto --out src/pb --context"
)]
pub(crate) struct Import {
    #[command(flatten)]
    session: SessionArgs,
    /// Folder of the new module; for src/pb, add `mod pb;` to the program
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// Give each method a `Context`, with the caller and the metadata
    #[arg(long)]
    context: bool,
    /// Give each method a default body that returns UNIMPLEMENTED
    #[arg(long)]
    default_bodies: bool,
    /// Discard the earlier imports in the folder
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    schema: SchemaArgs,
}

impl Import {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        let has_target = self.session.target.target.is_some();
        if self.schema.has_files()
            && let Some(unused) = self.schema.target.unused(has_target)
        {
            return Err(Error::usage(unused));
        }
        Schema::inspect(&self.schema, &self.session, async |schema| {
            self.write(schema, output).await
        })
        .await
    }

    async fn write(&self, mut schema: Schema, output: Output) -> Result<()> {
        let (mut open, mut needed) = (Vec::new(), HashSet::new());
        for (name, service) in schema.services().await? {
            if self.schema.has_files() || !is_reflection(&name) {
                open.push(service?.parent_file());
            }
        }
        if self.schema.has_files() {
            open.extend(schema.pool.files());
        }
        if schema.pool.services().len() == 0 || open.is_empty() {
            return Err(Error::failed("the schema has no service"));
        }
        while let Some(file) = open.pop() {
            if needed.insert(file.name().to_owned()) {
                open.extend(schema.imports(&file));
            }
        }
        let files = schema.pool.file_descriptor_protos();
        let file = files
            .filter(|it| needed.contains(it.name()))
            .cloned()
            .collect();
        let paths = Builder::new()
            .context(self.context)
            .default_bodies(self.default_bodies)
            .out_dir(&self.out)
            .keep_existing(!self.replace)
            .compile_descriptors(&schema.encode(&FileDescriptorSet { file }))
            .map_err(|error| Error::failed(error.to_string()))?;
        let paths: Vec<_> = paths.iter().map(|it| it.display().to_string()).collect();
        output.result(&paths.clone().into(), paths)
    }
}
