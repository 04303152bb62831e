//! A service with methods of every kind, for tests with several processes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use blixard_rpc::{Context, Result, Router, Streaming, iroh_service};
use bytes::Bytes;
use tokio::sync::Notify;

/// Service with methods of every kind.
#[iroh_service(package = "process.v1")]
pub trait Talk {
    /// Returns the key of the caller and the id of the server's process.
    async fn who(&self, cx: &Context) -> Result<String>;
    /// Returns the data.
    async fn echo(&self, data: Bytes) -> Result<Bytes>;
    /// Returns the numbers from 0 to `count - 1`.
    async fn numbers(&self, count: u32) -> Result<Streaming<u32>>;
    /// Returns the sum of the numbers.
    async fn sum(&self, numbers: Streaming<u32>) -> Result<u32>;
    /// Returns each line as soon as it arrives.
    async fn chat(&self, lines: Streaming<String>) -> Result<Streaming<String>>;
    /// Stores a text.
    #[rpc(oneway)]
    async fn note(&self, text: String);
    /// Returns the stored text.
    async fn noted(&self) -> Result<String>;
    /// Waits until the call is cancelled.
    async fn hang(&self) -> Result<()>;
}

/// Implementation of [`Talk`].
#[derive(Debug, Default)]
pub struct Talker {
    note: Mutex<String>,
    /// Notifications about calls of [`hang`](Talk::hang).
    pub hanging: Arc<Hanging>,
}

/// Notifications about calls that wait until they are cancelled.
#[derive(Debug, Default)]
pub struct Hanging {
    /// Notified when a call starts.
    pub began: Notify,
    /// Notified when a call ends.
    pub ended: Notify,
}

struct Ended(Arc<Hanging>);

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.ended.notify_one();
    }
}

impl Talker {
    /// Returns a router with the service.
    #[must_use]
    pub fn router(self) -> Router {
        Router::new().add(TalkServer::new(self))
    }

    fn lock(&self) -> MutexGuard<'_, String> {
        self.note.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Talk for Talker {
    async fn who(&self, cx: &Context) -> Result<String> {
        Ok(format!("{} {}", cx.peer(), std::process::id()))
    }
    async fn echo(&self, data: Bytes) -> Result<Bytes> {
        Ok(data)
    }
    async fn numbers(&self, count: u32) -> Result<Streaming<u32>> {
        Ok(Streaming::from_iter(0..count))
    }
    async fn sum(&self, mut numbers: Streaming<u32>) -> Result<u32> {
        let mut sum = 0;
        while let Some(number) = numbers.next().await {
            sum += number?;
        }
        Ok(sum)
    }
    async fn chat(&self, lines: Streaming<String>) -> Result<Streaming<String>> {
        Ok(lines)
    }
    async fn note(&self, text: String) {
        *self.lock() = text;
    }
    async fn noted(&self) -> Result<String> {
        Ok(self.lock().clone())
    }
    async fn hang(&self) -> Result<()> {
        let _ended = Ended(Arc::clone(&self.hanging));
        self.hanging.began.notify_one();
        std::future::pending().await
    }
}
