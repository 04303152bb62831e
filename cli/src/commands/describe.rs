//! `blixard describe`.

use std::{fs, path::PathBuf};

use clap::Args;
use prost::Message as _;
use prost_types::FileDescriptorSet;

use crate::{
    error::{Error, Result},
    output::Output,
    schema::{Declaration, Schema, SchemaArgs, is_reflection, target_or_files},
    session::SessionArgs,
};

/// Show a service, a method, a message or an enum, and the types that it uses
#[derive(Args, Debug)]
#[command(
    mut_args(target_or_files),
    override_usage = "blixard describe [OPTIONS] <TARGET> [NAME]\n       blixard describe [OPTIONS] --proto <FILE> [NAME]",
    after_help = "Examples:
  blixard describe \"$TICKET\" Greeter/Greet
  blixard describe --proto greeter.proto demo.v1.Greeting"
)]
pub(crate) struct Describe {
    #[command(flatten)]
    session: SessionArgs,
    /// Name to describe; its package may be left out [default: all services]
    name: Option<String>,
    /// Write the files that declare the name as a descriptor set, for --descriptors and for code generators
    #[arg(long, visible_alias = "protoset-out", value_name = "FILE")]
    save: Option<PathBuf>,
    #[command(flatten)]
    schema: SchemaArgs,
}

impl Describe {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        Schema::inspect(&self.schema, &self.session, async |schema| {
            self.print(schema, output).await
        })
        .await
    }

    async fn print(&self, mut schema: Schema, output: Output) -> Result<()> {
        // Files need no target, so the name can be the first argument.
        let first = self.session.target.target.as_deref();
        let name = self
            .name
            .as_deref()
            .or_else(|| first.filter(|_| self.schema.has_files()));
        let mut named = Vec::new();
        if let Some(name) = name {
            named.push(schema.declaration(name).await?);
        } else {
            for (name, service) in schema.services().await? {
                match service {
                    _ if is_reflection(&name) => {}
                    Ok(service) => named.push(Declaration::Service(service)),
                    Err(error) => output.error(&error),
                }
            }
        }
        if let Some(path) = &self.save {
            if path.is_file()
                && !fs::read(path).is_ok_and(|old| {
                    FileDescriptorSet::decode(&*old)
                        .is_ok_and(|set| set.file.is_empty() == old.is_empty())
                })
            {
                return Err(Error::file(
                    "write",
                    path,
                    "it exists and is not a descriptor set; choose another name",
                ));
            }
            let set = Declaration::files(&named, &schema.pool);
            fs::write(path, schema.encode(&set))
                .map_err(|error| Error::file("write", path, error))?;
            let names = set.file.iter().map(|file| file.name());
            return output.result(&names.clone().collect(), names);
        }
        let declarations = Declaration::with_types(named);
        let (mut lines, mut current) = (Vec::new(), String::new());
        for (package, text) in Declaration::texts(&declarations, &schema.pool) {
            if package != current && !package.is_empty() {
                lines.extend([format!("package {package};"), String::new()]);
            }
            current = package;
            lines.extend(text);
            lines.push(String::new());
        }
        lines.pop();
        output.result(&declarations.iter().map(Declaration::json).collect(), lines)
    }
}
