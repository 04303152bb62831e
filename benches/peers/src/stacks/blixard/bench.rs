//! The service in blixard-rpc, as an application would write it. All blixard-rpc transports use it.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use blixard_rpc::{Context, Result, Router, Streaming, iroh_service};
use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream};
use tokio::sync::mpsc;

use crate::{
    Outcome,
    messages::{
        data::{self, CHUNK_BYTES, SMALL_BYTES},
        machine::{DRY_RUN, Machine, OURS, SerdeMachine, THEIRS},
    },
    workloads::{Client, sum_until},
};

/// Service that all stacks provide.
#[iroh_service(package = "bench.v1", serde)]
pub(crate) trait Bench {
    /// Returns the same bytes.
    async fn echo(&self, payload: Bytes) -> Result<Bytes>;
    /// Returns the number of received bytes.
    async fn upload(&self, payload: Bytes) -> Result<u64>;
    /// Returns this number of bytes.
    async fn download(&self, bytes: u64) -> Result<Bytes>;
    /// Returns a stream of this number of items.
    async fn items(&self, count: u64) -> Result<Streaming<Bytes>>;
    /// Returns the number of received items.
    async fn collect(&self, items: Streaming<Bytes>) -> Result<u64>;
    /// Returns each received item.
    async fn ping_pong(&self, items: Streaming<Bytes>) -> Result<Streaming<Bytes>>;
    /// Returns a stream of this number of chunks.
    async fn chunks(&self, count: u64) -> Result<Streaming<Bytes>>;
    /// Returns the size of each received chunk.
    async fn pour(&self, chunks: Streaming<Bytes>) -> Result<Streaming<u64>>;
    /// Waits for the scheduler, and returns the running machine.
    async fn start(&self, cx: &Context, machine: Machine) -> Result<Machine>;

    /// Same as `start`, with a plain type of serde.
    async fn start_with_serde(
        &self,
        cx: &Context,
        mut machine: SerdeMachine,
    ) -> Result<SerdeMachine> {
        machine.0.running = cx.metadata().get(DRY_RUN).is_none();
        tokio::task::yield_now().await;
        Ok(machine)
    }

    /// Returns the same bytes from the task of the connection.
    #[rpc(inline)]
    async fn echo_inline(&self, payload: Bytes) -> Result<Bytes> {
        Ok(payload)
    }

    /// Computes for this number of microseconds.
    async fn compute(&self, micros: u64) -> Result<u64> {
        Ok(data::compute(micros))
    }
}

static BACKGROUND: LazyLock<Context> = LazyLock::new(Context::background);

static HAS_ONE_WORKER: LazyLock<bool> =
    LazyLock::new(|| tokio::runtime::Handle::current().metrics().num_workers() == 1);

/// Implementation of the service.
pub(crate) struct Answers;

impl Bench for Answers {
    async fn start(&self, cx: &Context, mut machine: Machine) -> Result<Machine> {
        machine.running = cx.metadata().get(DRY_RUN).is_none();
        // With one worker, the server polls a handler before it spawns a task, and that poll needs no wake-up.
        // Only the second wait costs as much as the wait in the other stacks.
        if *HAS_ONE_WORKER {
            tokio::task::yield_now().await;
        }
        tokio::task::yield_now().await;
        Ok(machine)
    }

    async fn echo(&self, payload: Bytes) -> Result<Bytes> {
        Ok(payload)
    }

    async fn upload(&self, payload: Bytes) -> Result<u64> {
        Ok(payload.len() as u64)
    }

    async fn download(&self, bytes: u64) -> Result<Bytes> {
        Ok(data::requested(bytes))
    }

    async fn items(&self, count: u64) -> Result<Streaming<Bytes>> {
        let item = data::item();
        Ok(Streaming::from_iter((0..count).map(move |_| item.clone())))
    }

    async fn collect(&self, mut items: Streaming<Bytes>) -> Result<u64> {
        let mut count = 0;
        while let Some(item) = items.next().await.transpose()? {
            count += u64::from(item.len() == SMALL_BYTES);
        }
        Ok(count)
    }

    async fn ping_pong(&self, items: Streaming<Bytes>) -> Result<Streaming<Bytes>> {
        Ok(items)
    }

    async fn chunks(&self, count: u64) -> Result<Streaming<Bytes>> {
        Ok(Streaming::from_iter(
            (0..count).map(|_| data::payload(CHUNK_BYTES)),
        ))
    }

    async fn pour(&self, chunks: Streaming<Bytes>) -> Result<Streaming<u64>> {
        Ok(Streaming::new(chunks.map_ok(|it| it.len() as u64)))
    }
}

/// Returns a router with the service.
pub(crate) fn router() -> Router {
    Router::new().add(BenchServer::new(Answers))
}

impl Client for BenchClient {
    async fn echo_inline(&self, payload: Bytes) -> Outcome<Bytes> {
        Ok(Bench::echo_inline(self, payload).await?)
    }

    async fn compute(&self, micros: u64) -> Outcome<u64> {
        Ok(Bench::compute(self, micros).await?)
    }

    async fn start_with_serde(&self) -> Outcome<()> {
        let machine = SerdeMachine(THEIRS.request.clone());
        THEIRS.check(&Bench::start_with_serde(self, &BACKGROUND, machine).await?.0)
    }

    async fn start(&self) -> Outcome<()> {
        OURS.check(&Bench::start(self, &BACKGROUND, OURS.request.clone()).await?)
    }

    async fn echo(&self, payload: Bytes) -> Outcome<Bytes> {
        Ok(Bench::echo(self, payload).await?)
    }

    async fn upload(&self, payload: Bytes) -> Outcome<u64> {
        Ok(Bench::upload(self, payload).await?)
    }

    async fn download(&self, bytes: u64) -> Outcome<Bytes> {
        Ok(Bench::download(self, bytes).await?)
    }

    async fn items(&self, count: u64) -> Outcome<u64> {
        let mut items = Bench::items(self, count).await?;
        let mut count = 0;
        while let Some(item) = items.next().await.transpose()? {
            count += u64::from(item.len() == SMALL_BYTES);
        }
        Ok(count)
    }

    async fn chunks(&self, count: u64) -> Outcome<usize> {
        let (mut chunks, mut bytes) = (Bench::chunks(self, count).await?, 0);
        while let Some(chunk) = chunks.next().await.transpose()? {
            bytes += chunk.len();
        }
        Ok(bytes)
    }

    async fn collect(&self, count: u64) -> Outcome<u64> {
        let item = data::item();
        let items = Streaming::from_iter((0..count).map(move |_| item.clone()));
        Ok(Bench::collect(self, items).await?)
    }

    async fn pour(&self, time: Duration) -> Outcome<u64> {
        let chunks = Streaming::from_iter(std::iter::repeat(data::payload(CHUNK_BYTES)));
        let end = tokio::time::sleep(time);
        sum_until(Bench::pour(self, chunks).await?, end).await
    }

    async fn ping_pong(&self, time: Duration) -> Outcome<Vec<Duration>> {
        let (send, recv) = mpsc::channel(1);
        let items = stream::unfold(recv, |mut recv| async {
            let item = recv.recv().await?;
            Some((Ok(item), recv))
        });
        let mut answers = Bench::ping_pong(self, Streaming::new(items)).await?;
        let (begin, mut times) = (Instant::now(), Vec::new());
        while begin.elapsed() < time {
            let sent = Instant::now();
            send.send(data::item()).await?;
            answers.next().await.ok_or("the stream has ended")??;
            times.push(sent.elapsed());
        }
        Ok(times)
    }
}
