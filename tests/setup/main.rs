//! Tests of `serve` and `connect`, and of traces through several services.

#![allow(clippy::unwrap_used, reason = "tests say where they fail")]

mod errors;
#[cfg(unix)]
mod process;
mod targets;
mod telemetry;

use std::time::Duration;

use blixard_rpc::{Context, Result, Streaming, iroh_service, serve, setup::Serve};

#[iroh_service(package = "setup.v1")]
trait Mirror {
    /// Returns the caller.
    async fn caller(&self, cx: &Context) -> Result<String> {
        Ok(cx.peer().to_string())
    }

    /// Sends 1 immediately, and 2 after the pause.
    async fn count(&self, pause: Duration) -> Result<Streaming<u32>> {
        let (numbers, stream) = Streaming::channel(1);
        tokio::spawn(async move {
            numbers.send(1).await?;
            tokio::time::sleep(pause).await;
            numbers.send(2).await
        });
        Ok(stream)
    }
}

struct Plain;

impl Mirror for Plain {}

fn on_loopback() -> Serve {
    serve(MirrorServer::new(Plain)).bind("127.0.0.1:0")
}

async fn caller(channel: blixard_rpc::Channel) -> String {
    MirrorClient::new(channel)
        .caller(&Context::background())
        .await
        .unwrap()
}
