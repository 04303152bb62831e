//! `blixard list`.

use clap::Args;
use prost_reflect::{MessageDescriptor, MethodDescriptor};
use serde_json::{Value, json};

use crate::{
    error::Result,
    output::{Output, table},
    schema::{Schema, SchemaArgs, is_reflection, method_name, target_or_files},
    session::SessionArgs,
};

/// List the services and methods of a target
#[derive(Args, Debug)]
#[command(
    mut_args(target_or_files),
    after_help = "Examples:
  blixard list \"$TICKET\"
  blixard list http://localhost:50051 Greeter
  blixard list --proto greeter.proto"
)]
pub(crate) struct List {
    #[command(flatten)]
    session: SessionArgs,
    /// List only this service; its package may be left out
    service: Option<String>,
    #[command(flatten)]
    schema: SchemaArgs,
}

impl List {
    pub(crate) async fn run(mut self, output: Output) -> Result<()> {
        // Files need no target, so a single name can be a service.
        if self.schema.has_files()
            && self.service.is_none()
            && self.session.target.resolve().is_err()
        {
            self.service = self.session.target.target.take();
        }
        Schema::inspect(&self.schema, &self.session, async |schema| {
            self.print(schema, output).await
        })
        .await
    }

    async fn print(&self, mut schema: Schema, output: Output) -> Result<()> {
        let services = match &self.service {
            Some(name) => schema
                .service(name)
                .await
                .map(|service| vec![(service.full_name().to_owned(), Ok(service))])?,
            None => schema
                .services()
                .await?
                .into_iter()
                .filter(|(name, _)| !is_reflection(name))
                .collect(),
        };
        let (mut json, mut rows) = (
            Vec::new(),
            vec![["METHOD", "REQUEST", "RESPONSE"].map(String::from)],
        );
        for (name, service) in services {
            let service =
                service.inspect_err(|error| output.hint(format!("warning: {}", error.message)));
            let methods: Vec<_> = service
                .iter()
                .flat_map(|service| service.methods())
                .collect();
            json.push(json!({ "service": name, "methods": service.is_ok().then(|| methods.iter().map(as_json).collect::<Value>()) }));
            rows.extend(methods.iter().map(as_row));
            if methods.is_empty() {
                rows.push([name, "-".into(), "-".into()]);
            }
        }
        if json.is_empty() {
            output.hint("warning: the schema has no service");
        }
        output.result(&json.into(), table(rows))
    }
}

fn as_row(method: &MethodDescriptor) -> [String; 3] {
    let package = format!("{}.", method.parent_service().package_name());
    let cell = |is_stream: bool, message: MessageDescriptor| {
        let name = message.full_name();
        format!(
            "{}{}",
            if is_stream { "stream " } else { "" },
            name.strip_prefix(&package).unwrap_or(name)
        )
    };
    [
        method_name(method),
        cell(method.is_client_streaming(), method.input()),
        cell(method.is_server_streaming(), method.output()),
    ]
}

fn as_json(method: &MethodDescriptor) -> Value {
    json!({
        "name": method.name(),
        "request": method.input().full_name(),
        "response": method.output().full_name(),
        "client_streaming": method.is_client_streaming(),
        "server_streaming": method.is_server_streaming(),
    })
}
