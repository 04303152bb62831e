//! Types of openraft in the type configuration [`Types`](crate::openraft::Types).

use openraft::{BasicNode, impls, vote::RaftLeaderId};

use crate::openraft::conversions;

pub(crate) type LeaderId = impls::leader_id_std::LeaderId<u64, u64>;
pub(crate) type Vote = impls::Vote<LeaderId>;
pub(crate) type Committed = <LeaderId as RaftLeaderId>::Committed;
pub(crate) type LogId = openraft::LogId<Committed>;
pub(crate) type Entry<D> = impls::Entry<Committed, conversions::Payload<D>>;
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
pub(crate) type StoredMembership = conversions::StoredMembership<Committed>;
pub(crate) type SnapshotMeta = conversions::SnapshotMeta<Committed>;
