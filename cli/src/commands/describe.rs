//! `blixard describe`.

use clap::Args;

use crate::{
    error::Result,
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
        let declarations = schema
            .declaration(name.unwrap_or_default())
            .await?
            .with_types();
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
