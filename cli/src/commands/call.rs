//! `blixard call`.

use std::{
    future::{pending, poll_fn},
    io::{self, IsTerminal as _},
    pin::Pin,
    task::{Context, Poll},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use blixard_rpc::{
    Channel, Metadata, Status,
    call::{Amount, Body, BodyStream, Part, Request},
    transcode::{Caller, Transcoder},
};
use bytes::Bytes;
use clap::Args;
use prost::Message as _;
use prost_reflect::MethodDescriptor;
use serde_json::json;
use tokio::sync::mpsc;

use crate::{
    error::{Error, Result},
    input::{Input, Values},
    output::Output,
    schema::{Schema, SchemaArgs, method_name, template},
    session::{Session, SessionArgs},
};

/// Call a method with JSON, and print the responses as they arrive
#[derive(Args, Debug)]
#[command(after_help = r#"Examples:
  blixard call "$TICKET" Greeter/Greet '{"name": "Ada"}'
  blixard call "$TICKET" Greeter/Greet --template > request.json
  blixard call https://example.org Greeter/Greet -d @request.json -H 'authorization: Bearer ..' --max-time 2
  printf '{"value": 1}\n{"value": 2}\n' | blixard call "$TICKET" Greeter/Total"#)]
pub(crate) struct Call {
    #[command(flatten)]
    session: SessionArgs,
    /// Service/Method; the package may be left out
    method: String,
    /// Requests as JSON, @FILE, or - for standard input [default: standard input, unless it is a terminal]
    #[arg(value_name = "JSON")]
    request: Option<String>,
    /// The same as the argument JSON
    #[arg(short, long, value_name = "JSON", conflicts_with = "request")]
    data: Option<String>,
    /// Print an empty request instead of calling
    #[arg(long, conflicts_with_all = ["request", "data"])]
    template: bool,
    /// Ignore fields of the requests that the schema does not have
    #[arg(long)]
    allow_unknown_fields: bool,
    /// Also print the fields that have their default value
    #[arg(long, help_heading = "Output")]
    emit_defaults: bool,
    /// Print the metadata and the status of the response to standard error
    #[arg(short, long, help_heading = "Output")]
    verbose: bool,
    #[command(flatten)]
    schema: SchemaArgs,
}

impl Call {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        self.session
            .run(async |session| self.call(session, output).await)
            .await
    }

    async fn call(&self, session: &Session, output: Output) -> Result<()> {
        let mut schema = Schema::open(&self.schema, session.connect()).await?;
        schema.ignores_unknown = self.allow_unknown_fields;
        schema.sizes = session.sizes;
        let method = schema.method(&self.method).await?;
        if self.template {
            let transcoder = Transcoder::new(method.input())
                .expand_cbor(true)
                .emit_defaults(true)
                .pretty(!output.is_json());
            return output
                .json(&transcoder.to_json(template(&method.input()).encode_to_vec().into())?);
        }
        let mut values = self.input(&method, output).values(session.sizes);
        if !method.is_client_streaming() {
            let request = schema.next_request(&method, &mut values).await?;
            if values.recv().await.transpose()?.is_some() {
                return Err(Error::usage(format!(
                    "{} takes one request, but the input has several; call it once for each",
                    method_name(&method)
                )));
            }
            // An empty file or variable is more likely a mistake than an empty request.
            if request.is_none() && self.argument().is_some() {
                return Err(Error::usage(
                    "the input is empty; write {} for an empty request",
                ));
            }
            return self
                .exchange(
                    session.connect().await?,
                    schema,
                    &method,
                    Body::one(request.unwrap_or_default()),
                    output,
                )
                .await;
        }
        let channel = session.connect().await?;
        let (sender, requests) = mpsc::channel(4);
        tokio::select! {
            biased;
            error = feed(schema.clone(), &method, values, sender) => Err(error),
            result = self.exchange(channel, schema, &method, Body::stream(Requests(requests)), output) => result,
        }
    }

    fn argument(&self) -> Option<&str> {
        self.request.as_deref().or(self.data.as_deref())
    }

    fn input(&self, method: &MethodDescriptor, output: Output) -> Input {
        let is_terminal = io::stdin().is_terminal();
        let input = match self.argument() {
            Some(argument) => Input::of(argument),
            None if method.is_client_streaming()
                || !is_terminal && method.input().fields().len() > 0 =>
            {
                Input::Stdin
            }
            None => Input::Argument(String::new()),
        };
        if is_terminal && matches!(input, Input::Stdin) {
            output.hint(if method.is_client_streaming() {
                "Type one JSON message per line, and end with Ctrl-D."
            } else {
                "Type the request as JSON, and send it with Ctrl-D."
            });
        }
        input
    }

    async fn exchange(
        &self,
        channel: Channel,
        mut schema: Schema,
        method: &MethodDescriptor,
        body: Body,
        output: Output,
    ) -> Result<()> {
        let is_pretty = output.is_pretty();
        let status = 'call: {
            let request = Request::by_path(format!("/{}", method_name(method)), body);
            let mut response = match Caller::new(method).call(&channel, request).await {
                Ok(response) => response,
                Err(status) => break 'call status,
            };
            self.show("header", &response.metadata, output);
            while let Some(batch) = poll_fn(|cx| response.body.poll_batch(cx)).await {
                let batch = match batch {
                    Ok(batch) => batch,
                    Err(status) => break 'call status,
                };
                for message in batch {
                    let style =
                        |it: Transcoder| it.emit_defaults(self.emit_defaults).pretty(is_pretty);
                    output.json(&schema.response(method, message, style).await?)?;
                }
            }
            self.show("trailer", &response.body.take_trailers(), output);
            if self.verbose {
                output.aside(&json!({ "status": "OK" }), ["status: OK"]);
            }
            return Ok(());
        };
        self.show("trailer", status.metadata(), output);
        Err(schema.error(status).await)
    }

    fn show(&self, kind: &str, metadata: &Metadata, output: Output) {
        for (name, value) in metadata.iter().filter(|_| self.verbose) {
            let value = if name.ends_with("-bin") {
                STANDARD.encode(value)
            } else {
                String::from_utf8_lossy(value).into_owned()
            };
            output.aside(
                &json!({ kind: name, "value": value }),
                [format!("{kind} {name}: {value}")],
            );
        }
    }
}

/// Sends the requests of a stream. Returns only if the input is invalid.
async fn feed(
    mut schema: Schema,
    method: &MethodDescriptor,
    mut values: Values,
    sender: mpsc::Sender<Option<Bytes>>,
) -> Error {
    for number in 1_u64.. {
        let request = match schema.next_request(method, &mut values).await {
            Ok(request) => request,
            Err(error) => return Error::usage(format!("request {number}: {}", error.message)),
        };
        let is_end = request.is_none();
        if sender.send(request).await.is_err() || is_end {
            break;
        }
    }
    pending().await
}

/// Requests that end with `None`. Without that end the call is cancelled, so that the server does not take a part for the whole.
struct Requests(mpsc::Receiver<Option<Bytes>>);

impl BodyStream for Requests {
    fn poll_part(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        _: Amount,
    ) -> Poll<Result<Part, Status>> {
        self.0
            .poll_recv(cx)
            .map(|next| {
                next.ok_or_else(|| Status::cancelled("the input has failed"))
                    .transpose()
            })
            .map(Part::of)
    }
}
