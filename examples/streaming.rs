//! Streaming calls in all directions, and backpressure: a fast sender waits for a slow reader.
//!
//! Run it with `cargo run --example streaming`.

use std::{
    error::Error,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use blixard_rpc::{Result, Router, Streaming, iroh_service, serve};

/// A weather station that measures in degrees Celsius.
#[iroh_service(package = "streaming.v1")]
pub trait Station {
    /// Returns an endless stream of readings, as fast as the client reads them.
    async fn watch(&self) -> Result<Streaming<f64>>;
    /// Returns the mean of the readings that the client sends.
    async fn mean(&self, readings: Streaming<f64>) -> Result<f64>;
    /// Converts each reading to degrees Fahrenheit as soon as it arrives.
    async fn convert(&self, readings: Streaming<f64>) -> Result<Streaming<f64>>;
}

struct MyStation;

/// Number of readings that `watch` has produced.
static MADE: AtomicU64 = AtomicU64::new(0);

impl Station for MyStation {
    async fn watch(&self) -> Result<Streaming<f64>> {
        // `from_iter` turns any iterator into a stream. `Streaming::new` accepts any `futures` stream. `convert`
        // below uses a task that sends through a channel.
        Ok(Streaming::from_iter((0..).map(|number| {
            MADE.fetch_add(1, Ordering::Relaxed);
            reading(number)
        }))
        .until_shutdown())
    }

    async fn mean(&self, mut readings: Streaming<f64>) -> Result<f64> {
        let (mut sum, mut count) = (0.0, 0.0);
        while let Some(reading) = readings.next().await {
            sum += reading?;
            count += 1.0;
        }
        Ok(sum / count)
    }

    async fn convert(&self, mut readings: Streaming<f64>) -> Result<Streaming<f64>> {
        // An error or a panic of the task reaches the client.
        Ok(Streaming::spawn(16, |sender| async move {
            while let Some(reading) = readings.next().await {
                sender.send(reading? * 1.8 + 32.0).await?;
            }
            Ok(())
        }))
    }
}

fn reading(number: u64) -> f64 {
    20.0 + (number % 5) as f64
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let router = Router::new().add(StationServer::new(MyStation));
    let server = serve(router).spawn().await?;
    let station = StationClient::connect(server.ticket()).await?;

    println!("server streaming: the first readings of a stream without end");
    let mut readings = station.watch().await?;
    for _ in 0..3 {
        println!("  {:?} °C", readings.next().await.transpose()?);
    }

    // The client does not read now. The flow control windows of the stream fill up, and the server stops producing
    // readings.
    tokio::time::sleep(Duration::from_millis(300)).await;
    let before = MADE.load(Ordering::Relaxed);
    tokio::time::sleep(Duration::from_millis(300)).await;
    let after = MADE.load(Ordering::Relaxed);
    println!("backpressure: {before} made, and 300 ms later {after}");
    drop(readings); // cancels the call on both sides

    println!("client streaming: the mean of 1000 readings");
    let readings = Streaming::from_iter((0..1000).map(reading));
    println!("  {:.1} °C", station.mean(readings).await?);

    println!("both: one reading out, one answer back, in turn");
    let (sender, readings) = Streaming::strict_channel(1);
    let mut converted = station.convert(readings).await?;
    for number in 0..3 {
        sender.send(reading(number)).await?;
        println!("  {:.1?} °F", converted.next().await.transpose()?);
    }
    sender.finish(); // completes the stream of requests
    assert!(converted.next().await.is_none());
    Ok(())
}
