//! Declares the service trait of `blixard.raft.v1.RaftService`.

use blixard_rpc::{Context, Result, Status, Streaming, iroh_service};

use super::messages::{
    MessageBatch, MessageReceipt, RaftMessage, RaftRequest, SnapshotPart, SnapshotProgress,
};

/// Carries the messages that the members of a Raft cluster exchange.
///
/// Every method fails with `PERMISSION_DENIED` if the caller is not a member or belongs to another cluster, and with
/// `FAILED_PRECONDITION` if the request is addressed to another member. The response of the Raft engine itself is in
/// the payload, with the status `OK`, even if the engine refuses the request.
///
/// The methods with a single response are idempotent, as in Raft: a repeated request gets an equivalent response.
/// Clients may therefore retry a request over another transport.
#[iroh_service(package = "blixard.raft.v1", name = "RaftService")]
pub trait Raft {
    /// Requests a vote in an election.
    #[rpc(idempotent, priority = "critical", max_message = "64 KiB")]
    async fn vote(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage>;

    /// Asks whether the member would grant its vote, before the candidate starts a new term.
    #[rpc(idempotent, priority = "critical", max_message = "64 KiB")]
    async fn pre_vote(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage>;

    /// Transfers leadership to the member, which then starts an election immediately.
    #[rpc(idempotent, priority = "critical", max_message = "64 KiB")]
    async fn transfer_leader(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage>;

    /// Sends a heartbeat of the leader.
    #[rpc(idempotent, priority = "high", max_message = "1 MiB")]
    async fn heartbeat(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage>;

    /// Sends requests to append log entries, in order. One stream stays open for as long as both members run.
    ///
    /// The server returns one response for each request, in the order of the requests. Responses may be grouped into
    /// batches differently from the requests. If either side ends the stream, requests without a response may or may
    /// not have been applied. The leader then determines the position of the follower's log and starts a new stream.
    #[rpc(priority = "normal")]
    async fn append(
        &self,
        cx: &Context,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>>;

    /// Uploads a snapshot. An interrupted upload can be resumed.
    ///
    /// The stream starts with a description of the snapshot. The first response contains the number of bytes that the
    /// member already has. The client continues with the chunks after these bytes, and each chunk is acknowledged
    /// with the new number of bytes. After the client has sent the end and the member has installed the snapshot, the
    /// last response contains the response of the engine.
    ///
    /// Fails with `DATA_LOSS` if a chunk or the whole snapshot does not match its hash.
    #[rpc(priority = "bulk", max_message = "2 MiB")]
    async fn snapshot(
        &self,
        cx: &Context,
        parts: Streaming<SnapshotPart>,
    ) -> Result<Streaming<SnapshotProgress>>;

    /// Sends votes and other election messages, for engines that send messages without waiting for a response.
    ///
    /// Each batch is acknowledged, in order, after the engine has accepted it. The acknowledgement confirms only the
    /// delivery.
    #[rpc(priority = "critical", max_message = "2 MiB")]
    async fn election_messages(
        &self,
        cx: &Context,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>>;

    /// Sends heartbeats, for engines that send messages without waiting for a response. The acknowledgements work as
    /// for `ElectionMessages`.
    #[rpc(priority = "high", max_message = "2 MiB")]
    async fn heartbeat_messages(
        &self,
        cx: &Context,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>>;

    /// Sends log entries, for engines that send messages without waiting for a response. The acknowledgements work as
    /// for `ElectionMessages`.
    #[rpc(priority = "normal")]
    async fn append_messages(
        &self,
        cx: &Context,
        batches: Streaming<MessageBatch>,
    ) -> Result<Streaming<MessageReceipt>>;

    /// Asks whether the member can read the commands that the leader is about to accept. Fails with `UNIMPLEMENTED` if
    /// the engine cannot tell.
    #[rpc(idempotent, priority = "normal")]
    async fn check(&self, cx: &Context, request: RaftRequest) -> Result<RaftMessage> {
        let _ = (cx, request);
        Err(Status::unimplemented("the member does not check commands"))
    }
}
