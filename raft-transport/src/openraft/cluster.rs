//! [`Cluster`]: status of the engine and its members, for the service `blixard.status.v1`.

use std::{fmt, time::Duration};

use blixard_rpc::{Result, Streaming, status::OneLine};
use blixard_services::{
    node::Condition,
    status::{
        ClusterMember, ClusterResponse, ClusterSource, MemberRole, RaftResponse, RaftRole,
        Reachability, ReplicaProgress,
    },
};
use bytes::Bytes;
use futures_util::stream;
use openraft::{
    Instant as _, Raft, RaftMetrics, RaftTypeConfig, ServerState,
    async_runtime::watch::WatchReceiver,
    storage::RaftStateMachine,
    vote::{RaftLeaderId as _, RaftVote as _},
};
use tokio::time::{MissedTickBehavior, interval};

use crate::{Class, PeerStatus, Standing, Transport};

use super::{
    conversions::StandardMembership, folder::Folder, member_node::MemberNode, observed::Observed,
};

/// Status of the cluster according to the engine and the transport of this member.
///
/// Pass it to the status service: `StatusReports::new(..).cluster(Cluster::new(raft, transport))`.
pub struct Cluster<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    pub(super) raft: Raft<C, SM>,
    pub(super) transport: Transport,
    key: Bytes,
    folder: Option<Folder>,
}

