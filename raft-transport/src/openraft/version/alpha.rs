//! openraft 0.10.0-alpha.37, whose messages equal our formats.

pub(crate) use std::convert::{identity as from_append, identity as from_heartbeat};

pub(crate) use openraft::raft::{
    AppendEntriesResponse as HeartbeatResponse, AppendEntriesResponse as HeartbeatResult,
    StreamAppendResult as AppendResult,
};
use openraft::{
    BasicNode, RaftTypeConfig,
    raft::{AppendEntriesRequest, VoteRequest},
    type_config::alias::VoteOf,
};

/// A type configuration with numeric ids and openraft's own type for the membership, which is the default of `declare_raft_types!`.
pub trait StandardMembership: RaftTypeConfig<NodeId = u64> {}

impl<C: RaftTypeConfig<NodeId = u64>> StandardMembership for C {}

pub(crate) type Payload<D> = openraft::EntryPayload<D, u64, BasicNode>;
pub(crate) type StoredMembership<L> = openraft::StoredMembership<L, u64, BasicNode>;
pub(crate) type SnapshotMeta<L> = openraft::SnapshotMeta<L, u64, BasicNode>;

pub(crate) const fn to_append<C: RaftTypeConfig>(result: AppendResult<C>) -> AppendResult<C> {
    result
}

pub(crate) const fn to_heartbeat<C: RaftTypeConfig>(
    response: HeartbeatResponse<C>,
    _: &AppendEntriesRequest<C>,
) -> HeartbeatResult<C> {
    response
}

pub(crate) const fn is_transfer<C: RaftTypeConfig>(request: &VoteRequest<C>) -> bool {
    request.leadership_transfer
}

pub(crate) const fn set_transfer<C: RaftTypeConfig>(request: &mut VoteRequest<C>) {
    request.leadership_transfer = true;
}

pub(crate) const fn authorize_transfer<C: RaftTypeConfig>(_: &mut VoteRequest<C>, _: &VoteOf<C>) {}
