//! Deadlines and cancellation: how calls end early, and how the server notices.
//!
//! Run it with `cargo run --example deadlines_and_cancel`.

use std::{
    error::Error,
    time::{Duration, Instant},
};

use blixard_rpc::{CallOptions, Context, Result, Router, Streaming, iroh_service, serve};
use tokio::time::{sleep, timeout};

/// A slow worker.
#[iroh_service(package = "deadlines.v1")]
pub trait Worker {
    /// Works for this number of milliseconds.
    async fn work(&self, milliseconds: u64) -> Result<String>;
    /// Like `work`, but with a default deadline for callers that do not set one.
    #[rpc(deadline = "100ms")]
    async fn quick(&self, milliseconds: u64) -> Result<String>;
    /// Passes the work on to another worker.
    async fn delegate(&self, cx: &Context, milliseconds: u64) -> Result<String>;
    /// Returns an endless stream with a number every 40 ms.
    async fn ticks(&self) -> Result<Streaming<u32>>;
}

/// A worker, and the worker that its `delegate` method calls.
struct MyWorker(Option<WorkerClient>);

impl Worker for MyWorker {
    async fn work(&self, milliseconds: u64) -> Result<String> {
        let watch = Watch("work", Instant::now());
        sleep(Duration::from_millis(milliseconds)).await;
        std::mem::forget(watch);
        Ok(format!("worked for {milliseconds} ms"))
    }

    async fn quick(&self, milliseconds: u64) -> Result<String> {
        self.work(milliseconds).await
    }

    async fn delegate(&self, cx: &Context, milliseconds: u64) -> Result<String> {
        let left = cx.remaining().unwrap_or_default();
        println!("    delegate has {left:.0?} left");
        let other = self.0.as_ref().expect("only the first worker is asked");
        // With `cx`, the second call inherits the deadline, the cancellation and the trace of this call.
        other.with(cx).work(milliseconds).await
    }

    async fn ticks(&self) -> Result<Streaming<u32>> {
        Ok(Streaming::spawn(1, |sender| async move {
            let _watch = Watch("ticks", Instant::now());
            for tick in 0..u32::MAX {
                sender.send(tick).await?;
                sleep(Duration::from_millis(40)).await;
            }
            Ok(())
        }))
    }
}

/// Prints a line when a handler is dropped before it has finished.
struct Watch(&'static str, Instant);

impl Drop for Watch {
    fn drop(&mut self) {
        println!("    {} was stopped after {:.0?}", self.0, self.1.elapsed());
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let router = |other| Router::new().add(WorkerServer::new(MyWorker(other)));
    let other = serve(router(None)).spawn().await?;
    let other = WorkerClient::connect(other.ticket()).await?;
    let first = serve(router(Some(other))).spawn().await?;
    let worker = WorkerClient::connect(first.ticket()).await?;
    let patient = worker.with(CallOptions::new().deadline(Duration::from_millis(150)));

    say("in time:", patient.work(20).await);
    say("too late:", patient.work(10_000).await);
    say("by the trait:", worker.quick(10_000).await);
    let delegated = patient.delegate(&Context::background(), 10_000).await;
    say("inherited:", delegated);
    sleep(PAUSE).await;

    println!("dropped by its caller:");
    let _ = timeout(PAUSE, worker.work(10_000)).await;
    sleep(PAUSE).await;

    println!("a deadline holds for a whole stream:");
    let mut ticks = patient.ticks().await?;
    while let Some(tick) = ticks.next().await {
        println!("  {tick:?}");
    }
    sleep(PAUSE).await;
    Ok(())
}

fn say(what: &str, result: Result<String>) {
    let outcome = result.unwrap_or_else(|status| status.to_string());
    println!("{what:20}{outcome}");
}

/// Time for the servers to print their lines.
const PAUSE: Duration = Duration::from_millis(60);
