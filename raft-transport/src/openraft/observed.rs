//! [`Observed`]: what the adapter sees of a member, and the engine's metrics do not show.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use blixard_rpc::{Status, internal::LogLimiter, status::OneLine};
use bytes::Bytes;
use openraft::{Raft, RaftTypeConfig, storage::RaftStateMachine};
use tokio::time::Instant;

use super::{framed::Unreadable, readers::Readers, with_store::Notes};
use crate::{MemberId, state::lock};

/// State that the parts of the adapter share. It is an extension of the engine.
#[derive(Default)]
pub(super) struct Observed {
    progress: Mutex<Progress>,
    unreadable_line: LogLimiter<60>,
    /// Returns the time since a majority has answered this member as its leader.
    pub(super) majority_age: OnceLock<Source<Option<Duration>>>,
    /// Returns the members that this one knows, encoded for the notes.
    pub(super) roster: OnceLock<Source<Bytes>>,
    pub(super) readers: OnceLock<Arc<Readers>>,
}

type Source<T> = Box<dyn Fn() -> T + Send + Sync>;

impl Observed {
    pub(super) fn of<C: RaftTypeConfig, SM: RaftStateMachine<C>>(raft: &Raft<C, SM>) -> Arc<Self> {
        raft.extension()
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }

    /// Returns the notes for a heartbeat to a member.
    pub(super) fn heartbeat_notes(&self, to: MemberId) -> Option<Notes> {
        let age = self.majority_age.get()?();
        if let Some(age) = age {
            self.progress().confirm(age);
        }
        Some(Notes {
            majority_age_ms: age.map(|it| it.as_millis() as u64),
            ..self.readers.get()?.notes_for(to)
        })
    }

    /// Returns the readers if a member needs a question before the leader accepts a value.
    pub(super) fn unlike_readers(&self) -> Option<&Readers> {
        self.readers
            .get()
            .map(Arc::as_ref)
            .filter(|it| !it.are_alike())
    }

    /// Records and logs an entry of the leader of `term`. Returns the error for that leader.
    pub(super) fn cannot_read(
        &self,
        me: MemberId,
        term: u64,
        Unreadable { index, cause }: Unreadable,
    ) -> Status {
        let text = format!(
            "member {me} cannot read entry {index}: {cause}; it stops before this entry, and catches up after its upgrade"
        );
        if self.unreadable_line.permit().is_some() {
            tracing::error!("{}", OneLine(&text));
        }
        // The request of a former leader can arrive late.
        let known = &mut self.progress().unreadable;
        if known.as_ref().is_none_or(|(of, ..)| *of <= term) {
            *known = Some((term, index, text.clone()));
        }
        let mut status = Status::failed_precondition(text);
        let _ = status.metadata_mut().insert(UNREADABLE, index.to_string());
        status
    }
}

/// Tells whether a member keeps up with a leader that has a majority.
#[derive(Default)]
pub(super) struct Progress {
    /// Time after which `confirmed_at` is too old.
    pub(super) window: Duration,
    /// Last time at which a leader was known to have a majority.
    confirmed_at: Option<Instant>,
    /// End of an outage. Requests that the network has held back arrive then, so only later ones show the state of the cluster.
    resumed_at: Option<Instant>,
    pub(super) committed: Option<u64>,
    /// An entry that the member must apply, and the time since which it knows that.
    goal: Option<(u64, Instant)>,
    /// Whether the member has reached its previous goal in time. Only then may it lag a little.
    keeps_up: bool,
    /// Term of the leader, index and description of the entry before which the member has stopped.
    unreadable: Option<(u64, u64, String)>,
    /// The last failure of the replication to each member, unless it has accepted a whole request since.
    pub(super) failures: BTreeMap<MemberId, String>,
    /// The text with which each member has last refused an entry that it cannot read.
    pub(super) stopped: BTreeMap<MemberId, String>,
}

impl Progress {
    /// Records that the leader had a majority this long ago.
    pub(super) fn confirm(&mut self, age: Duration) {
        let now = Instant::now();
        if self.confirmed_at.is_some_and(|at| now - at >= self.window) {
            self.resumed_at = Some(now);
        } else if self
            .resumed_at
            .take_if(|at| now - *at > self.window / 10)
            .is_some()
        {
            // The cluster may have gone on without this member.
            (self.keeps_up, self.goal) = (false, self.committed.map(|index| (index, now)));
        }
        self.confirmed_at = self.confirmed_at.max(now.checked_sub(age));
    }

    pub(super) fn has_majority(&self) -> bool {
        self.resumed_at.is_none()
            && self
                .confirmed_at
                .is_some_and(|at| at.elapsed() < self.window)
    }

    /// Records the commit index of a request.
    pub(super) fn committed(&mut self, committed: Option<u64>, applied: Option<u64>) {
        let before = self.committed;
        self.committed = before.max(committed);
        if before.is_some() && committed > before {
            // Only a majority commits. The engine can omit heartbeats while it sends entries.
            self.confirm(Duration::ZERO);
        }
        self.aim(self.committed, applied);
    }

    /// Sets the next goal, if the previous one was reached or has left the log.
    pub(super) fn aim(&mut self, index: Option<u64>, applied: Option<u64>) {
        match self.goal {
            Some((goal, _)) if applied < Some(goal) && index >= Some(goal) => return,
            Some((_, since)) => {
                self.keeps_up = since.elapsed() < self.window && self.has_majority()
            }
            None => {}
        }
        self.goal = index.map(|index| (index, Instant::now()));
    }

    /// Returns an entry that the member should have applied by now. A leader `is_established` when it has applied an entry of its term.
    pub(super) fn overdue(&self, applied: Option<u64>, is_established: bool) -> Option<u64> {
        let (goal, since) = self.goal.filter(|(goal, _)| applied < Some(*goal))?;
        let may_lag = applied.is_some() && (is_established || self.keeps_up);
        (!may_lag || since.elapsed() > self.window.max(MAX_LAG)).then_some(goal)
    }

    /// Describes the entry before which the member has stopped. The leader of a later `term` has dropped that entry, or sends it again.
    pub(super) fn unreadable(&self, term: u64, applied: Option<u64>) -> Option<String> {
        let (of, index, text) = self.unreadable.as_ref()?;
        (*of >= term && applied < Some(*index)).then(|| text.clone())
    }
}

/// Key in the metadata of an error, with the index of the entry that the member cannot read.
pub(super) const UNREADABLE: &str = "raft-unreadable-entry";

/// Time for which a member that serves can be behind, unless its election timeout is long.
const MAX_LAG: Duration = Duration::from_secs(5);
