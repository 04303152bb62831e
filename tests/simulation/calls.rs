//! The operations of callers. Each checks its own result.

use std::{collections::BTreeSet, iter::once, time::Duration};

use blixard_rpc::{
    CallOptions, Channel, Code, Context, Group, Result, Status, Streaming, observe::Metrics,
    peers::ConnectedPeers,
};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::{
    ledger::{Kind, Ledger, Node, SECOND},
    nodes::{Close, Posted},
    service::{ITEMS, Item, Job, Work as _, WorkClient},
};

/// A handle of a destination.
#[derive(Clone)]
pub struct Caller {
    pub ledger: Ledger,
    pub from: Node,
    /// The nodes that may answer.
    pub to: Vec<Node>,
    pub channel: Channel,
    pub posted: Posted,
    pub metrics: Metrics,
    pub is_duplex: bool,
    pub close: Option<Close>,
    /// Whether the client has removed the server from its group.
    pub is_removed: bool,
}

/// The receivers of a broadcast.
pub enum All {
    Members(Group),
    Agents(ConnectedPeers),
}

impl Caller {
    /// Makes a call of a random shape.
    pub async fn call(self) {
        let (ledger, began) = (&self.ledger, self.ledger.elapsed());
        let size = || ledger.pick(&[0, 0, 0, 0, 0, 100, 100, 30_000, 200_000]);
        let job = Job {
            work_ms: ledger.pick(&[0, 0, 20, 300]),
            reply_bytes: size(),
            padding: vec![0; size() as usize].into(),
            is_missing: ledger.below(10) == 0,
            calls_back: self.is_duplex && ledger.below(4) == 0,
            ..self.job()
        };
        let (id, deadline) = (job.id, ledger.pick(&[2, 15, 15]) * SECOND);
        let options = CallOptions::new().deadline(deadline);
        let client = WorkClient::new(self.channel.clone()).with(if ledger.below(6) == 0 {
            options.wait_for_server()
        } else {
            options
        });
        let shape = ledger.pick(&["once", "once", "again", "download", "upload", "chat"]);
        let jobs = Streaming::from_iter(once(job.clone()).chain((0..ITEMS).map(|id| Job {
            id,
            ..Job::default()
        })));
        let call = async {
            let items = match shape {
                "once" => {
                    return Ok(client
                        .once(&Context::background(), job.clone())
                        .await?
                        .number
                        == id);
                }
                "again" => return Ok(client.again(job.clone()).await?.number == id),
                "upload" => return Ok(client.upload(jobs).await?.number == id),
                "download" => client.download(job.clone()).await?,
                _ => client.chat(jobs).await?,
            };
            Ok::<_, Status>(
                items
                    .collect()
                    .await?
                    .iter()
                    .map(|it| it.number)
                    .eq(0..ITEMS),
            )
        };
        ledger.note(format!(
            "call {id}: {shape} to {:?}, {} and {} bytes",
            self.to,
            job.padding.len(),
            job.reply_bytes
        ));
        if ledger.below(12) == 0 {
            return drop(timeout(Duration::from_millis(ledger.random(0..30)), call).await);
        }
        let is_closed = self.close.as_ref().is_some_and(|it| it.get().is_some());
        let Ok(result) = timeout(deadline + SECOND / 100, call).await else {
            return ledger.check(false, || format!("3: call {id} outlasts its deadline"));
        };
        ledger.note(format!("call {id}: {result:?}"));
        let is_large = job.padding.len().max(job.reply_bytes as usize) > ledger.max_bytes;
        let is_answer = match &result {
            Ok(is_complete) => {
                ledger.check(*is_complete, || format!("1: call {id} has a wrong answer"));
                ledger.check(!is_large, || format!("8: call {id} exceeds the size limit"));
                if self.from < ledger.servers {
                    ledger.check(self.metrics.render().contains("client"), || {
                        format!("8: no metric counts call {id}")
                    });
                } else {
                    ledger.check(!is_closed, || {
                        format!("4: call {id} passes a closed channel")
                    });
                }
                true
            }
            Err(status) => {
                status.code() == Code::NotFound
                    || is_large && status.code() == Code::ResourceExhausted
            }
        };
        let took = ledger.elapsed() - began;
        ledger.check(!self.is_calm(began) || is_answer && took < SECOND, || {
            format!("5: without a fault, call {id} took {took:?}: {result:?}")
        });
        if result.is_err_and(|it| !it.was_accepted()) {
            sleep(10 * SECOND).await;
            ledger.check(ledger.runs(id).is_empty(), || {
                format!("1: call {id} ran, but was not accepted")
            });
        }
    }

    pub async fn post(self) {
        for _ in 0..self.ledger.pick(&[1, 3]) {
            let job = Job {
                work_ms: self.ledger.pick(&[0, 100]),
                padding: vec![0; self.ledger.pick(&[0, 0, 40_000])].into(),
                ..self.job()
            };
            let id = job.id;
            client(self.channel.clone()).post(job).await;
            self.ledger
                .note(format!("call {id}: posted to {:?}", self.to));
            self.posted.lock().unwrap().push(id);
        }
    }

    pub async fn flush(self, closes: bool) {
        let earlier = self.posted.lock().unwrap().clone();
        let result = if closes {
            self.channel.close().await
        } else {
            self.channel.flush().await
        };
        self.ledger.note(format!(
            "{} {:?}: {result:?}",
            if closes { "closes" } else { "flushes" },
            self.to
        ));
        if result.is_err() {
            // The error also covers the calls that have failed during the flush.
            return self.posted.lock().unwrap().clear();
        }
        for id in earlier
            .into_iter()
            .filter(|it| self.posted.lock().unwrap().contains(it))
        {
            self.ledger.check(!self.ledger.runs(id).is_empty(), || {
                format!("2: call {id} has not arrived before a successful flush")
            });
        }
    }

