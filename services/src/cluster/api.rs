//! Declares the service trait of `blixard.cluster.v1.ClusterService`.

use blixard_rpc::{Context, Result, Streaming, iroh_service};

use super::messages::{
    AddResponse, BackUpResponse, BackupContent, CreateTokenResponse, ForwardResponse, JoinResponse,
    ListResponse, NewMember, NewPeer, NewToken, Operation, RemoveResponse, ReplaceResponse,
    RevokeResponse, TransferResponse,
};

/// Lists and changes the members of a cluster, and admits nodes and clients.
///
/// Every member accepts the calls and forwards them to the leader. Without a leader, they fail with `UNAVAILABLE`. A call is answered after
/// a majority of the members has stored the change. Calls that change members are idempotent: repeating a call succeeds, with `changed` set
/// to `false`.
#[iroh_service(package = "blixard.cluster.v1", name = "ClusterService")]
pub trait ClusterAdmin {
    /// Returns the members of the cluster, the nodes that have joined but do not run yet, and the clients that have joined.
    #[rpc(idempotent)]
    async fn list(&self) -> Result<ListResponse>;

    /// Adds a running node to the cluster. The node replicates the log as a learner first, and then becomes a voter.
    ///
    /// If the node has joined with a token, its id is sufficient. Such a node also adds itself when it starts. Fails with
    /// `ALREADY_EXISTS` if the id belongs to another node.
    #[rpc(idempotent, max_message = "64 KiB", deadline = "60s")]
    async fn add(&self, #[tag(1)] member: NewMember) -> Result<AddResponse>;

    /// Removes a member from the cluster. Its key loses its roles on all nodes. A leader transfers its leadership before it is removed.
    ///
    /// Fails with `FAILED_PRECONDITION` if the member is the only voter.
    #[rpc(idempotent, max_message = "64 KiB", deadline = "60s")]
    async fn remove(&self, #[tag(1)] id: u64) -> Result<RemoveResponse>;

    /// Replaces a member that has lost its data and runs with an empty folder. The member receives the data from the leader and then votes
    /// again.
    ///
    /// Fails with `FAILED_PRECONDITION` if the member does not respond. To replace it by another machine, create a token with its id and
    /// `replace`.
    #[rpc(idempotent, max_message = "64 KiB", deadline = "60s")]
    async fn replace(&self, #[tag(1)] id: u64) -> Result<ReplaceResponse>;

    /// Transfers the leadership to another voter, and waits until it leads.
    #[rpc(idempotent, max_message = "64 KiB", deadline = "60s")]
    async fn transfer(&self, #[tag(1)] id: u64) -> Result<TransferResponse>;

    /// Removes the roles of a client on all nodes, also if access files list the client. `client` is its name or its key.
    #[rpc(idempotent, max_message = "64 KiB")]
    async fn revoke(&self, #[tag(1)] client: String) -> Result<RevokeResponse>;

    /// Creates a token with which one node or client can join the cluster.
    /// The token ends early if the caller loses the role admin.
    ///
    /// Fails with `ALREADY_EXISTS` if the token is for a node whose id is in use, unless `replace` is set.
    #[rpc(max_message = "64 KiB")]
    async fn create_token(&self, #[tag(1)] token: NewToken) -> Result<CreateTokenResponse>;

    /// Admits the holder of a token. The caller connects over iroh with the secret key in the token, and needs no role.
    ///
    /// A token works once. Fails with `FAILED_PRECONDITION` if the token has expired, and with
    /// `ALREADY_EXISTS` if it was used. A peer that has lost the response repeats the call on a
    /// connection with its own key, `peer.key`. Until the token expires, this returns the same
    /// admission with a new certificate.
    #[rpc(idempotent, max_message = "64 KiB", deadline = "30s")]
    async fn join(&self, cx: &Context, #[tag(1)] peer: NewPeer) -> Result<JoinResponse>;

    /// Reads data for a backup. The response contains files, each of which begins with its name and ends with its size.
    ///
    /// Only the leader returns the replicated data, which then contains every write that was acknowledged before the call. Other members
    /// fail with `UNAVAILABLE`. Each node returns its own machines.
    #[rpc(max_message = "1 MiB")]
    async fn back_up(&self, #[tag(1)] content: BackupContent) -> Result<Streaming<BackUpResponse>>;

    /// Performs an operation on the leader for a caller whose permission another member has checked. Only members may call this method.
    /// Nodes that have joined use it to become members.
    ///
    /// Fails with `UNAVAILABLE` if this member is not the leader.
    #[rpc(idempotent, max_message = "1 MiB", deadline = "60s")]
    async fn forward(
        &self,
        cx: &Context,
        #[tag(1)] operation: Operation,
    ) -> Result<ForwardResponse>;
}
