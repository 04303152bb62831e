//! `blixard describe`.

use std::{fs, path::PathBuf};

use clap::Args;
use prost::Message as _;
use prost_types::FileDescriptorSet;

use crate::{
    error::{Error, Result},
    output::Output,
    schema::{Declaration, Schema, SchemaArgs},
    session::SessionArgs,
};

/// Show a service, a method, a message or an enum, and the types that it uses
#[derive(Args, Debug)]
#[command(
    override_usage = "blixard describe [OPTIONS] <TARGET> <NAME>\n       blixard describe [OPTIONS] --proto <FILE> <NAME>",
    after_help = "Examples:
  blixard describe \"$TICKET\" Greeter/Greet
  blixard describe --proto greeter.proto demo.v1.Greeting"
)]
pub(crate) struct Describe {
    #[command(flatten)]
    session: SessionArgs,
    /// Name to describe; its package may be left out
    #[arg(required_unless_present_any = ["proto", "descriptors"])]
    name: Option<String>,
    /// Write the files that declare the name as a descriptor set, for --descriptors and for code generators
    #[arg(long, visible_alias = "protoset-out", value_name = "FILE")]
    save: Option<PathBuf>,
    #[command(flatten)]
    schema: SchemaArgs,
}

impl Describe {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        if self.schema.has_files() {
            return self.print(Schema::of_files(&self.schema)?, output).await;
        }
        self.session
            .run(async |session| {
                self.print(Schema::open(&self.schema, session.connect()).await?, output)
                    .await
            })
            .await
    }

    async fn print(&self, mut schema: Schema, output: Output) -> Result<()> {
        // Files need no target, so the name can be the first argument.
        let name = self
            .name
            .as_deref()
            .or(self.session.target.target.as_deref());
        let declaration = schema.declaration(name.unwrap_or_default()).await?;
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
            let set = declaration.files();
            fs::write(path, schema.encode(&set))
                .map_err(|error| Error::file("write", path, error))?;
            let names = set.file.iter().map(|file| file.name());
            return output.result(&names.clone().collect(), names);
        }
        let declarations = declaration.with_types();
        let (mut lines, mut current) = (Vec::new(), String::new());
        for (package, text) in declarations.iter().map(Declaration::text) {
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
