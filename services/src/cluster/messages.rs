//! Messages of `blixard.cluster.v1`.

use std::time::{Duration, SystemTime};

use blixard_rpc::message;
use bytes::Bytes;

/// Members of a cluster, as the leader knows them.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListResponse {
    /// Id of the leader. Unset if there is none. The member that was called then describes the cluster as far as it knows it.
    pub leader: Option<u64>,
    /// Members, and nodes that have joined but do not run yet, sorted by id.
    pub members: Vec<Member>,
    /// Clients that have joined with a token. Access files can list further clients.
    pub clients: Vec<Client>,
}

/// A client that has joined the cluster.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    /// Name of the client, which the cluster has chosen.
    pub name: String,
    /// Role of the client.
    pub role: PeerRole,
    /// Ed25519 public key of the client, as 64 hexadecimal digits.
    pub key: String,
}

/// A member of a cluster.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Id of the member.
    pub id: u64,
    /// Role of the member in the cluster.
    pub status: MemberStatus,
    /// Whether the member responds to the leader.
    pub reachable: MemberReachability,
    /// Ed25519 public key of the member, as 64 hexadecimal digits.
    pub key: String,
    /// IP address and port for iroh. Empty if the member does not serve iroh.
    pub iroh: String,
    /// URL for gRPC. Empty if the member does not serve gRPC.
    pub grpc: String,
    /// SHA-256 hash of the public key in the member's certificate, in hexadecimal digits. Empty if the certificate belongs to `key`.
    pub tls: String,
    /// Id of the member's data folder. Empty if it is not known.
    pub store: String,
}

/// Role of a member in its cluster.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum MemberStatus {
    /// The status was not set.
    #[default]
    Unspecified = 0,
    /// The member is the leader.
    Leader = 1,
    /// The member votes.
    Voter = 2,
    /// The member replicates the log but does not vote.
    Learner = 3,
    /// The node has joined with a token, but has not started yet.
    Joined = 4,
    /// A status that this version does not know.
    #[unknown]
    Other(i32),
}

/// Whether a member responds to the leader.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum MemberReachability {
    /// The leader has not contacted the member.
    #[default]
    Unspecified = 0,
    /// The member responds, or is the leader.
    Reachable = 1,
    /// The member has been silent for longer than expected.
    Suspect = 2,
    /// The member does not respond.
    Unreachable = 3,
    /// A state that this version does not know.
    #[unknown]
    Other(i32),
}

/// Node to be added to the cluster.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMember {
    /// Id of the node.
    pub id: u64,
    /// Ed25519 public key of the node, as 64 hexadecimal digits. May be empty if the node has joined with a token, as may the addresses.
    pub key: String,
    /// IP address and port for iroh. Empty if the node does not serve iroh.
    pub iroh: String,
    /// URL for gRPC. Empty if the node does not serve gRPC.
    pub grpc: String,
    /// SHA-256 hash of the public key in the node's certificate, in hexadecimal digits. Empty if the certificate belongs to `key`.
    pub tls: String,
}

/// Response to `Add`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddResponse {
    /// Whether the node was not a voter before.
    pub changed: bool,
}

/// Response to `Remove`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoveResponse {
    /// Whether the cluster had this member.
    pub changed: bool,
}

/// Response to `Replace`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplaceResponse {
    /// Whether the member was replaced.
    pub changed: bool,
}

/// Response to `Transfer`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransferResponse {
    /// Whether another member led before.
    pub changed: bool,
}

/// Response to `Revoke`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevokeResponse {
    /// Whether the client had a role before.
    pub changed: bool,
}

/// Role that the holder of a token receives.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum PeerRole {
    /// The role was not set. Requests with this value are rejected.
    #[default]
    Unspecified = 0,
    /// A node of the cluster.
    Node = 1,
    /// A client that may read the state of the nodes.
    Viewer = 2,
    /// A client that may also operate existing resources.
    Operator = 3,
    /// A client that may call all methods for clients.
    Admin = 4,
    /// A role that this version does not know. Requests with this value are rejected.
    #[unknown]
    Other(i32),
}

/// Token to be created.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewToken {
    /// Role that the holder receives.
    pub role: PeerRole,
    /// Time after which the token is rejected. The default is 1 hour. The maximum is 30 days.
    pub valid_for: Option<Duration>,
    /// Id of the new node. By default, the cluster chooses a free id. Only for the role `NODE`.
    pub id: Option<u64>,
    /// Whether the new node replaces the member with this `id`, which is lost.
    pub replace: bool,
}

