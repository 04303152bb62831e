//! Reaches two unmodified gRPC servers over iroh with generated clients: tonic's health service, and a server in Python.
//!
//! Run `cargo run --example expose --features grpc`. The second server needs `pip install grpcio protobuf`; the variable `PYTHON_WITH_GRPC`
//! selects another interpreter than `python3`. The command `blixard expose URL` does the same as the function `expose`.

use std::{
    env,
    error::Error,
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
};

use blixard_rpc::{Relay, Result, Router, Streaming, connect, iroh_service, serve, setup::Serving};
use tonic::transport::{Server, server::TcpIncoming};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

// The traits declare only the methods that the client calls. Types that prost has generated can be messages.
#[iroh_service(package = "grpc.health.v1")]
trait Health {
    async fn check(&self, request: HealthCheckRequest) -> Result<HealthCheckResponse>;
}

#[iroh_service(package = "expose.v1")]
trait Greeter {
    async fn greet(&self, name: String) -> Result<String>;
    async fn spell(&self, word: String) -> Result<Streaming<String>>;
}

/// Forwards all calls from iroh to a gRPC server. The relay needs no schema.
async fn expose(port: u16) -> Result<Serving> {
    let upstream = connect(format!("http://127.0.0.1:{port}")).await?;
    serve(Router::new().fallback(Relay::new(upstream)))
        .spawn()
        .await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let exposed = expose(start_tonic()?).await?;
    let health = HealthClient::connect(exposed.ticket()).await?;
    println!(
        "tonic over iroh:  {:?}",
        health.check(HealthCheckRequest::default()).await?.status()
    );
    exposed.shutdown().await;

    let Some((mut python, port)) = start_python() else {
        println!("Python is skipped: run `pip install grpcio protobuf` first");
        return Ok(());
    };
    let exposed = expose(port).await?;
    let greeter = GreeterClient::connect(exposed.ticket()).await?;
    println!("Python over iroh: {}", greeter.greet("Ada".into()).await?);
    println!(
        "Python over iroh: {:?}",
        greeter.spell("key".into()).await?.collect().await?
    );
    exposed.shutdown().await;
    Ok(python.kill()?)
}

fn start_tonic() -> Result<u16> {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into())?;
    let port = incoming.local_addr()?.port();
    let (_, health) = tonic_health::server::health_reporter();
    tokio::spawn(
        Server::builder()
            .add_service(health)
            .serve_with_incoming(incoming),
    );
    Ok(port)
}

fn start_python() -> Option<(Child, u16)> {
    let mut python =
        Command::new(env::var_os("PYTHON_WITH_GRPC").unwrap_or_else(|| "python3".into()))
            .args(["-c", include_str!("expose.py")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
    let port = BufReader::new(python.stdout.take()?)
        .lines()
        .next()?
        .ok()?
        .parse()
        .ok()?;
    Some((python, port))
}
