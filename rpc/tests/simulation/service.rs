//! The services of all nodes. Each handler records its run first, and checks what has reached it.

use std::{sync::LazyLock, time::Duration};

use blixard_rpc::{Code, Context, Result, Status, Streaming, iroh_service, message};
use bytes::Bytes;
use tokio::time::sleep;

use crate::{
    ledger::{Ledger, Node, Run},
    plan::{Plan, Step},
    settings::{MS, SECOND},
    stranger::STRANGER,
};

#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Item {
    /// The id of a call, or the position in a stream.
    pub number: u64,
    pub padding: Bytes,
}

#[iroh_service]
pub trait Work {
    async fn once(&self, cx: &Context, job: Item) -> Result<Item>;
    #[rpc(idempotent)]
    async fn again(&self, cx: &Context, job: Item) -> Result<Item>;
    #[rpc(inline)]
    async fn inline(&self, cx: &Context, job: Item) -> Result<Item>;
    #[rpc(priority = "critical", deadline = "30s")]
    async fn urgent(&self, cx: &Context, job: Item) -> Result<Item>;
    #[rpc(oneway)]
    async fn post(&self, cx: &Context, job: Item);
    async fn download(&self, cx: &Context, job: Item) -> Result<Streaming<Item>>;
    async fn upload(&self, cx: &Context, items: Streaming<Item>) -> Result<Item>;
    #[rpc(idempotent)]
    async fn store(&self, cx: &Context, items: Streaming<Item>) -> Result<Item>;
    async fn chat(&self, cx: &Context, items: Streaming<Item>) -> Result<Streaming<Item>>;
    async fn follow(&self, from: u64, bytes: u32) -> Result<Streaming<Item>>;
    /// Calls back this number of times, and returns the time that the last handler had left.
    async fn ping(&self, cx: &Context, depth: u32) -> Result<Option<Duration>>;
}

#[iroh_service(package = "grpc.health.v1")]
pub trait Health {
    async fn check(&self, service: String) -> Result<u32>;
}

#[derive(Clone)]
pub struct Worker(pub Ledger, pub Node);

/// A handler that runs. Dropping it records its end.
struct Running {
    ledger: Ledger,
    cx: Context,
    id: u64,
    /// Number of earlier runs of the call.
    attempt: usize,
    plan: Plan,
    step: Step,
}

impl Worker {
    fn begin(&self, cx: &Context, id: u64) -> Running {
        let (Self(ledger, node), now) = (self, self.0.elapsed());
        let (earlier, run) = (
            ledger.runs(id),
            Run {
                node: *node,
                is_grpc: cx.peer().key().is_none(),
                began: now,
                rank: ledger.facts().next_rank(),
                deadline: cx.remaining().map(|it| now + it),
                previous_attempts: cx
                    .metadata()
                    .get("grpc-previous-rpc-attempts")
                    .map_or(0, |it| it.parse().unwrap()),
                ..Run::default()
            },
        );
        ledger.note(format!(
            "call {id} begins over {}",
            if run.is_grpc { "gRPC" } else { "iroh" }
        ));
        let mut facts = ledger.facts();
        facts.calls[id as usize].runs.push(run.clone());
        let (from, plan, deadline) = {
            let it = &facts.calls[id as usize];
            (it.from, it.plan.clone(), it.deadline)
        };
        let (dismissed, revoked, moved) = (
            facts.dismissed.get(&(*node, from)).copied(),
            facts.revoked.get(&(from, *node)).copied().flatten(),
            facts.moved.get(node).copied(),
        );
        drop(facts);
        let is_first = !earlier
            .iter()
            .any(|it| it.node == *node || !plan.is_for_all);
        ledger.check(is_first || plan.may_repeat(), || {
            format!("1: call {id} ran twice")
        });
        ledger.check(dismissed.is_none_or(|at| now < at + 5 * SECOND), || {
            format!("4: a dismissed server has started call {id}")
        });
        ledger.check(![from, *node].contains(&STRANGER), || {
            format!("14: call {id} involves a stranger")
        });
        ledger.check(revoked.is_none(), || {
            format!("9: a revoked client has started call {id}")
        });
        ledger.check(
            moved.is_none_or(|(first_call, to_grpc)| id < first_call || run.is_grpc == to_grpc),
            || format!("11: call {id} runs on a transport that was given up"),
        );
        ledger.check(deadline.is_none() || run.deadline.is_some(), || {
            format!("3: the handler of call {id} has no deadline")
        });
        ledger.check(plan.priority.is_none_or(|it| it == cx.priority()), || {
            format!("1: call {id} has the priority {:?}", cx.priority())
        });
        if plan.has_metadata {
            ledger.check(cx.metadata().get("call") == Some(&id.to_string()), || {
                format!("1: call {id} has lost its metadata")
            });
            cx.set_header("head", id.to_string())
                .and_then(|()| cx.set_trailer("tail", id.to_string()))
                .unwrap();
        }
        let step = ledger
            .facts()
            .moods
            .get(node)
            .copied()
            .or_else(|| plan.steps.get(earlier.len()).copied())
            .unwrap_or(Step::Answer);
        let step = if ledger.sickness(*node).0 {
            Step::Fail(Code::Unavailable)
        } else {
            step
        };
        Running {
            ledger: ledger.clone(),
            cx: cx.clone(),
            id,
            attempt: earlier.len(),
            plan,
            step,
        }
    }