impl<C, SM> Cluster<C, SM>
where
    C: StandardMembership<Term = u64, Node: MemberNode>,
    SM: RaftStateMachine<C>,
{
    /// Creates the status source for an engine and its transport.
    #[must_use]
    pub const fn new(raft: Raft<C, SM>, transport: Transport) -> Self {
        Self {
            raft,
            transport,
            key: Bytes::new(),
            folder: None,
        }
    }

    /// Sets the key of this member, which its transport does not know.
    #[must_use]
    pub fn key(mut self, key: [u8; 32]) -> Self {
        self.key = Bytes::copy_from_slice(&key);
        self
    }

    /// Sets the data folder of this member, so that [`condition`](Self::condition) reports that it is lost or outdated.
    #[must_use]
    pub fn folder(mut self, folder: &Folder) -> Self {
        self.folder = Some(folder.clone());
        self
    }

    /// Returns the leader, if this member has heard from it recently. A member that leads itself must have reached a majority recently.
    ///
    /// In contrast, the engine's metrics name the last known leader for an unlimited time.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        self.leader_of(&self.metrics())
    }

    /// Returns the condition of the engine for the health of the node. A member does not serve, and names the reason, if:
    ///
    /// - its engine has stopped, or it has lost its data folder;
    /// - it knows no leader, or its leader has no majority;
    /// - it cannot read an entry;
    /// - it has not caught up since its start or since an outage, or has needed more than 5 seconds for an entry. That time is at least twice
    ///   the sum of the engine's shortest election timeout and its heartbeat interval.
    #[must_use]
    pub fn condition(&self) -> Condition {
        let metrics = self.metrics();
        if let Err(error) = metrics.running_state {
            return Condition::NotServing(format!(
                "the engine has stopped: {error}: restart the node"
            ));
        }
        if let Some(leader) = self.leader_of(&metrics) {
            return self
                .problem(&metrics, leader)
                .map_or(Condition::Serving, Condition::NotServing);
        }
        if let Some(problem) = self.folder.as_ref().and_then(|it| it.problem(metrics.id)) {
            return Condition::NotServing(problem);
        }
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        Condition::NotServing(if voters.is_empty() {
            "the node does not belong to a cluster yet".to_owned()
        } else {
            format!("no leader is known: a majority of {voters:?} must run and reach each other")
        })
    }

    /// Stops the engine of this member. Later requests of other members are refused, and their streams end.
    ///
    /// If the disk is full, unfinished writes fail. Without a [`folder`](Self::folder), they wait until there is space, and so does this
    /// method.
    pub async fn shut_down(&self) {
        if let Some(folder) = &self.folder {
            folder.stop_waiting();
        }
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(error = %OneLine(&error), "the engine failed to shut down");
        }
    }

    /// Returns the reason why a member that has a leader does not serve.
    fn problem(&self, metrics: &RaftMetrics<C>, leader: u64) -> Option<String> {
        let (observed, leads) = (Observed::of(&self.raft), leader == metrics.id);
        let mut progress = observed.progress();
        let applied = metrics.last_applied.as_ref().map(|it| it.index);
        let goal = if leads {
            metrics.last_log_index
        } else {
            progress.committed
        };
        progress.aim(goal, applied);
        if !leads && let Some(problem) = progress.unreadable(metrics.current_term, applied) {
            return Some(problem);
        }
        if !leads && !progress.has_majority() {
            return Some(format!(
                "the leader, member {leader}, is not known to have a majority: start the other members, and check the network"
            ));
        }
        let is_established = leads
            && metrics
                .last_applied
                .as_ref()
                .is_some_and(|it| it.leader_id == metrics.vote.leader_id().to_committed());
        let entry = progress
            .overdue(applied, is_established)
            .or_else(|| applied.is_none().then_some(0))?;
        let mut causes = Vec::from_iter(self.folder.as_ref().and_then(Folder::blocked));
        let problem = if metrics
            .local_committed
            .as_ref()
            .is_some_and(|it| it.index >= entry)
        {
            "the state machine has not applied the committed entries yet"
        } else if leads {
            let failures = progress
                .failures
                .iter()
                .filter(|(id, _)| metrics.membership_config.get_node(id).is_some());
            causes.extend(failures.map(|(id, cause)| format!("member {id}: {cause}")));
            "a majority has not stored the entries of this leader"
        } else {
            "this member is behind, and waits for entries or a snapshot"
        };
        causes.insert(0, problem.to_owned());
        Some(causes.join("; "))
    }

    fn metrics(&self) -> RaftMetrics<C> {
        self.raft.metrics().borrow_watched().clone()
    }

    fn leader_of(&self, metrics: &RaftMetrics<C>) -> Option<u64> {
        let leader = metrics.current_leader?;
        let silent = if leader == metrics.id {
            if metrics.membership_config.voter_ids().all(|id| id == leader) {
                return Some(leader);
            }
            metrics.last_quorum_acked?.elapsed()
        } else if self.folder.as_ref().is_some_and(Folder::is_unexpected) {
            // The heartbeats arrive, but this member refuses them.
            return None;
        } else {
            let peer = self.transport.peer(leader)?;
            let received =
                [Class::Heartbeat, Class::LogAppend].map(|class| peer.received_at(class));
            received.into_iter().max()??.elapsed()
        };
        // After this time, another member would have started an election.
        let timeout = self.transport.config().election_timeout * 2;
        (silent < timeout).then_some(leader)
    }
}

impl<C, SM> Clone for Cluster<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    fn clone(&self) -> Self {
        Self {
            raft: self.raft.clone(),
            transport: self.transport.clone(),
            key: self.key.clone(),
            folder: self.folder.clone(),
        }
    }
}

