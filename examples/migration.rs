//! Migration: moves a running service from gRPC to iroh under load, without a failed call.
//!
//! At first, only gRPC carries the service, then both transports, then only iroh. The change is made on the server,
//! and the clients follow it automatically. Run it with `cargo run -p blixard-examples --features grpc --example
//! migration`.

use std::{
    error::Error,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use blixard_rpc::{
    Result, connect, iroh_service,
    runner::{Carry, DualChannel, Migration, MigrationStrategy, Prefer},
    serve,
};
use tokio::time::sleep;

/// Greets people.
#[iroh_service(package = "migration.v1")]
pub trait Greeter {
    /// Greets one person. The method is not idempotent, so a call that may have started is never sent twice.
    async fn greet(&self, name: String) -> Result<String>;
}

struct MyGreeter;

impl Greeter for MyGreeter {
    async fn greet(&self, name: String) -> Result<String> {
        Ok(format!("Hello, {name}!"))
    }
}

/// Number of clients that call without a pause.
const CALLERS: usize = 8;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // The server offers one handler over both transports. At first, only gRPC carries the service.
    let server = serve(GreeterServer::new(MyGreeter))
        .bind("127.0.0.1:0")
        .grpc("127.0.0.1:0")
        .migration(Migration::new(MigrationStrategy::new(Carry::Grpc)))
        .spawn()
        .await?;
    let url = server.grpc_url().ok_or("the server has no URL")?;

    // The client uses one channel over both transports, and prefers iroh. `connect(ticket).or(url)` is shorter, but
    // this example needs the statistics of the `DualChannel`.
    let channel = DualChannel::new(connect(server.ticket()).await?, connect(url).await?);
    let errors = Arc::new(AtomicU64::new(0));
    for caller in 0..CALLERS {
        let client = GreeterClient::new(channel.clone());
        let errors = Arc::clone(&errors);
        tokio::spawn(async move {
            loop {
                if let Err(status) = client.greet(format!("caller {caller}")).await {
                    eprintln!("{status}");
                    errors.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
    }

    let steps = [
        ("only gRPC carries the service", Carry::Grpc),
        (
            "both transports carry the service, and clients switch to iroh",
            Carry::Both(Prefer::Iroh),
        ),
        ("only iroh carries the service", Carry::Iroh),
        ("only gRPC carries the service again", Carry::Grpc),
    ];
    let mut before = channel.stats();
    for (description, carry) in steps {
        println!("{description}:");
        server.apply(MigrationStrategy::new(carry))?;
        for _ in 0..3 {
            sleep(Duration::from_secs(1)).await;
            let now = channel.stats();
            println!(
                "{:>9} calls over gRPC {:>9} over iroh {:>5} errors",
                now.grpc.calls - before.grpc.calls,
                now.iroh.calls - before.iroh.calls,
                errors.load(Ordering::Relaxed)
            );
            before = now;
        }
    }
    println!(
        "{} calls in total: {} were redirected to the other transport, and {} failed",
        before.iroh.calls + before.grpc.calls,
        before.iroh.moved + before.grpc.moved,
        errors.load(Ordering::Relaxed)
    );
    Ok(())
}
