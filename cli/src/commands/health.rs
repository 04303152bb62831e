//! `blixard health`.

use std::time::Duration;

use blixard_rpc::{
    Code, Dispatch as _, Status,
    call::{Body, Request},
};
use clap::Args;
use prost::Message as _;
use serde_json::json;

use crate::{
    error::{Error, Exit, Result},
    output::Output,
    session::{Session, SessionArgs},
};

/// Check the health of a server with grpc.health.v1
///
/// The exit code is 0 only for SERVING, so the command works as a probe of Kubernetes or systemd. Without --watch and --max-time, it ends
/// after 10 seconds at the latest.
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  blixard health http://localhost:50051 --max-time 1
  blixard health \"$TICKET\" demo.v1.Greeter --watch")]
pub(crate) struct Health {
    #[command(flatten)]
    session: SessionArgs,
    /// Full name of a service [default: the whole server]
    service: Option<String>,
    /// Print each change until the server ends the call
    #[arg(long)]
    watch: bool,
}

impl Health {
    pub(crate) async fn run(mut self, output: Output) -> Result<()> {
        if !self.watch {
            self.session.max_time.get_or_insert(Duration::from_secs(10));
        }
        let checked = self
            .session
            .run(async |session| self.check(session, output).await)
            .await;
        checked.map_err(|error| {
            let message = match error.code {
                Some(Code::Unimplemented) => "the server does not offer this call of grpc.health.v1; add that service, or use `blixard ping`",
                Some(Code::NotFound) => "the server reports no health for this service; leave out the name to ask about the whole server, or check that it includes the package",
                _ => return error,
            };
            Error { message: message.to_owned(), ..error }
        })
    }

    async fn check(&self, session: &Session, output: Output) -> Result<()> {
        let service = self.service.clone().unwrap_or_default();
        let path = if self.watch {
            "/grpc.health.v1.Health/Watch"
        } else {
            CHECK
        };
        // Both messages have one field with the number 1, like the wrappers that prost implements for `String` and `i32`.
        let request = Request::by_path(path, Body::one(service.encode_to_vec().into()));
        let mut responses = session.connect().await?.dispatch(request).await?.body;
        let mut result = Err(Status::internal("the server has sent no status").into());
        while let Some(message) = responses.next().await {
            let status = match i32::decode(message?) {
                Ok(1) => "SERVING",
                Ok(2) => "NOT_SERVING",
                Ok(3) => "SERVICE_UNKNOWN",
                _ => "UNKNOWN",
            };
            result = if status == "SERVING" {
                Ok(())
            } else {
                Err(Error::silent(Exit::Failed))
            };
            if let Err(error) =
                output.result(&json!({ "service": service, "status": status }), [status])
            {
                return result.and(Err(error));
            }
        }
        result
    }
}

pub(super) const CHECK: &str = "/grpc.health.v1.Health/Check";
