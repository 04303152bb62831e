//! Formats of openraft's values: votes, log ids, entries, memberships and the metadata of snapshots.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{BasicNode, EntryPayload, vote::RaftLeaderId};
use serde::{Deserialize, Serialize};

use super::engine;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Vote {
    term: u64,
    /// Always present. Older versions of the engine stored votes without a candidate.
    candidate: Option<u64>,
    /// Whether a majority has granted the vote.
    is_committed: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct LogId {
    term: u64,
    index: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Entry<D> {
    log_id: LogId,
    payload: Payload<D>,
}

#[derive(Serialize, Deserialize)]
enum Payload<D> {
    Blank,
    Command(D),
    Members(Members),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Members {
    /// One set of voters, or two while the membership changes.
    voters: Vec<BTreeSet<u64>>,
    /// Text of each member, including those that do not vote. [`MemberInfo`](crate::openraft::MemberInfo) defines its content.
    nodes: BTreeMap<u64, String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredMembers {
    /// Log id of the entry with this membership.
    log_id: Option<LogId>,
    members: Members,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotMeta {
    last: Option<LogId>,
    members: StoredMembers,
    /// Always empty.
    id: String,
}

impl From<&engine::Vote> for Vote {
    fn from(vote: &engine::Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            candidate: Some(vote.leader_id.voted_for),
            is_committed: vote.committed,
        }
    }
}

impl TryFrom<Vote> for engine::Vote {
    type Error = &'static str;

    fn try_from(vote: Vote) -> Result<Self, &'static str> {
        let candidate = vote.candidate.ok_or("a vote without a candidate")?;
        Ok(Self {
            leader_id: engine::LeaderId::new(vote.term, candidate),
            committed: vote.is_committed,
        })
    }
}

impl From<&engine::LogId> for LogId {
    fn from(log_id: &engine::LogId) -> Self {
        Self {
            term: log_id.leader_id.term,
            index: log_id.index,
        }
    }
}

impl From<LogId> for engine::LogId {
    fn from(log_id: LogId) -> Self {
        Self::new(engine::Committed::new(log_id.term), log_id.index)
    }
}

impl<'a, D> From<&'a engine::Entry<D>> for Entry<&'a D>
where
    D: openraft::AppData,
{
    fn from(entry: &'a engine::Entry<D>) -> Self {
        Self {
            log_id: (&entry.log_id).into(),
            payload: match &entry.payload {
                EntryPayload::Blank => Payload::Blank,
                EntryPayload::Normal(command) => Payload::Command(command),
                EntryPayload::Membership(members) => Payload::Members(members.into()),
            },
        }
    }
}

impl<D> TryFrom<Entry<D>> for engine::Entry<D>
where
    D: openraft::AppData,
{
    type Error = String;

    fn try_from(entry: Entry<D>) -> Result<Self, String> {
        Ok(Self {
            log_id: entry.log_id.into(),
            payload: match entry.payload {
                Payload::Blank => EntryPayload::Blank,
                Payload::Command(command) => EntryPayload::Normal(command),
                Payload::Members(members) => EntryPayload::Membership(members.try_into()?),
            },
        })
    }
}

impl From<&engine::Membership> for Members {
    fn from(members: &engine::Membership) -> Self {
        let nodes = members.nodes().map(|(id, node)| (*id, node.addr.clone()));
        Self {
            voters: members.get_joint_config().clone(),
            nodes: nodes.collect(),
        }
    }
}

impl TryFrom<Members> for engine::Membership {
    type Error = String;

    fn try_from(members: Members) -> Result<Self, String> {
        let nodes = members.nodes.into_iter();
        let nodes: BTreeMap<u64, BasicNode> =
            nodes.map(|(id, addr)| (id, BasicNode { addr })).collect();
        Self::new(members.voters, nodes).map_err(|error| error.to_string())
    }
}

impl From<&engine::StoredMembership> for StoredMembers {
    fn from(stored: &engine::StoredMembership) -> Self {
        Self {
            log_id: stored.log_id().as_ref().map(LogId::from),
            members: stored.membership().into(),
        }
    }
}

impl TryFrom<StoredMembers> for engine::StoredMembership {
    type Error = String;

    fn try_from(stored: StoredMembers) -> Result<Self, String> {
        let log_id = stored.log_id.map(engine::LogId::from);
        Ok(Self::new(log_id, stored.members.try_into()?))
    }
}

impl From<&engine::SnapshotMeta> for SnapshotMeta {
    fn from(meta: &engine::SnapshotMeta) -> Self {
        Self {
            last: meta.last_log_id.as_ref().map(LogId::from),
            members: (&meta.last_membership).into(),
            id: String::new(),
        }
    }
}

impl TryFrom<SnapshotMeta> for engine::SnapshotMeta {
    type Error = String;

    fn try_from(meta: SnapshotMeta) -> Result<Self, String> {
        Ok(Self {
            last_log_id: meta.last.map(engine::LogId::from),
            last_membership: meta.members.try_into()?,
        })
    }
}
