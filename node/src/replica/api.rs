//! The service that clients use: keys and values, the status of a node, and commands for the demonstration.

use blixard_rpc::{RpcError, Status, iroh_service, message};

/// Result of reading a key.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// Value of the key, if it exists.
    pub value: Option<String>,
}

/// Status of a node.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeStatus {
    /// Id of the node.
    pub id: u64,
    /// Role of the node: leader, follower, candidate or learner.
    pub role: String,
    /// Current term.
    pub term: u64,
    /// Id of the leader, if the node knows it.
    pub leader: Option<u64>,
    /// Ids of the voters, as far as the node knows.
    pub voters: Vec<u64>,
    /// Index of the last entry in the log.
    pub last: Option<u64>,
    /// Index of the last committed entry.
    pub committed: Option<u64>,
    /// Index of the last applied entry.
    pub applied: Option<u64>,
    /// Index of the last entry in the snapshot.
    pub snapshot: Option<u64>,
    /// Transport for messages to other members: `iroh`, `dual` or `grpc`.
    pub mode: String,
    /// Status of the other members, as seen by this node.
    pub peers: Vec<PeerStatus>,
}

/// Status of a member, as seen by another node.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PeerStatus {
    /// Id of the member.
    pub id: u64,
    /// Index up to which the logs are known to match. Only the leader knows it.
    pub matched: Option<u64>,
    /// Transport that currently carries messages to the member.
    pub over: String,
    /// Classes of messages, in order of decreasing priority.
    pub classes: Vec<ClassStatus>,
}

/// Status of one class of messages to a member.
#[message]
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClassStatus {
    /// Name of the class.
    pub class: String,
    /// Health of the connection: up, suspect or down.
    pub health: String,
    /// Last round-trip time in microseconds.
    pub round_trip_micros: Option<u64>,
}

/// Reasons why a request fails.
#[derive(Clone, Debug, RpcError)]
#[rpc(package = "raft_cluster.v1")]
pub enum KvError {
    /// Another node is the leader. The request was not applied.
    #[rpc(code = "FAILED_PRECONDITION", message = "not the leader")]
    NotLeader {
        /// Id of the leader, if it is known.
        leader: Option<u64>,
    },
    /// The request may have been applied, or may still be applied.
    #[rpc(code = "UNKNOWN", message = "it may have been done: {reason}")]
    Unclear {
        /// Reason why the result is not known.
        reason: String,
    },
    /// All other errors.
    #[rpc(status)]
    Other(Status),
}

/// A node of the cluster.
#[iroh_service(package = "raft_cluster.v1")]
pub trait Node {
    /// Sets a key. The response confirms that a majority of the members has stored the value on disk.
    async fn put(&self, key: String, value: String) -> Result<u64, KvError>;
    /// Reads the current value of a key. The leader confirms its leadership before it responds.
    async fn get(&self, key: String) -> Result<Found, KvError>;
    /// Reads the value of a key in the local copy of this member, which may be outdated.
    #[rpc(idempotent)]
    async fn local(&self, key: String) -> Result<Found, KvError>;
    /// Returns the status of the node.
    #[rpc(idempotent)]
    async fn status(&self) -> Result<NodeStatus, KvError>;
    /// Forms a cluster from these members. Needed once, on one of the members.
    async fn begin(&self, #[tag(1)] members: Vec<u64>) -> Result<(), KvError>;
    /// Sets the voters of the cluster.
    async fn voters(&self, #[tag(1)] members: Vec<u64>) -> Result<(), KvError>;
    /// Replaces a member that has lost its data folder by the node that now runs under its id. Returns when the node has
    /// all data.
    async fn replace(&self, _id: u64) -> Result<(), KvError> {
        let message = "this node cannot replace members";
        Err(KvError::Other(Status::unimplemented(message)))
    }
    /// Transfers leadership to another member.
    async fn transfer(&self, to: u64) -> Result<(), KvError>;
    /// Takes a snapshot and deletes the log before it.
    async fn snapshot(&self) -> Result<(), KvError>;
    /// Sets the transport for messages to other members: `iroh`, `dual` or `grpc`.
    async fn carry(&self, mode: String) -> Result<(), KvError>;
}
