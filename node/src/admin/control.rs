//! Calls of an [`Admin`] to the control service of the members.

use std::time::Duration;

use blixard_rpc::{Code, Context, Result, Status};
use futures_util::{StreamExt as _, TryStreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::time::{Instant, sleep};

use super::status::{Admin, NO_LEADER};
use crate::control::{Control as _, ControlClient, Fate, Placed, needs_upgrade};

impl Admin {
    /// Returns the machines that the cluster knows: all, or those with one name. Without a leader,
    /// any member answers from its copy.
    ///
    /// # Errors
    ///
    /// Fails if no member of this release answers.
    pub async fn machines(&self, name: Option<&str>) -> Result<Vec<Placed>> {
        let control = self.control(self.informed().await?.0)?;
        let all = control
            .machines(&Context::background(), name.map(str::to_owned))
            .await?;
        all.try_filter(|it| std::future::ready(it.fate != Fate::Forgotten))
            .try_collect()
            .await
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

    /// Returns the first member that knows a leader, and that leader. Members get as long as the first
    /// answer has taken, so that nobody waits for a dead host.
    pub(super) async fn informed(&self) -> Result<(u64, Option<u64>)> {
        let mut asked: FuturesUnordered<_> = self
            .channels
            .keys()
            .map(async |id| Ok((*id, self.control(*id)?.leader().await?)))
            .collect();
        let (began, mut best) = (
            Instant::now(),
            Err(Status::unavailable("the folder lists no member")),
        );
        let mut patience = Duration::MAX;
        while let Ok(Some(answer)) = tokio::time::timeout(patience, asked.next()).await {
            if matches!(answer, Ok((_, Some(_)))) {
                return answer;
            }
            if answer.as_ref().err().is_none_or(needs_upgrade) {
                patience = began.elapsed() + PAUSE;
            }
            if answer.is_ok() || best.as_ref().is_err_and(|it| !needs_upgrade(it)) {
                best = answer;
            }
        }
        best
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

    /// Returns whether a member of any release answers.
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
                let leader = self
                    .informed()
                    .await?
                    .1
                    .ok_or_else(|| Status::unavailable(NO_LEADER))?;
                call(self.control(leader)?).await
            };
            match attempt.await {
                Err(status) if is_silence(&status) && began.elapsed() < ELECTION_PATIENCE => {
                    sleep(PAUSE).await
                }
                Err(status) if needs_upgrade(&status) => {
                    return self.check_upgraded().await.and(Err(status));
                }
                done => return done,
            }
        }
    }

    /// Fails with the ids of the running members that have an earlier release.
    pub(super) async fn check_upgraded(&self) -> Result<()> {
        let asked = self.channels.keys().map(async |id| {
            let answer = self
                .control(*id)
                .ok()?
                .with(self.patience().await)
                .leader()
                .await;
            needs_upgrade(&answer.err()?).then_some(*id)
        });
        let old: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        if old.is_empty() {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "the nodes {old:?} need an upgrade for this command; nothing was changed"
        )))
    }
}

fn is_silence(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
}

const ELECTION_PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
