//! [`Caller`]: makes a call as planned, and checks what must hold for every call.

use std::time::Duration;

use blixard_rpc::{
    CallOptions, Channel, Code, Context, Layer, ResponseMetadata, Result, Status, Streaming,
    observe::Metrics,
};
use futures_util::{StreamExt as _, stream};
use tokio::{task::JoinHandle, time::timeout};

use crate::{
    ledger::{Ledger, Node, Run},
    nodes::{Close, Posted},
    plan::{Plan, Shape},
    service::{Item, Work as _, WorkClient, item, pause},
    settings::{MS, SECOND},
};

/// A handle of a destination.
#[derive(Clone)]
pub struct Caller {
    pub ledger: Ledger,
    pub from: Node,
    /// The nodes that may answer.
    pub to: Vec<Node>,
    pub channel: Channel,
    /// Whether a layer of the channel lets calls wait for their server.
    pub waits: bool,
    pub posted: Posted,
    pub metrics: Metrics,
    pub is_duplex: bool,
    pub close: Option<Close>,
    /// Whether the client has removed the server from its group.
    pub is_removed: bool,
    /// Whether the channel leads to a gateway.
    pub is_relayed: bool,
}

/// A call that has ended for its caller.
#[derive(Debug)]
pub struct Outcome {
    pub id: u64,
    pub plan: Plan,
    pub began: Duration,
    pub took: Duration,
    pub result: Result<()>,
    /// Number of items that the caller has read.
    pub items: u64,
    pub runs: Vec<Run>,
}

/// Time that the network, a new connection and its hooks can add to a call without a fault.
pub const SLACK: Duration = Duration::from_millis(80);

impl Outcome {
    pub fn code(&self) -> Code {
        self.result
            .as_ref()
            .map_or_else(Status::code, |()| Code::Ok)
    }

    /// Checks the code, and that the call has taken this time.
    #[track_caller]
    pub fn is(&self, code: Code, took: Duration) -> &Self {
        self.is_within(code, took.saturating_sub(SLACK)..=took + SLACK)
    }

    #[track_caller]
    pub fn is_within(
        &self,
        code: Code,
        took: impl std::ops::RangeBounds<Duration> + std::fmt::Debug,
    ) -> &Self {
        assert!(
            self.code() == code && took.contains(&self.took),
            "expected {code:?} after {took:?}: {self:?}"
        );
        self
    }

    #[track_caller]
    pub fn is_as_planned(&self) -> &Self {
        self.is(Code::Ok, self.plan.duration()).ran(1)
    }

    #[track_caller]
    pub fn ran(&self, times: usize) -> &Self {
        assert!(self.runs.len() == times, "expected {times} runs: {self:?}");
        self
    }

    /// Checks that the call has failed, and says that no handler has seen it.
    #[track_caller]
    pub fn is_refused(&self, reason: &str) -> &Self {
        assert!(
            self.result
                .as_ref()
                .is_err_and(|it| !it.was_accepted() && it.message().contains(reason)),
            "expected a refusal with {reason:?}: {self:?}"
        );
        self
    }
}

impl Caller {
    pub fn through(&self, channel: Channel) -> Self {
        Self {
            channel,
            ..self.clone()
        }
    }

    pub fn layer(&self, layer: &impl Layer) -> Self {
        self.through(Channel::new(layer.layer(self.channel.clone())))
    }

    /// Starts a call in a task of the caller's host.
    pub fn start(&self, plan: Plan) -> JoinHandle<Outcome> {
        let this = self.clone();
        self.ledger.hosts[self.from].spawn(async move { Box::pin(this.make(plan)).await })
    }

    pub async fn run(&self, plan: Plan) -> Outcome {
        self.start(plan).await.unwrap()
    }