    /// Reads a resumed subscription until the task is aborted.
    pub async fn follow(self) {
        let (ledger, client) = (&self.ledger, WorkClient::new(self.channel.clone()));
        ledger.note(format!("subscribes to {:?}", self.to));
        if ledger.below(4) == 0 {
            let _unread = client.follow(0, 45_000).await;
            return sleep(40 * SECOND).await;
        }
        let mut items = Streaming::resume(
            0,
            async move |from| client.follow(from, 0).await,
            |it: &Item| it.number + 1,
        );
        let mut expected = 0;
        loop {
            let began = ledger.elapsed();
            match timeout(3 * SECOND, items.next()).await {
                Ok(Some(Ok(item))) => {
                    ledger.check(item.number == expected, || {
                        format!("1: a subscription skips item {expected}")
                    });
                    expected += 1;
                }
                Ok(end) => {
                    return ledger.check(
                        matches!(&end, Some(Err(it)) if it.code() == Code::FailedPrecondition || it.code() == Code::PermissionDenied && ledger.facts().revoked.keys().any(|it| it.0 == self.from))
                            && !self.is_calm(Duration::ZERO),
                        || format!("3: a subscription ends with {end:?}"),
                    );
                }
                Err(_) => ledger.check(!self.is_calm(began), || {
                    format!("3: a subscription to {:?} stands still", self.to)
                }),
            }
        }
    }

    /// Calls steadily, while a member may be sick or a server may restart.
    pub async fn load(self) {
        let (ledger, began) = (&self.ledger, self.ledger.elapsed());
        let sick = || {
            Vec::from_iter(
                self.to
                    .iter()
                    .copied()
                    .filter(|it| ledger.sickness(*it) != (false, false)),
            )
        };
        let sick_before = sick();
        let calls = (0..140).map(async |number| {
            sleep(SECOND / 40 * number).await;
            let job = Job {
                work_ms: 20,
                ..self.job()
            };
            (
                job.id,
                client(self.channel.clone())
                    .once(&Context::background(), job)
                    .await,
            )
        });
        let results = join_all(calls).await;
        match self.faults(began)[..] {
            [] | [Kind::Restart] => {
                let failed = results.iter().find(|it| it.1.is_err());
                ledger.check(failed.is_none(), || {
                    format!("5: a restart has failed call {failed:?}")
                });
            }
            [Kind::Sick { .. }]
                if sick() == sick_before && sick_before.len() == 1 && self.to.len() > 1 =>
            {
                let hits = |from: usize| {
                    results[from..]
                        .iter()
                        .filter(|it| it.1.is_err() || ledger.runs(it.0) == sick_before)
                        .count()
                };
                let hit = hits(40);
                // A busy member may get the three calls that reveal its sickness only after the first second.
                ledger.check(hit < 2 || hits(0) <= 3, || {
                    format!("5: a sick member gets {hit} of 100 calls")
                });
            }
            _ => {}
        }
    }

    pub async fn quorum(self, group: Group) {
        let job = Job {
            is_for_all: true,
            ..self.job()
        };
        let (id, began) = (job.id, self.ledger.elapsed());
        let result = group
            .call_all(async move |to| client(to).again(job).await)
            .quorum(2)
            .await;
        let distinct = |nodes| BTreeSet::from_iter(nodes).len();
        match result {
            Ok(_) => self.ledger.check(distinct(self.ledger.runs(id)) >= 2, || {
                format!("6: one server is a quorum for call {id}")
            }),
            Err(status) => self.ledger.check(
                distinct(self.to.clone()) < 2 || !self.is_calm(began),
                || format!("6: no quorum: {status}"),
            ),
        }
    }

    /// Posts more calls to each receiver than its connection has places.
    pub async fn broadcast(self, all: All) {
        self.ledger.note("broadcasts");
        for _ in 0..20 {
            let post = async |to| -> Result<()> {
                let job = self.job();
                let id = job.id;
                client(to).post(job).await;
                if matches!(all, All::Members(_)) {
                    self.posted.lock().unwrap().push(id);
                }
                Ok(())
            };
            let began = self.ledger.elapsed();
            match &all {
                All::Members(group) => drop(group.call_all(post).collect().await),
                All::Agents(peers) => drop(peers.call_all(post).collect().await),
            }
            let took = self.ledger.elapsed() - began;
            self.ledger.check(
                took < 6 * SECOND || !self.ledger.faults(self.from, &[], began).is_empty(),
                || format!("5: a broadcast waits for {took:?}"),
            );
        }
    }

    fn job(&self) -> Job {
        let runs = &mut self.ledger.facts().runs;
        runs.push(Vec::new());
        Job {
            id: runs.len() as u64 - 1,
            caller: self.from as u32,
            ..Job::default()
        }
    }

    fn faults(&self, since: Duration) -> Vec<Kind> {
        let is_dismissed = |to: &Node| {
            self.ledger
                .facts()
                .dismissed
                .keys()
                .any(|it| [(self.from, *to), (*to, self.from)].contains(it))
        };
        if self.close.is_some() || self.is_removed || self.to.iter().any(is_dismissed) {
            return vec![Kind::Outage];
        }
        self.ledger.faults(self.from, &self.to, since)
    }

    fn is_calm(&self, since: Duration) -> bool {
        self.faults(since).is_empty()
    }
}

fn client(channel: Channel) -> WorkClient {
    WorkClient::new(channel).with(CallOptions::new().deadline(20 * SECOND))
}