    async fn take(&self, cx: &Context, job: Item) -> Result<Running> {
        let it = self.begin(cx, job.number);
        self.0.check(job == item(it.id, it.plan.request_bytes), || {
            format!("1: call {} has a wrong request", it.id)
        });
        it.work().await.map(|()| it)
    }

    async fn read(&self, cx: &Context, mut items: Streaming<Item>) -> Result<Running> {
        let (it, mut count) = (
            self.begin(cx, cx.metadata().get("call").unwrap().parse().unwrap()),
            0,
        );
        pause(it.plan.stall).await;
        while let Some(next) = items.next().await.transpose()? {
            self.0
                .check(next == item(count, it.plan.request_bytes), || {
                    format!("1: call {} has a wrong request {count}", it.id)
                });
            count += 1;
            if it.step == Step::FailAt(count) && !it.plan.shape.downloads() {
                return Err(Status::unavailable("as planned"));
            }
        }
        self.0.check(count == it.plan.items && !it.plan.breaks, || {
            format!("1: the requests of call {} end after {count}", it.id)
        });
        it.work().await.map(|()| it)
    }
}

impl Running {
    async fn work(&self) -> Result<()> {
        pause(self.plan.work).await;
        if let Some(depth) = self.plan.calls_back {
            let left = self.cx.remaining();
            let nested = WorkClient::new(self.cx.caller())
                .with(500 * SECOND)
                .ping(&self.cx, depth)
                .await?;
            self.ledger.check(
                left.is_none_or(|it| nested.is_some_and(|nested| nested <= it)),
                || format!("3: a nested call has {nested:?} of {left:?}"),
            );
        }
        let mut status = Status::unavailable("as planned");
        match self.step {
            Step::Answer | Step::FailAt(_) => return Ok(()),
            Step::Fail(code) => status = Status::new(code, "as planned"),
            Step::PushBack(ms) => status
                .metadata_mut()
                .append_raw("grpc-retry-pushback-ms".into(), ms.to_string().into())
                .unwrap(),
            Step::PassOnRefusal => status = status.with_not_accepted(),
            Step::CallBackend => {
                let backend = blixard_rpc::connect("http://no-such-host").lazy().await?;
                WorkClient::new(backend).ping(&self.cx, 0).await?;
            }
            Step::Hang => std::future::pending().await,
            Step::Panic => std::panic::resume_unwind(Box::new("as planned")),
        }
        Err(status)
    }