    /// Makes a call in the current task.
    pub async fn make(&self, plan: Plan) -> Outcome {
        let (ledger, began, mut items) = (&self.ledger, self.ledger.elapsed(), 0);
        let id = ledger.add_call(self.from, plan.clone());
        ledger.note(format!(
            "call {id}: {:?} to {:?}, {} and {} bytes",
            plan.shape, self.to, plan.request_bytes, plan.reply_bytes
        ));
        let limit = plan
            .deadline
            .map_or(1000 * SECOND, |it| it + plan.stall + 2 * MS);
        let result = timeout(
            plan.cancel_after.unwrap_or(limit).min(limit),
            self.exchange(id, &plan, &mut items),
        )
        .await
        .unwrap_or_else(|_| {
            ledger.check(plan.cancel_after.is_some_and(|it| it <= limit), || {
                format!("3: call {id} outlasts its deadline")
            });
            Err(Status::cancelled("as planned"))
        });
        ledger.note(format!("call {id}: {result:?}"));
        ledger.facts().calls[id as usize].is_refused =
            result.as_ref().is_err_and(|it| !it.was_accepted());
        Outcome {
            id,
            plan,
            began,
            took: ledger.elapsed() - began,
            result,
            items,
            runs: ledger.runs(id),
        }
    }

    async fn exchange(&self, id: u64, plan: &Plan, count: &mut u64) -> Result<()> {
        let (received, cx, job) = (
            ResponseMetadata::new(),
            &Context::background(),
            item(id, plan.request_bytes),
        );
        let client = WorkClient::new(self.channel.clone()).with(options(id, plan, &received));
        let check = |next: Item, number| {
            self.ledger
                .check(next == item(number, plan.reply_bytes), || {
                    format!("1: call {id} has a wrong answer {number}")
                })
        };
        match plan.shape {
            Shape::Once => check(client.once(cx, job).await?, id),
            Shape::Again => check(client.again(cx, job).await?, id),
            Shape::Inline => check(client.inline(cx, job).await?, id),
            Shape::Urgent => check(client.urgent(cx, job).await?, id),
            Shape::Post => client.post(cx, job).await,
            Shape::Upload => check(client.upload(cx, self.requests(id, plan)).await?, id),
            Shape::Store => check(client.store(cx, self.requests(id, plan)).await?, id),
            Shape::Download | Shape::Chat => {
                let mut items = if plan.shape.uploads() {
                    client.chat(cx, self.requests(id, plan)).await?
                } else {
                    client.download(cx, job).await?
                };
                pause(plan.stall).await;
                while let Some(next) = items.next().await {
                    check(next?, *count);
                    *count += 1;
                }
                self.ledger.check(*count == plan.items, || {
                    format!("1: call {id} ends after {count} items")
                });
            }
        }
        if plan.has_metadata && plan.shape != Shape::Post {
            let is_complete = [
                received.headers().get("head"),
                received.trailers().get("tail"),
            ] == [Some(&*id.to_string()); 2];
            self.ledger.check(is_complete, || {
                format!("1: call {id} has the metadata {received:?}")
            });
        }
        Ok(())
    }

    fn requests(&self, id: u64, plan: &Plan) -> Streaming<Item> {
        let (
            ledger,
            &Plan {
                items,
                gap,
                request_bytes,
                breaks,
                ..
            },
        ) = (self.ledger.clone(), plan);
        Streaming::new(stream::iter(0..=items).filter_map(move |number| {
            ledger.facts().calls[id as usize].produced += 1;
            async move {
                pause(gap).await;
                if number < items {
                    Some(Ok(item(number, request_bytes)))
                } else {
                    breaks.then(|| Err(Status::data_loss("as planned")))
                }
            }
        }))
    }
}

fn options(id: u64, plan: &Plan, received: &ResponseMetadata) -> CallOptions {
    let mut options = plan
        .deadline
        .into_iter()
        .fold(CallOptions::new(), CallOptions::deadline);
    if plan.waits {
        options = options.wait_for_server();
    }
    if plan.has_metadata || plan.shape.uploads() {
        options = options.metadata("call", id.to_string());
    }
    if plan.has_metadata {
        options = options.capture(received);
    }
    plan.priority
        .into_iter()
        .fold(options, CallOptions::priority)
}
