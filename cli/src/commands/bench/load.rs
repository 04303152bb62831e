//! [`Load`]: makes the calls.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use blixard_rpc::{
    Channel, Result,
    call::{Amount, Body, BodyStream, Part, Request},
    transcode::Caller,
};
use bytes::Bytes;
use tokio::{
    task::coop::consume_budget,
    time::{Instant, sleep_until},
};

use super::results::Results;

/// State that the callers share.
pub(super) struct Load {
    pub(super) channels: Vec<Channel>,
    pub(super) caller: Caller,
    pub(super) path: Arc<str>,
    pub(super) requests: Arc<[Bytes]>,
    pub(super) is_stream: bool,
    pub(super) timeout: Option<Duration>,
    /// Calls per second.
    pub(super) rate: Option<u32>,
    pub(super) total: u64,
    pub(super) duration: Duration,
    pub(super) start: Instant,
    pub(super) started: AtomicU64,
    pub(super) results: Mutex<Results>,
}

impl Load {
    /// Makes one call after the other until the end.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            let (number, now) = (self.started.fetch_add(1, Ordering::Relaxed), Instant::now());
            let due = self.rate.map_or(now, |rate| {
                self.start + Duration::from_secs(number + 1) / rate
            });
            if number >= self.total || due.max(now) - self.start > self.duration {
                return;
            }
            // A call that is late because all callers were busy counts from the time at which it was due. Otherwise, a server that
            // stalls would delay only a few samples. The inaccuracy of the timer does not count.
            let begin = if due > now {
                sleep_until(due).await;
                Instant::now()
            } else {
                due
            };
            let result = self.call(number).await;
            let latency = begin.elapsed();
            self.results().record(latency, result);
            // Without a connection, calls fail without ever waiting.
            consume_budget().await;
        }
    }

    pub(super) fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a number from 0 to 1.
    pub(super) fn progress(&self, calls: u64) -> f64 {
        (calls as f64 / self.total as f64)
            .max(self.start.elapsed().div_duration_f64(self.duration))
            .min(1.0)
    }

    async fn call(&self, number: u64) -> Result<()> {
        let body = if self.is_stream {
            Body::stream(Requests(Arc::clone(&self.requests), 0))
        } else {
            Body::one(self.requests[number as usize % self.requests.len()].clone())
        };
        let mut request = Request::by_path(Arc::clone(&self.path), body);
        request.deadline = self.timeout.map(|timeout| Instant::now() + timeout);
        let channel = &self.channels[number as usize % self.channels.len()];
        let mut responses = self.caller.call(channel, request).await?.body;
        while poll_fn(|cx| responses.poll_batch(cx))
            .await
            .transpose()?
            .is_some()
        {}
        Ok(())
    }
}

/// All requests, and the number of those that were sent.
struct Requests(Arc<[Bytes]>, usize);

impl BodyStream for Requests {
    fn poll_part(mut self: Pin<&mut Self>, _: &mut Context<'_>, _: Amount) -> Poll<Result<Part>> {
        self.1 += 1;
        Poll::Ready(self.0.get(self.1 - 1).cloned().map(Ok)).map(Part::of)
    }
}
