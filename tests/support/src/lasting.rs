//! A service whose calls take as long as the client asks for.

use std::time::Duration;

use blixard_rpc::{Result, Router, Streaming, iroh_service};
use bytes::Bytes;
use tokio::time::sleep;

/// Calls of every shape with a chosen duration.
#[iroh_service(package = "network.v1")]
pub trait Lasting {
    /// Returns after this number of milliseconds.
    #[rpc(idempotent)]
    async fn wait(&self, millis: u64) -> Result<()> {
        sleep(Duration::from_millis(millis)).await;
        Ok(())
    }
    /// Returns `data` after `millis` milliseconds.
    async fn echo(&self, data: Bytes, millis: u64) -> Result<Bytes>;
    /// Discards `data`.
    async fn take(&self, _data: Bytes) -> Result<()> {
        Ok(())
    }
    /// Returns this number of bytes.
    async fn give(&self, bytes: u32) -> Result<Bytes> {
        Ok(vec![7; bytes as usize].into())
    }
    /// Counts up to `count`, with one number every `millis` milliseconds.
    async fn count(&self, count: u32, millis: u64) -> Result<Streaming<u32>>;
    /// Returns the sum of `numbers`.
    async fn sum(&self, numbers: Streaming<u32>) -> Result<u32>;
    /// Sends an endless stream of messages of `bytes` bytes.
    async fn pour(&self, bytes: u32) -> Result<Streaming<Bytes>>;
    /// Reads one number and fails.
    async fn reject(&self, numbers: Streaming<u32>) -> Result<u32>;
    /// Reads nothing, and never ends.
    async fn ignore(&self, chunks: Streaming<Bytes>) -> Result<()>;
    /// Never ends by itself. Prints a line when it starts, and a line when it is dropped.
    async fn hang(&self) -> Result<()>;
}

/// Implements the service.
#[derive(Debug)]
pub struct Handler;

impl Handler {
    /// Returns a router with the service.
    pub fn router() -> Router {
        Router::new().add(LastingServer::new(Self))
    }
}

/// Prints a line when it is dropped.
struct Hanging;

impl Drop for Hanging {
    fn drop(&mut self) {
        println!("ended");
    }
}

impl Lasting for Handler {
    async fn echo(&self, data: Bytes, millis: u64) -> Result<Bytes> {
        if millis > 0 {
            sleep(Duration::from_millis(millis)).await;
        }
        Ok(data)
    }

    async fn count(&self, count: u32, millis: u64) -> Result<Streaming<u32>> {
        let (sender, numbers) = Streaming::strict_channel(1);
        tokio::spawn(async move {
            for number in 1..=count {
                sleep(Duration::from_millis(millis)).await;
                if sender.send(number).await.is_err() {
                    return;
                }
            }
            sender.finish();
        });
        Ok(numbers)
    }

    async fn sum(&self, mut numbers: Streaming<u32>) -> Result<u32> {
        let mut sum = 0;
        while let Some(number) = numbers.next().await {
            sum += number?;
        }
        Ok(sum)
    }

    async fn pour(&self, bytes: u32) -> Result<Streaming<Bytes>> {
        let message = Bytes::from(vec![7; bytes as usize]);
        Ok(Streaming::from_iter(std::iter::repeat_with(move || {
            message.clone()
        })))
    }

    async fn reject(&self, mut numbers: Streaming<u32>) -> Result<u32> {
        let _ = numbers.next().await;
        Err(blixard_rpc::Status::invalid_argument("no such numbers"))
    }

    async fn ignore(&self, _chunks: Streaming<Bytes>) -> Result<()> {
        std::future::pending().await
    }

    async fn hang(&self) -> Result<()> {
        let _hanging = Hanging;
        println!("hanging");
        std::future::pending().await
    }
}
