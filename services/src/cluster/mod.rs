//! `blixard.cluster.v1.ClusterService`: lists and changes the members of a cluster, and admits nodes and clients with tokens.
//!
//! This module contains the trait [`ClusterAdmin`], its client and its messages. The node implements the trait for its Raft
//! engine.

mod api;
mod messages;

pub use api::{ClusterAdmin, ClusterAdminClient, ClusterAdminServer, ClusterAdminService};
pub use messages::{
    AddResponse, BackUpResponse, BackupContent, BackupFile, BackupPart, Client,
    CreateTokenResponse, ForwardResponse, JoinResponse, ListResponse, Member, MemberReachability,
    MemberStatus, NewMember, NewPeer, NewToken, NodeSettings, Operation, Outcome, PeerRole,
    RemoveResponse, ReplaceResponse, RevokeResponse, TokenRecord, TokenUse, TransferResponse,
};
