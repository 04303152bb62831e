//! Tests of `serve` and `connect`, of configuration files, and of migrations.

mod config_file;
mod errors;
mod migration;
mod monitor;
#[cfg(unix)]
mod process;
mod restart;
mod settings;
mod sizes;
mod targets;

use std::time::Duration;

use blixard_rpc::{
    Context, Result, Router, Streaming, connect, iroh_service, reflection::ReflectionClient, serve,
    setup::Serve,
};

#[iroh_service(package = "setup.v1")]
trait Mirror {
    /// Returns the caller.
    async fn caller(&self, cx: &Context) -> Result<String> {
        Ok(cx.peer().to_string())
    }

    /// Sends 1 immediately, and 2 after the pause.
    async fn count(&self, pause: Duration) -> Result<Streaming<u32>> {
        let (numbers, stream) = Streaming::strict_channel(1);
        tokio::spawn(async move {
            numbers.send(1).await?;
            tokio::time::sleep(pause).await;
            numbers.send(2).await.map(|()| numbers.finish())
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

#[tokio::test]
async fn the_reflection_of_tonic_is_joined_with_the_default() {
    let reflection = tonic_reflection::server::Builder::configure()
        .build_v1()
        .unwrap();
    let server = serve(Router::new().add_tonic(reflection))
        .grpc("127.0.0.1:0")
        .without_iroh();
    let server = server.spawn().await.unwrap();
    let url = format!("http://{}", server.grpc_addr().unwrap());
    let mut reflection = ReflectionClient::new(connect(url).await.unwrap());
    assert_eq!(
        reflection.services().await.unwrap(),
        [
            "grpc.reflection.v1.ServerReflection",
            "grpc.reflection.v1alpha.ServerReflection"
        ]
    );
}
