//! The services of all nodes. The handlers record each call that they begin.

use std::time::Duration;

use blixard_rpc::{Context, Result, Status, Streaming, iroh_service, message};
use bytes::Bytes;
use tokio::time::sleep;

use crate::ledger::{Ledger, Node, SECOND};

#[message]
#[derive(Clone, Debug, Default)]
pub struct Job {
    pub id: u64,
    pub caller: u32,
    pub work_ms: u64,
    pub reply_bytes: u32,
    pub padding: Bytes,
    pub is_missing: bool,
    pub is_for_all: bool,
    pub calls_back: bool,
}

#[message]
#[derive(Clone, Debug, Default)]
pub struct Item {
    pub number: u64,
    pub padding: Bytes,
}

#[iroh_service]
pub trait Work {
    async fn once(&self, cx: &Context, job: Job) -> Result<Item>;
    #[rpc(idempotent)]
    async fn again(&self, job: Job) -> Result<Item>;
    #[rpc(oneway)]
    async fn post(&self, job: Job);
    async fn download(&self, job: Job) -> Result<Streaming<Item>>;
    async fn upload(&self, jobs: Streaming<Job>) -> Result<Item>;
    async fn chat(&self, jobs: Streaming<Job>) -> Result<Streaming<Item>>;
    async fn follow(&self, from: u64, bytes: u32) -> Result<Streaming<Item>>;
    async fn ping(&self) -> Result<()>;
}

#[iroh_service(package = "grpc.health.v1")]
pub trait Health {
    async fn check(&self, service: String) -> Result<u32>;
}

/// Number of messages in a stream.
pub const ITEMS: u64 = 4;

#[derive(Clone)]
pub struct Worker(pub Ledger, pub Node);

impl Worker {
    async fn work(&self, job: &Job, is_idempotent: bool) -> Result<Item> {
        self.work_since(self.0.elapsed(), job, is_idempotent).await
    }

    /// Runs a job for a handler that was called at `began`.
    async fn work_since(&self, began: Duration, job: &Job, is_idempotent: bool) -> Result<Item> {
        let (Self(ledger, node), id) = (self, job.id);
        ledger.check(
            is_idempotent
                || !ledger
                    .runs(id)
                    .iter()
                    .any(|it| it == node || !job.is_for_all),
            || format!("1: call {id} ran twice"),
        );
        ledger.facts().runs[id as usize].push(*node);
        let dismissed = ledger
            .facts()
            .dismissed
            .get(&(*node, job.caller as usize))
            .copied();
        ledger.check(
            dismissed.is_none_or(|at| ledger.elapsed() < at + 5 * SECOND),
            || format!("4: a dismissed server has started call {id}"),
        );
        let revoked = ledger
            .facts()
            .revoked
            .get(&(job.caller as usize, *node))
            .copied()
            .flatten();
        // An earlier handler can receive a message in the instant in which its connection is closed.
        let is_closing = |at| began < at && ledger.elapsed() == at;
        ledger.check(revoked.is_none_or(is_closing), || {
            format!("9: a revoked client has started call {id}")
        });
        if ledger.sickness(*node).0 {
            return Err(Status::unavailable("no database"));
        }
        if job.work_ms > 1 {
            sleep(Duration::from_millis(job.work_ms)).await;
        }
        if job.is_missing {
            return Err(Status::not_found("no such thing"));
        }
        Ok(item(id, job.reply_bytes))
    }

    /// Runs the first job of a stream, and checks the order of the others.
    async fn read(&self, mut jobs: Streaming<Job>) -> Result<Item> {
        let began = self.0.elapsed();
        let first = jobs.next().await.expect("no stream is empty")?;
        let done = self.work_since(began, &first, false).await?;
        let rest = Vec::from_iter(jobs.collect().await?.iter().map(|it| it.id));
        self.0.check(rest.iter().copied().eq(0..ITEMS), || {
            format!("1: call {} has the requests {rest:?}", first.id)
        });
        Ok(done)
    }
}

impl Work for Worker {
    async fn once(&self, cx: &Context, job: Job) -> Result<Item> {
        let done = self.work(&job, false).await?;
        if job.calls_back {
            WorkClient::new(cx.caller()).with(cx).ping().await?;
        }
        Ok(done)
    }

    async fn again(&self, job: Job) -> Result<Item> {
        self.work(&job, true).await
    }

    async fn post(&self, job: Job) {
        drop(self.work(&job, false).await);
    }

    async fn download(&self, job: Job) -> Result<Streaming<Item>> {
        Ok(repeat(self.work(&job, false).await?))
    }

    async fn upload(&self, jobs: Streaming<Job>) -> Result<Item> {
        self.read(jobs).await
    }

    async fn chat(&self, jobs: Streaming<Job>) -> Result<Streaming<Item>> {
        Ok(repeat(self.read(jobs).await?))
    }

    async fn follow(&self, from: u64, bytes: u32) -> Result<Streaming<Item>> {
        let items = Streaming::spawn(1, async move |out| {
            for number in from.. {
                out.send(item(number, bytes)).await?;
                sleep(if bytes > 0 { SECOND / 100 } else { 2 * SECOND }).await;
            }
            Ok(())
        });
        Ok(items.until_shutdown())
    }

    async fn ping(&self) -> Result<()> {
        Ok(())
    }
}

impl Health for Worker {
    async fn check(&self, _: String) -> Result<u32> {
        Ok(if self.0.sickness(self.1).1 { 2 } else { 1 })
    }
}

fn repeat(item: Item) -> Streaming<Item> {
    Streaming::spawn(1, async move |out| {
        for number in 0..ITEMS {
            out.send(Item {
                number,
                ..item.clone()
            })
            .await?;
            sleep(SECOND / 50).await;
        }
        Ok(())
    })
}

fn item(number: u64, bytes: u32) -> Item {
    Item {
        number,
        padding: vec![0; bytes as usize].into(),
    }
}
