//! The service that all languages implement and call: every shape of calls, metadata, deadlines and errors.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use blixard_rpc::{
    Code, Context, Result, Router, RpcError, Status, Streaming, iroh_service, message,
};
use bytes::Bytes;
use tokio::sync::watch;

/// A greeting.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Greeting {
    pub(crate) text: String,
    pub(crate) mood: Mood,
    pub(crate) within: Option<Duration>,
    /// Number of greetings for each name.
    pub(crate) counts: BTreeMap<String, u32>,
    pub(crate) sign: Option<Sign>,
}

/// Mood of a greeting.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mood {
    Unspecified,
    Kind,
    #[unknown]
    Other(i32),
}

/// Signature below a greeting.
#[message]
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Sign {
    Name(String),
    Seal { wax: Bytes },
}

/// Metadata and remaining time of a call, as the server sees them.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Seen {
    /// Text metadata whose keys begin with `x-`.
    pub(crate) texts: BTreeMap<String, String>,
    /// Binary metadata whose keys begin with `x-`.
    pub(crate) blobs: BTreeMap<String, Bytes>,
    /// Remaining time of the call, or nothing without a deadline.
    pub(crate) left: Option<Duration>,
}

/// Error of `Open`.
#[derive(Debug, RpcError)]
#[rpc(package = "foreign.v1")]
pub(crate) enum DoorError {
    #[rpc(code = "FAILED_PRECONDITION", message = "{missing} keys are missing")]
    Locked { missing: u32 },
    #[rpc(status)]
    Other(Status),
}

/// Service for tests between languages.
#[iroh_service(package = "foreign.v1")]
pub(crate) trait Probe {
    /// Returns a greeting. One request, one response.
    async fn greet(&self, name: String, mood: Mood, seal: Option<Bytes>) -> Result<Greeting>;
    /// Counts down to zero. One request, many responses.
    async fn count(&self, from: u32) -> Result<Streaming<u32>>;
    /// Returns the sum. Many requests, one response.
    async fn sum(&self, numbers: Streaming<i64>) -> Result<i64>;
    /// Returns each word at once. Many requests, many responses.
    async fn talk(&self, words: Streaming<String>) -> Result<Streaming<String>>;
    /// Returns the metadata and the remaining time. Also returns `x-text` and `x-blob-bin` in headers, and in trailers as `x-text-too` and
    /// `x-blob-too-bin`.
    async fn see(&self, cx: &Context) -> Result<Seen>;
    /// Fails with this code and message.
    async fn fail(&self, code: u32, message: String) -> Result<()>;
    /// Fails with a detail.
    async fn open(&self, keys: u32) -> Result<(), DoorError>;
    /// Never returns. `Cancelled` reports the cancellation of this call by its name.
    async fn hang(&self, name: String) -> Result<()>;
    /// Sends one message, and never ends. `Cancelled` reports the cancellation of this call by its name.
    async fn drip(&self, name: String) -> Result<Streaming<u32>>;
    /// Returns once the call of this name was cancelled.
    async fn cancelled(&self, name: String) -> Result<()>;
}

/// Implementation of the service in Rust.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProbeHandler {
    cancelled: Arc<Mutex<BTreeMap<String, watch::Sender<bool>>>>,
}

impl ProbeHandler {
    pub(crate) fn router(&self) -> Router {
        Router::new().add(ProbeServer::new(self.clone()))
    }

    fn cancellation(&self, name: &str) -> watch::Sender<bool> {
        let mut cancelled = self.cancelled.lock().unwrap();
        cancelled.entry(name.to_owned()).or_default().clone()
    }
}

/// Reports a cancellation when it is dropped.
struct ReportCancellation(watch::Sender<bool>);

impl Drop for ReportCancellation {
    fn drop(&mut self) {
        self.0.send_replace(true);
    }
}

impl Probe for ProbeHandler {
    async fn greet(&self, name: String, mood: Mood, seal: Option<Bytes>) -> Result<Greeting> {
        Ok(Greeting {
            text: format!("Hello, {name}!"),
            mood,
            within: Some(Duration::from_millis(1500)),
            counts: [(name, 1)].into(),
            sign: Some(match seal {
                Some(wax) => Sign::Seal { wax },
                None => Sign::Name("Rust".into()),
            }),
        })
    }

    async fn count(&self, from: u32) -> Result<Streaming<u32>> {
        Ok(Streaming::from_iter((0..=from).rev()))
    }

    async fn sum(&self, mut numbers: Streaming<i64>) -> Result<i64> {
        let mut sum = 0;
        while let Some(number) = numbers.next().await {
            sum += number?;
        }
        Ok(sum)
    }

    async fn talk(&self, words: Streaming<String>) -> Result<Streaming<String>> {
        Ok(words)
    }

    async fn see(&self, cx: &Context) -> Result<Seen> {
        let mut seen = Seen {
            left: cx.remaining(),
            ..Seen::default()
        };
        for (key, value) in cx.metadata().iter() {
            if !key.starts_with("x-") {
                continue;
            }
            if key.ends_with("-bin") {
                seen.blobs.insert(key.to_owned(), value.clone());
            } else {
                let text = String::from_utf8(value.to_vec())
                    .map_err(|error| Status::invalid_argument(error.to_string()))?;
                seen.texts.insert(key.to_owned(), text);
            }
        }
        if let Some(text) = cx.metadata().get("x-text") {
            cx.set_header("x-text", text)?;
            cx.set_trailer("x-text-too", text)?;
        }
        if let Some(blob) = cx.metadata().get_bin("x-blob-bin") {
            cx.set_header_bin("x-blob-bin", blob.clone())?;
            cx.set_trailer_bin("x-blob-too-bin", blob.clone())?;
        }
        Ok(seen)
    }

    async fn fail(&self, code: u32, message: String) -> Result<()> {
        Err(Status::new(Code::from_number(code), message))
    }

    async fn open(&self, keys: u32) -> Result<(), DoorError> {
        match 3_u32.checked_sub(keys) {
            None | Some(0) => Ok(()),
            Some(missing) => Err(DoorError::Locked { missing }),
        }
    }

    async fn hang(&self, name: String) -> Result<()> {
        let _guard = ReportCancellation(self.cancellation(&name));
        std::future::pending().await
    }

    async fn drip(&self, name: String) -> Result<Streaming<u32>> {
        let cancellation = ReportCancellation(self.cancellation(&name));
        let (sender, stream) = Streaming::strict_channel(1);
        tokio::spawn(async move {
            let _guard = cancellation;
            // An error means that the client has cancelled the call already.
            let _ = sender.send(1).await;
            sender.closed().await;
        });
        Ok(stream)
    }

    async fn cancelled(&self, name: String) -> Result<()> {
        let mut cancellation = self.cancellation(&name).subscribe();
        // The map keeps the sender, so waiting cannot fail.
        let _ = cancellation.wait_for(|cancellation| *cancellation).await;
        Ok(())
    }
}
