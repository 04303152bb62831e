//! The inquiry: a request that asks a member for its data folder, its last log entry and its vote, without an effect.

use openraft::{
    RaftTypeConfig,
    raft::VoteRequest,
    type_config::alias::{LeaderIdOf, LogIdOf, TermOf, VoteOf},
    vote::{RaftLeaderId, RaftTerm, RaftVote},
};

/// Creates the inquiry of the member `me`: a pre-vote request of a candidate without a log in term 0, in which no election takes place.
///
/// A pre-vote changes nothing at the receiver, and the response contains the receiver's last log id and its vote.
pub(super) fn inquiry<C: RaftTypeConfig<NodeId = u64>>(me: u64) -> VoteRequest<C> {
    let candidate = LeaderIdOf::<C>::new(TermOf::<C>::default(), me);
    VoteRequest::new(VoteOf::<C>::from_leader_id(candidate, false), None)
}

/// Creates a pre-vote request with a newer term and a newer log than the leader has. The leader
/// rejects it only while its lease is valid, that is, while a majority answers it.
pub(super) fn lease_inquiry<C: RaftTypeConfig<NodeId = u64>>(
    me: u64,
    leader: &LeaderIdOf<C>,
) -> VoteRequest<C> {
    let candidate = LeaderIdOf::<C>::new(leader.term().next(), me);
    let last = LogIdOf::<C>::new(candidate.to_committed(), 0);
    VoteRequest::new(VoteOf::<C>::from_leader_id(candidate, false), Some(last))
}

/// Returns whether a pre-vote request is an inquiry, and not part of an election.
pub(super) fn is_inquiry<C: RaftTypeConfig<NodeId = u64>>(request: &VoteRequest<C>) -> bool {
    request.vote.leader_id().term() == TermOf::<C>::default()
}
