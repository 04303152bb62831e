//! Conversions between the messages of openraft and our formats, which do not change with its versions.

pub(crate) use openraft::raft::{AppendResult, AppendResult as HeartbeatResult};
use openraft::{
    BasicNode, ChangeMembers, Membership, RaftTypeConfig,
    membership::RaftMembership as _,
    raft::{AppendEntriesRequest, AppendError, StreamAppendResult, VoteRequest},
    type_config::alias::{LogIdOf, NodeOf, StoredMembershipOf, VoteOf},
    vote::{RaftLeaderId as _, RaftTerm as _, RaftVote as _},
};

/// A type configuration with numeric ids and openraft's own type for the membership, which is the default of `declare_raft_types!`.
pub trait StandardMembership:
    RaftTypeConfig<
        NodeId = u64,
        Membership = Membership<u64, NodeOf<Self>>,
        MembershipEdit = ChangeMembers<u64, NodeOf<Self>>,
    >
{
}

impl<C> StandardMembership for C where
    C: RaftTypeConfig<
            NodeId = u64,
            Membership = Membership<u64, NodeOf<C>>,
            MembershipEdit = ChangeMembers<u64, NodeOf<C>>,
        >
{
}

pub(crate) type Payload<D> = openraft::EntryPayload<D, Membership<u64, BasicNode>>;
pub(crate) type StoredMembership<L> = openraft::StoredMembership<L, Membership<u64, BasicNode>>;
pub(crate) type SnapshotMeta<L> = openraft::SnapshotMeta<L, Membership<u64, BasicNode>>;

/// Returns the voters and the learners.
pub(crate) fn member_ids<C: RaftTypeConfig<NodeId = u64>>(
    members: &StoredMembershipOf<C>,
) -> Vec<u64> {
    members.membership().node_ids().collect()
}

/// Response to a heartbeat, as it is sent.
pub(crate) enum HeartbeatResponse<C: RaftTypeConfig> {
    Success,
    PartialSuccess(Option<LogIdOf<C>>),
    Conflict,
    HigherVote(VoteOf<C>),
}

pub(crate) fn from_heartbeat<C: RaftTypeConfig>(
    result: HeartbeatResult<C>,
) -> HeartbeatResponse<C> {
    match result {
        Ok(_) => HeartbeatResponse::Success,
        Err(AppendError::Conflict { .. }) => HeartbeatResponse::Conflict,
        Err(AppendError::HigherVote(vote)) => HeartbeatResponse::HigherVote(vote),
    }
}

pub(crate) fn to_heartbeat<C: RaftTypeConfig>(
    response: HeartbeatResponse<C>,
    request: &AppendEntriesRequest<C>,
) -> HeartbeatResult<C> {
    match (response, request.prev_log_id.clone()) {
        (HeartbeatResponse::Success, _) => Ok(request.last_log_id()),
        (HeartbeatResponse::PartialSuccess(last), _) => Ok(last),
        (HeartbeatResponse::Conflict, Some(log_id)) => {
            Err(AppendError::Conflict { log_id, hint: None })
        }
        (HeartbeatResponse::Conflict, None) => Ok(None),
        (HeartbeatResponse::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
    }
}

/// Drops the hint of a conflict, for which the format has no place. The leader then finds the common entry by bisection.
pub(crate) fn from_append<C: RaftTypeConfig>(result: AppendResult<C>) -> StreamAppendResult<C> {
    Ok(result?)
}

pub(crate) fn to_append<C: RaftTypeConfig>(result: StreamAppendResult<C>) -> AppendResult<C> {
    Ok(result?)
}

pub(crate) const fn is_transfer<C: RaftTypeConfig>(request: &VoteRequest<C>) -> bool {
    request.leadership_transfer_from.is_some()
}

/// Marks a transfer. The candidate's own vote authorizes nothing, until [`authorize_transfer`] replaces it.
pub(crate) fn set_transfer<C: RaftTypeConfig>(request: &mut VoteRequest<C>) {
    request.leadership_transfer_from = Some(request.vote.clone());
}

/// Names the leader that has asked for a transfer, which the format omits. It is the leader of the term before that of the candidate.
pub(crate) fn authorize_transfer<C: RaftTypeConfig>(
    request: &mut VoteRequest<C>,
    followed: &VoteOf<C>,
) {
    if is_transfer(request) && followed.leader_id().term().next() == request.vote.leader_id().term()
    {
        request.leadership_transfer_from = Some(followed.clone());
    }
}
