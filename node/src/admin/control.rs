//! Calls of an [`Admin`] to the control service of the members.

use std::{collections::BTreeMap, time::Duration};

use blixard_rpc::{Channel, Code, Context, Result, Status};
use blixard_services::{
    node::{NodeHealth as _, NodeHealthClient, ServingState},
    status::{NodeStatus as _, NodeStatusClient},
};
use futures_util::{StreamExt as _, TryStreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::time::{Instant, sleep};

use super::status::{Admin, NO_LEADER};
use crate::control::{Control as _, ControlClient, Fate, Placed};

impl Admin {
    /// Returns the machines that the cluster knows: all, or those with one name. Without a leader,
    /// the copies of the members are merged, because each of them may be behind.
    ///
    /// # Errors
    ///
    /// Fails if no member answers.
    pub async fn machines(&self, name: Option<&str>) -> Result<Vec<Placed>> {
        let (mut members, cx) = (self.answering().await?, Context::background());
        if members[0].1.is_some() {
            members.truncate(1);
        }
        let asked = members.iter().map(async |(id, _)| {
            self.control(*id)?
                .machines(&cx, name.map(str::to_owned))
                .await?
                .collect()
                .await
        });
        let (mut copies, mut all) = (join_all(asked).await, BTreeMap::new());
        if copies.iter().all(Result::is_err) {
            return copies.remove(0);
        }
        for it in copies.into_iter().flatten().flatten() {
            all.entry((it.vm.name.clone(), it.node, it.vm.uuid.clone()))
                .or_insert(it);
        }
        Ok(all
            .into_values()
            .filter(|it| it.fate != Fate::Forgotten)
            .collect())
    }

    /// Returns the nodes that are in maintenance.
    pub async fn drained(&self) -> Vec<u64> {
        let asked = async { self.control(self.informed().await?.0)?.drained().await };
        asked.await.unwrap_or_default()
    }

    /// Returns the leader, if a member that answers knows one.
    pub async fn leader(&self) -> Option<u64> {
        self.informed().await.ok()?.1
    }

    /// Returns whether the node behind a channel can write to its disk, and has a leader.
    pub async fn is_fit(&self, node: Channel) -> bool {
        let patience = self.patience().await;
        let health = NodeHealthClient::new(node.clone()).with(patience.clone());
        let status = NodeStatusClient::new(node).with(patience);
        let answers = tokio::try_join!(health.check(), status.raft());
        answers.is_ok_and(|(health, raft)| {
            health.state != ServingState::NotServing && raft.leader.is_some()
        })
    }

    /// Returns the current records of machines, including the forgotten ones. Needs a leader and an administrator.
    pub(crate) async fn records(&self, name: Option<&str>) -> Result<Vec<Placed>> {
        self.on_leader(async |it| {
            it.plan().await?;
            it.machines(&Context::background(), name.map(str::to_owned))
                .await?
                .try_collect()
                .await
        })
        .await
    }

    /// Returns the member with the newest data, and the leader that it knows.
    pub(super) async fn informed(&self) -> Result<(u64, Option<u64>)> {
        Ok(self.answering().await?[0])
    }

    /// Returns at least one member, with the leader that it knows: the leader itself first, and then
    /// its followers. Members get as long as the first answer has taken, so that nobody waits for a
    /// dead host.
    async fn answering(&self) -> Result<Vec<(u64, Option<u64>)>> {
        let ask = async |id: &u64| Ok((*id, self.control(*id)?.leader().await?));
        let mut asked: FuturesUnordered<_> = self.channels.keys().map(ask).collect();
        let (began, mut patience) = (Instant::now(), Duration::MAX);
        let (mut found, mut error) = (
            Vec::new(),
            Status::unavailable("the folder lists no member"),
        );
        while let Ok(Some(answer)) = tokio::time::timeout(patience, asked.next()).await {
            if answer.is_ok() {
                // A node without a leader may be much nearer than the others.
                let is_led = found
                    .iter()
                    .chain(answer.as_ref().ok())
                    .any(|it: &(_, Option<_>)| it.1.is_some());
                patience = began.elapsed() + if is_led { PAUSE } else { 5 * PAUSE };
            }
            match answer {
                Ok((id, leader)) if leader == Some(id) => return Ok(vec![(id, leader)]),
                Ok(answer) => found.push(answer),
                Err(status) => error = status,
            }
        }
        found.sort_by_key(|it| it.1.is_none());
        if found.is_empty() {
            Err(error)
        } else {
            Ok(found)
        }
    }

    pub(crate) fn control(&self, id: u64) -> Result<ControlClient> {
        let unknown = || {
            Status::not_found(format!(
                "the folder does not list node {id}: run `blixard member ls`"
            ))
        };
        self.channels
            .get(&id)
            .cloned()
            .map(ControlClient::new)
            .ok_or_else(unknown)
    }

    /// Returns whether a member answers.
    pub(crate) async fn answers(&self, id: u64) -> bool {
        let Ok(control) = self.control(id) else {
            return false;
        };
        let answer = control.with(self.patience().await).leader().await;
        !answer.is_err_and(|it| is_silence(&it))
    }

    /// Calls the leader, and the next one if the leader changes.
    pub(crate) async fn on_leader<T>(
        &self,
        call: impl AsyncFn(ControlClient) -> Result<T>,
    ) -> Result<T> {
        let began = Instant::now();
        loop {
            let attempt = async {
                let (id, leader) = self.informed().await?;
                let leader = leader.ok_or_else(|| Status::unavailable(NO_LEADER))?;
                if id != leader && self.control(leader).is_ok() && !self.answers(leader).await {
                    return Err(Status::unavailable(format!(
                        "this computer does not reach the leader, node {leader}: run `blixard member lead {id}`, and repeat the command"
                    )));
                }
                call(self.control(leader)?).await
            };
            match attempt.await {
                Err(status) if is_silence(&status) && began.elapsed() < ELECTION_PATIENCE => {
                    sleep(PAUSE).await
                }
                done => return done,
            }
        }
    }
}

fn is_silence(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}

const ELECTION_PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
