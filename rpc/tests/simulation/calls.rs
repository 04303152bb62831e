//! The operations of callers among several faults. Each checks its own result.

use std::{collections::BTreeSet, time::Duration};

use blixard_rpc::{Code, Context, Group, Result, Status, Streaming, peers::ConnectedPeers};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::{
    caller::{Caller, SLACK},
    causes::{Kind, Trouble},
    ledger::Node,
    plan::{Plan, Shape, Step},
    service::{Item, Work as _, WorkClient, item},
    settings::{MS, SECOND},
};

/// The receivers of a broadcast.
pub enum All {
    Members(Group),
    Agents(ConnectedPeers),
}

impl Caller {
    /// Makes a call of a random shape.
    pub async fn call(self) {
        let ledger = &self.ledger;
        let size = || ledger.pick(&[0, 0, 0, 0, 0, 100, 100, 30_000, 200_000]);
        let plan = Plan {
            request_bytes: size(),
            reply_bytes: size(),
            items: ledger.pick(&[1, 2, 4]),
            gap: MS * ledger.pick(&[0, 20]),
            steps: Vec::from_iter(ledger.one_in(6).then(|| {
                ledger.pick(&[
                    Step::Fail(Code::NotFound),
                    Step::PassOnRefusal,
                    Step::CallBackend,
                ])
            })),
            calls_back: (self.is_duplex && ledger.one_in(4)).then_some(0),
            cancel_after: ledger.one_in(12).then(|| MS * ledger.below(30) as u32),
            waits: ledger.one_in(6),
            has_metadata: ledger.one_in(3),
            ..ledger
                .pick(&Shape::ANSWERED)
                .taking(MS * ledger.pick(&[0, 0, 20, 300, 4000, 6000]))
        };
        // Each repetition of a call would take its whole time again.
        let is_slow_to_repeat = plan.may_repeat() && plan.duration() > SECOND / 10;
        let plan = Plan {
            deadline: Some(plan.duration() + SECOND * ledger.pick(&[2, 15, 15])),
            steps: if is_slow_to_repeat {
                Vec::new()
            } else {
                plan.steps
            },
            ..plan
        };
        let is_closed =
            self.from >= ledger.servers && self.close.as_ref().is_some_and(|it| it.get().is_some());
        let is_large = plan.request_bytes.max(plan.reply_bytes) > ledger.settings.max_bytes;
        let call = self.make(plan).await;
        let (id, faults) = (call.id, self.faults(call.began));
        if let Err(status) = &call.result {
            let is_planned = matches!(status.code(), Code::NotFound | Code::Cancelled)
                && status.message() == "as planned"
                || call
                    .plan
                    .steps
                    .iter()
                    .any(|step| *step != Step::Fail(Code::NotFound))
                    && status.code() == Code::Unavailable
                    && !call.runs.is_empty()
                || is_large && status.code() == Code::ResourceExhausted;
            // A handler passes on the refusal of its call back. That has the code `FAILED_PRECONDITION` if its connection has ended.
            let is_passed_on = call.plan.calls_back.is_some()
                && matches!(status.code(), Code::FailedPrecondition | Code::Unavailable);
            let status = if is_passed_on {
                &Status::unavailable("").with_not_accepted()
            } else {
                status
            };
            // A relay hides that its server has refused a call, because the caller must not send it again.
            let hidden = self.is_relayed.then(|| status.clone().with_not_accepted());
            let has_cause = hidden.iter().chain([status]).any(|status| {
                let waits = !status.was_accepted()
                    || self.waits
                    || call.plan.waits
                    || call.plan.may_repeat();
                faults
                    .iter()
                    .any(|fault| fault.explains(status, waits, ledger.elapsed(), &ledger.settings))
            });
            // A dual channel follows its service only with the requests that it has kept.
            let is_beyond_replay = status.metadata().get("blixard-carried-by").is_some()
                && call.plan.shape.uploads()
                && call.plan.request_bytes * call.plan.items as usize > 256 << 10;
            ledger.check(is_planned || has_cause || is_beyond_replay, || {
                format!("5: call {id} ends with {status:?}, which {faults:?} cannot cause")
            });
        } else {
            ledger.check(!is_large, || format!("8: call {id} exceeds the size limit"));
            ledger.check(!is_closed, || {
                format!("4: call {id} passes a closed channel")
            });
            ledger.check(
                self.from >= ledger.servers || self.metrics.render().contains(r#"side="client""#),
                || format!("8: no metric counts call {id}"),
            );
        }
        ledger.check(
            !faults.is_empty() || call.took < call.plan.duration() + SECOND,
            || format!("5: without a fault, call {id} took {:?}", call.took),
        );
        sleep(SLACK).await;
        ledger.check(
            !self.is_calm(call.began) || ledger.runs(id).iter().all(|it| it.ended.is_some()),
            || format!("3: the handler of call {id} outlasts its caller"),
        );
    }

    pub async fn post(self) {
        let (ledger, mut ids) = (&self.ledger, Vec::new());
        for _ in 0..ledger.pick(&[1, 3, 8]) {
            let plan = Plan {
                request_bytes: ledger.pick(&[0, 0, 0, 70_000]),
                ..Shape::Post.taking(MS * ledger.pick(&[0, 100]))
            };
            let id = self.make(plan.within(20 * SECOND)).await.id;
            self.posted.lock().unwrap().push(id);
            ids.push(id);
        }
        if ledger.one_in(2) {
            self.clone().flush(false).await;
            let is_unreported = self.posted.lock().unwrap().contains(&ids[0])
                && self
                    .faults(Duration::ZERO)
                    .iter()
                    .all(|it| it.kind != Kind::Closed);
            ledger.check(!is_unreported || ledger.are_in_order(&ids), || {
                format!("10: the calls {ids:?} have begun out of order")
            });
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
            let call = self
                .make(Shape::Once.taking(20 * MS).within(20 * SECOND))
                .await;
            (call.id, call.result)
        });
        let results = join_all(calls).await;
        match Vec::from_iter(self.faults(began).iter().map(|it| it.kind))[..] {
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
                        .filter(|it| it.1.is_err() || ledger.nodes(it.0) == sick_before)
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
        let (id, began) = (
            self.ledger.add_call(
                self.from,
                Plan {
                    is_for_all: true,
                    ..Shape::Again.quick()
                },
            ),
            self.ledger.elapsed(),
        );
        let result = group
            .call_all(async move |to| {
                WorkClient::new(to)
                    .with(20 * SECOND)
                    .again(&Context::background(), item(id, 0))
                    .await
            })
            .quorum(2)
            .await;
        let distinct = |nodes| BTreeSet::from_iter(nodes).len();
        match result {
            Ok(_) => self.ledger.check(distinct(self.ledger.nodes(id)) >= 2, || {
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
                let id = self
                    .through(to)
                    .make(Shape::Post.quick().within(20 * SECOND))
                    .await
                    .id;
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

    fn faults(&self, since: Duration) -> Vec<Trouble> {
        let is_dismissed = |to: &Node| {
            self.ledger
                .facts()
                .dismissed
                .keys()
                .any(|it| [(self.from, *to), (*to, self.from)].contains(it))
        };
        let mut faults = self.ledger.faults(self.from, &self.to, since);
        if self.close.is_some() || self.is_removed || self.to.iter().any(is_dismissed) {
            faults.push(Trouble {
                nodes: [self.from; 2],
                kind: Kind::Closed,
                began: since,
                ended: None,
            });
        }
        faults
    }

    pub fn is_calm(&self, since: Duration) -> bool {
        self.faults(since).is_empty()
    }
}
