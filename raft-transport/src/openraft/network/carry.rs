//! [`Carry`]: the transport interface of the engine's network.

use std::{any::Any, future::Future, io, sync::Arc, time::Duration};

use blixard_rpc::Status;
use futures_util::Stream;
use tokio::sync::mpsc;

use super::source::Source;
use crate::{
    Ask, Class, MemberId, OutgoingSnapshot, Peer, RaftMessage, SendError, Standing, Transport,
    openraft::snapshot_file::SnapshotFile,
};

/// Sends the engine's requests to other members. [`Transport`] is the usual implementation.
pub trait Carry: Clone + Send + Sync + 'static {
    /// Responses of an append stream.
    type Appends: Stream<Item = Result<RaftMessage, SendError>> + Send + Unpin + 'static;

    /// Sends a request to a member. Waits for the response for at most `within`.
    fn ask(
        &self,
        to: MemberId,
        ask: Ask,
        message: RaftMessage,
        within: Duration,
    ) -> impl Future<Output = Result<RaftMessage, SendError>> + Send;

    /// Opens a stream of append requests. The responses arrive in the order of the requests.
    ///
    /// Dropping the responses ends the stream. If a response is overdue, the stream of responses ends with an error.
    fn append(
        &self,
        to: MemberId,
        requests: mpsc::Receiver<RaftMessage>,
    ) -> impl Future<Output = Result<Self::Appends, SendError>> + Send;

    /// Sends a snapshot. An interrupted upload of the same snapshot resumes.
    fn snapshot(
        &self,
        to: MemberId,
        head: RaftMessage,
        snapshot: SnapshotFile,
    ) -> impl Future<Output = Result<RaftMessage, SendError>> + Send;

    /// Returns whether the member is known to be unreachable for messages of this class.
    fn is_down(&self, to: MemberId, class: Class) -> bool {
        let _ = (to, class);
        false
    }

    /// Returns the time that a distant member may take to open a stream of append requests.
    fn patience(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the state of the engine that the transport serves.
    #[doc(hidden)]
    fn adapter_state(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }
}

impl Carry for Transport {
    type Appends = crate::Appends;

    async fn ask(
        &self,
        to: MemberId,
        ask: Ask,
        message: RaftMessage,
        within: Duration,
    ) -> Result<RaftMessage, SendError> {
        member(self, to)?.ask(ask, message, within).await
    }

    async fn append(
        &self,
        to: MemberId,
        mut requests: mpsc::Receiver<RaftMessage>,
    ) -> Result<crate::Appends, SendError> {
        let requests = futures_util::stream::poll_fn(move |cx| requests.poll_recv(cx));
        member(self, to)?.append(requests).await
    }

    async fn snapshot(
        &self,
        to: MemberId,
        head: RaftMessage,
        snapshot: SnapshotFile,
    ) -> Result<RaftMessage, SendError> {
        let unreadable = |error: io::Error| {
            SendError::Failed(Status::aborted(format!(
                "the snapshot cannot be read: {error}"
            )))
        };
        let mut id = snapshot.id().map_err(unreadable)?;
        if !snapshot.has_our_format().map_err(unreadable)? {
            // The last bytes are no checksum, and the content may be the same at another entry.
            id += &blake3::hash(&head.payload).to_hex();
        }
        let total_bytes = snapshot.len_bytes().map_err(unreadable)?;
        let source = Source::new(snapshot);
        let outgoing = OutgoingSnapshot {
            id,
            term: head.term,
            payload: head.payload,
            total_bytes,
            source,
        };
        member(self, to)?.snapshot(outgoing).await
    }

    fn is_down(&self, to: MemberId, class: Class) -> bool {
        self.peer(to)
            .is_some_and(|peer| peer.standing(class) == Standing::Down)
    }

    fn patience(&self) -> Duration {
        self.config().election_timeout * 2
    }

    fn adapter_state(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        self.shared().sink()?.adapter_state()
    }
}

/// Returns the handle of a member.
///
/// # Errors
/// Returns [`SendError::Unreachable`] if the transport does not know the member.
fn member(transport: &Transport, id: MemberId) -> Result<Peer, SendError> {
    transport.peer(id).ok_or_else(|| {
        SendError::Unreachable(Status::unavailable(format!(
            "the transport does not know member {id}"
        )))
    })
}