/// Response to `CreateToken`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateTokenResponse {
    /// The token: one line of text for `node join`. It contains a secret.
    pub token: String,
    /// Time at which the token expires.
    pub expires_at: Option<SystemTime>,
}

/// Holder of a token, as it describes itself.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewPeer {
    /// Ed25519 public key that the peer will use, as 64 hexadecimal digits.
    pub key: String,
    /// Public key of the peer's certificate, in the DER encoding (`SubjectPublicKeyInfo`).
    pub certificate_key: Bytes,
    /// URI by which the certificate proves that its holder also has the key `key`. Empty if the certificate belongs to `key` itself.
    pub key_link: String,
    /// Host name or IP address of a node. Clients leave it empty, like the following fields.
    pub host: String,
    /// IP address and port of a node for iroh.
    pub iroh: String,
    /// URL of a node for gRPC.
    pub grpc: String,
}

/// Admission of the holder of a token.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinResponse {
    /// Role of the peer.
    pub role: PeerRole,
    /// Id of the new node. Unset for clients.
    pub id: Option<u64>,
    /// Name of the cluster.
    pub cluster: String,
    /// Certificate for the peer, in the PEM format.
    pub certificate: String,
    /// Certificate of the cluster's authority, in the PEM format.
    pub authority: String,
    /// Members of the cluster.
    pub members: Vec<Member>,
    /// Further settings of a new node. Unset for clients.
    pub node: Option<NodeSettings>,
}

/// Settings that a new node takes over from the other nodes.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeSettings {
    /// Roles of the peers, in the format of the file `node.access`.
    pub access: String,
    /// Secret key of the cluster's authority, in the PEM format. With this key, the node can admit others. Empty if the cluster has no key.
    pub authority_key: String,
    /// Transport for calls between members: `grpc`, `iroh` or `dual`.
    pub carry: String,
    /// Minimum election timeout of the members.
    pub election_timeout: Option<Duration>,
}

/// Data that a backup contains.
#[message]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum BackupContent {
    /// The content was not set. Requests with this value are rejected.
    #[default]
    Unspecified = 0,
    /// Replicated data of the cluster.
    State = 1,
    /// Machines of the node, with their disks.
    Machines = 2,
    /// Content that this version does not know. Requests with this value are rejected.
    #[unknown]
    Other(i32),
}

/// Response to `BackUp`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackUpResponse {
    /// The next part.
    pub part: BackupPart,
}

/// Part of a backup.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BackupPart {
    /// A file begins.
    File(BackupFile),
    /// Data of the current file.
    Data(Bytes),
    /// Explains what the backup does not contain.
    Notice(String),
    /// The current file is complete, and has this size in bytes.
    End(u64),
    /// A part that this version does not know.
    #[default]
    #[unknown]
    Unknown,
}

/// File of a backup.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[reserved(2, "size_bytes")]
pub struct BackupFile {
    /// Relative path of the file.
    pub path: String,
}

/// Operation that a member forwards to the leader.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Operation {
    /// `List`.
    List,
    /// `Add`.
    Add(NewMember),
    /// `Remove`, with the id of the member.
    Remove(u64),
    /// `Replace`, with the id of the member.
    Replace(u64),
    /// `Transfer`, with the id of the next leader.
    Transfer(u64),
    /// `Revoke`, with the name or the key of the client.
    Revoke(String),
    /// `CreateToken`. The member that was called creates the secret, and forwards only the public key.
    CreateToken(TokenRecord),
    /// `Join`.
    Join(TokenUse),
    /// A node that has joined starts for the first time, and becomes a member. Contains its id.
    Enter(u64),
    /// An operation that this version does not know.
    #[default]
    #[unknown]
    Unknown,
}

/// Token as the cluster stores it.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenRecord {
    /// Public key that belongs to the secret of the token, as 64 hexadecimal digits.
    pub key: String,
    /// The other properties of the token.
    pub token: NewToken,
}

/// Use of a token.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenUse {
    /// Public key that belongs to the secret of the token, as 64 hexadecimal digits. The holder has proved to have the secret.
    /// If the holder repeats its call, this is the key with which it has joined.
    pub key: String,
    /// The holder.
    pub peer: NewPeer,
}

/// Response to `Forward`.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForwardResponse {
    /// Result of the operation.
    pub outcome: Outcome,
}

/// Result of an operation.
#[message]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// The operation succeeded. The value is `true` if it has changed something.
    Done(bool),
    /// Result of `List`.
    List(ListResponse),
    /// Result of `CreateToken`: the time at which the token expires.
    Token(SystemTime),
    /// Result of `Join`.
    Joined(JoinResponse),
    /// A result that this version does not know.
    #[default]
    #[unknown]
    Unknown,
}
