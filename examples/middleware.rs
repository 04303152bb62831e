//! Middleware: authorization, a concurrency limit, retries, metrics and a custom layer.
//!
//! Layers work for all kinds of calls, on the server and on the client. Run it with `cargo run --example middleware`.

use std::{
    error::Error,
    sync::atomic::{AtomicU32, Ordering},
    time::Instant,
};

use blixard_rpc::{
    CallOptions, Channel, Code, Dispatch, Layer, Result, Router, Status,
    call::{Request, Response},
    connect, iroh_service,
    middleware::{Authorize, Caller, Limit, Measure, Retry},
    observe::Metrics,
    serve,
};

/// A vault that contains secrets.
#[iroh_service(package = "middleware.v1")]
pub trait Vault {
    /// Opens the vault. The method is idempotent, so the client may retry it.
    #[rpc(idempotent)]
    async fn open(&self) -> Result<String>;
}

/// Counts the attempts to open the vault, and fails the first two.
struct MyVault(AtomicU32);

impl Vault for MyVault {
    async fn open(&self) -> Result<String> {
        match self.0.fetch_add(1, Ordering::Relaxed) {
            0 | 1 => Err(Status::unavailable("the lock is frozen, try again")),
            tries => Ok(format!("open at try {}", tries + 1)),
        }
    }
}

/// A custom layer that prints the status and the duration of each call.
struct Say;

impl Layer for Say {
    type Dispatch<D: Dispatch> = Saying<D>;

    fn layer<D: Dispatch>(&self, inner: D) -> Saying<D> {
        Saying(inner)
    }
}

struct Saying<D>(D);

impl<D: Dispatch> Dispatch for Saying<D> {
    async fn dispatch(&self, request: Request) -> Result<Response> {
        let (method, begin) = (request.method.clone(), Instant::now());
        let result = self.0.dispatch(request).await;
        let outcome = result.as_ref().err().map_or(Code::Ok, Status::code);
        println!("  {} {outcome} ({:.0?})", method.path(), begin.elapsed());
        result
    }

    // The other methods of `Dispatch` ask this one.
    fn inner_dispatch(&self) -> Option<&impl Dispatch> {
        Some(&self.0)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // iroh has already authenticated the key of the peer, which is available as `caller.peer()`. This example
    // additionally requires a token in the metadata.
    let with_token = Authorize::new(|caller: &Caller<'_>| match caller.metadata().get("token") {
        Some("sesame") => Ok(()),
        _ => Err(Status::permission_denied(format!(
            "{} needs the token",
            caller.path()
        ))),
    });
    let metrics = Metrics::new();
    let router = Router::new()
        .add(VaultServer::new(MyVault(AtomicU32::new(0))))
        .layer(with_token)
        .layer(Limit::new("vault", 100))
        .layer(Measure::server(&metrics));
    let server = serve(router).spawn().await?;
    let channel = connect(server.ticket()).await?;

    println!("without the token:");
    let vault = VaultClient::new(channel.clone());
    println!("  {}", vault.open().await.expect_err("there is no token"));

    println!("with it, and again where the server is unavailable:");
    let patient = Retry::new().layer(Say.layer(channel));
    let vault = VaultClient::new(Channel::new(patient))
        .with(CallOptions::new().metadata("token", "sesame"));
    println!("  {}", vault.open().await?);

    println!("what the server counted:");
    let text = metrics.render();
    for line in text.lines().filter(|line| line.contains("_total{")) {
        println!("  {line}");
    }
    Ok(())
}