    fn answer(self) -> Item {
        self.record(|it| it.is_complete = true);
        item(self.id, self.plan.reply_bytes)
    }

    fn stream(self) -> Streaming<Item> {
        let numbers = futures_util::stream::unfold((self, 0), async |(this, number)| {
            pause(this.plan.gap).await;
            let next = match this.step {
                Step::FailAt(at) if at == number => Err(Status::unavailable("as planned")),
                _ if number == this.plan.items => {
                    this.answer();
                    return None;
                }
                _ => Ok(item(number, this.plan.reply_bytes)),
            };
            this.ledger.facts().calls[this.id as usize].produced += 1;
            Some((next, (this, number + 1)))
        });
        Streaming::new(numbers)
    }

    fn record(&self, change: impl FnOnce(&mut Run)) {
        change(&mut self.ledger.facts().calls[self.id as usize].runs[self.attempt]);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.record(|it| {
            (it.ended, it.context) = (
                Some(self.ledger.elapsed()),
                self.plan.has_metadata.then(|| self.cx.clone()),
            )
        });
    }
}

impl Work for Worker {
    async fn once(&self, cx: &Context, job: Item) -> Result<Item> {
        self.take(cx, job).await.map(Running::answer)
    }

    async fn again(&self, cx: &Context, job: Item) -> Result<Item> {
        self.once(cx, job).await
    }

    async fn inline(&self, cx: &Context, job: Item) -> Result<Item> {
        self.once(cx, job).await
    }

    async fn urgent(&self, cx: &Context, job: Item) -> Result<Item> {
        self.once(cx, job).await
    }

    async fn post(&self, cx: &Context, job: Item) {
        drop(self.once(cx, job).await);
    }

    async fn download(&self, cx: &Context, job: Item) -> Result<Streaming<Item>> {
        self.take(cx, job).await.map(Running::stream)
    }

    async fn upload(&self, cx: &Context, items: Streaming<Item>) -> Result<Item> {
        self.read(cx, items).await.map(Running::answer)
    }

    async fn store(&self, cx: &Context, items: Streaming<Item>) -> Result<Item> {
        self.upload(cx, items).await
    }

    async fn chat(&self, cx: &Context, items: Streaming<Item>) -> Result<Streaming<Item>> {
        self.read(cx, items).await.map(Running::stream)
    }

    async fn follow(&self, from: u64, bytes: u32) -> Result<Streaming<Item>> {
        let items = Streaming::spawn(1, async move |out| {
            for number in from.. {
                out.send(item(number, bytes as usize)).await?;
                sleep(if bytes > 0 { 10 * MS } else { 2 * SECOND }).await;
            }
            Ok(())
        });
        Ok(items.until_shutdown())
    }

    async fn ping(&self, cx: &Context, depth: u32) -> Result<Option<Duration>> {
        match depth.checked_sub(1) {
            Some(depth) => WorkClient::new(cx.caller()).ping(cx, depth).await,
            None => Ok(cx.remaining()),
        }
    }
}

impl Health for Worker {
    async fn check(&self, _: String) -> Result<u32> {
        self.0.facts().health_checks += 1;
        Ok(if self.0.sickness(self.1).1 { 2 } else { 1 })
    }
}

/// Sleeps, but does not even yield for zero, so that some handlers never wait.
pub async fn pause(time: Duration) {
    if !time.is_zero() {
        sleep(time).await;
    }
}

/// Returns an item whose content shows a byte that is lost or out of place.
pub fn item(number: u64, bytes: usize) -> Item {
    static PATTERN: LazyLock<Bytes> =
        LazyLock::new(|| Vec::from_iter(0..251).repeat(20_000).into());
    Item {
        number,
        padding: PATTERN.slice(number as usize % 251..).slice(..bytes),
    }
}