impl<C, SM> ClusterSource for Cluster<C, SM>
where
    C: StandardMembership<Term = u64, Node: MemberNode>,
    SM: RaftStateMachine<C>,
{
    fn cluster(&self) -> Result<ClusterResponse> {
        let metrics = self.metrics();
        let leader = self.leader_of(&metrics);
        let (known, peers) = (self.transport.members(), self.transport.status());
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        let member = |(id, node): (&u64, &C::Node)| {
            let key = known.iter().find(|it| it.id() == *id);
            let key = key.and_then(|it| it.keys.first());
            let peer = peers.iter().find(|it| it.id == *id);
            ClusterMember {
                id: *id,
                address: node.info().address().to_owned(),
                key: if *id == metrics.id {
                    self.key.clone()
                } else {
                    key.map_or_else(Bytes::new, |key| Bytes::copy_from_slice(key))
                },
                role: if voters.contains(id) {
                    MemberRole::Voter
                } else {
                    MemberRole::Learner
                },
                reachable: reachable(&metrics, leader, *id, peer),
            }
        };
        Ok(ClusterResponse {
            id: metrics.id,
            leader,
            term: metrics.current_term,
            members: metrics.membership_config.nodes().map(member).collect(),
        })
    }

    fn raft(&self) -> Result<RaftResponse> {
        let metrics = self.metrics();
        let end = metrics.last_log_index.map_or(0, |index| index + 1);
        let begin = metrics.purged.as_ref().map_or(0, |it| it.index + 1);
        let replicas = metrics.replication.iter().flatten();
        // The leader's own log is not a replica.
        let replicas = replicas.filter(|(id, _)| **id != metrics.id);
        Ok(RaftResponse {
            id: metrics.id,
            role: match metrics.state {
                ServerState::Learner => RaftRole::Learner,
                ServerState::Follower => RaftRole::Follower,
                ServerState::Candidate => RaftRole::Candidate,
                ServerState::Leader => RaftRole::Leader,
                ServerState::Shutdown => RaftRole::Stopping,
            },
            term: metrics.current_term,
            leader: self.leader_of(&metrics),
            last_index: metrics.last_log_index,
            committed_index: metrics.local_committed.as_ref().map(|it| it.index),
            applied_index: metrics.last_applied.as_ref().map(|it| it.index),
            snapshot_index: metrics.snapshot.as_ref().map(|it| it.index),
            log_entries: end.saturating_sub(begin),
            replicas: replicas
                .map(|(id, matched)| {
                    let matched_index = matched.as_ref().map(|it| it.index);
                    ReplicaProgress {
                        id: *id,
                        matched_index,
                        lag_entries: end.saturating_sub(matched_index.map_or(0, |it| it + 1)),
                    }
                })
                .collect(),
            stopped: metrics
                .running_state
                .err()
                .map_or_else(String::new, |error| error.to_string()),
        })
    }

    fn changes(&self) -> Streaming<()> {
        // No event reports changes of reachability, so the state is checked periodically.
        let mut checks = interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let state = (self.raft.metrics(), checks);
        Streaming::new(stream::unfold(state, |(mut metrics, mut checks)| async {
            tokio::select! {
                biased;
                changed = metrics.changed() => changed.ok()?,
                _ = checks.tick() => {}
            }
            Some((Ok(()), (metrics, checks)))
        }))
    }
}

/// Returns the reachability of a member. Only the leader communicates with all members. A follower only knows that it hears the leader.
fn reachable<C>(
    metrics: &RaftMetrics<C>,
    leader: Option<u64>,
    id: u64,
    peer: Option<&PeerStatus>,
) -> Reachability
where
    C: RaftTypeConfig<NodeId = u64>,
{
    if id == metrics.id || leader == Some(id) {
        return Reachability::Reachable;
    }
    let leads = metrics.state == ServerState::Leader;
    let Some(peer) = peer.filter(|_| leads) else {
        return Reachability::Unspecified;
    };
    let known_standing = |class: Class| {
        let of = peer.classes.iter().find(|it| it.class == class)?;
        (of.sent_messages > 0 || of.standing != Standing::Up).then_some(of.standing)
    };
    // The standing of other classes may be outdated.
    let standing = known_standing(Class::Heartbeat).or_else(|| known_standing(Class::LogAppend));
    match standing {
        None => Reachability::Unspecified,
        Some(Standing::Up) => Reachability::Reachable,
        Some(Standing::Suspect) => Reachability::Suspect,
        Some(Standing::Down) => Reachability::Unreachable,
    }
}

impl<C, SM> fmt::Debug for Cluster<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}

/// Interval between checks of the reachability while a caller watches the status.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
