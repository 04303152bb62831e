//! The arguments, and the steps that all transports share.

use blixard_rpc::{
    Channel, Code, Dispatch as _, Layer as _,
    call::{Body, Request},
    middleware::Deadline,
    reflection::ReflectionClient,
};
use bytes::Bytes;
use clap::Args;

use super::{grpc, iroh, path, report::Report};
use crate::{
    commands::health::CHECK,
    error::{Exit, Result, is_refusal},
    output::Output,
    schema::is_reflection,
    session::{Session, SessionArgs},
    target::{TargetArgs, Transport},
};

/// Find out step by step why a target is unreachable, and what to do
#[derive(Args, Debug)]
#[command(after_help = "Examples:
  blixard doctor \"$TICKET\"
  blixard doctor https://node1:50051 --cacert ca.pem")]
pub(crate) struct Doctor {
    #[command(flatten)]
    session: SessionArgs,
}

impl Doctor {
    pub(crate) async fn run(self, output: Output) -> Result<()> {
        let report = Report(output);
        self.session
            .target
            .resolve()
            .map_err(|error| report.fail(error.exit, "target", error.message))?;
        self.session
            .run(async |session| examine(session, &self.session.target, report).await)
            .await
    }
}

async fn examine(session: &Session, target: &TargetArgs, report: Report) -> Result<()> {
    let limit = target.step_timeout();
    let advice = match &session.remote.0 {
        Transport::Iroh {
            channel,
            connector,
            endpoint,
            network,
            key_file,
        } => {
            iroh::target(channel.peer(), report);
            let advice = iroh::key(endpoint.id(), key_file.as_deref(), channel.peer(), report)?;
            iroh::paths(channel.peer(), network, limit, report).await;
            let connection = iroh::handshake(connector, channel.peer(), &advice, report).await?;
            if !target.relay_only {
                path::examine(&connection, endpoint, channel.peer(), report).await;
            }
            advice
        }
        Transport::Grpc(channel) => {
            grpc::examine(channel, limit, target.insecure, report).await?;
            "pass a certificate with --cert, or a token with -H".to_owned()
        }
    };
    let channel = Channel::new(Deadline::default_of(limit).layer(session.connect().await?));
    // Both calls change nothing. Reflection comes first, because many servers let everyone check their health.
    let services = ReflectionClient::new(channel.clone()).services().await;
    let status = match &services {
        Err(status) if status.code() == Code::Unimplemented => channel
            .dispatch(Request::by_path(CHECK, Body::one(Bytes::new())))
            .await
            .err(),
        services => services.as_ref().err().cloned(),
    };
    match status.as_ref().map(|status| (status.code(), status)) {
        None => report.ok(
            "authorization",
            "the server accepts calls of this client; single methods may need more rights",
        ),
        Some((Code::Unimplemented | Code::NotFound, _)) => report.warn(
            "authorization",
            "not checked: the server has no method that is safe to try",
        ),
        Some((code, status)) if is_refusal(code) => {
            return Err(report.refused(status, &advice));
        }
        Some((_, status)) => {
            let text = format!(
                "{status} (the connection works, so check the server's log, and the server behind it if it forwards calls)"
            );
            return Err(report.fail(Exit::Failed, "call", text));
        }
    }
    match services {
        Ok(mut services) => {
            services.retain(|name| !is_reflection(name));
            report.ok("reflection", services.join(", "));
        }
        Err(_) => report.warn(
            "reflection",
            "the server has none; `list` and `call` need --proto or --descriptors",
        ),
    }
    Ok(())
}
