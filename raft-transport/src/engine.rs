//! [`Engine`]: the interface between the transport and a Raft engine.

use std::{
    any::Any,
    future::{Future, ready},
    sync::Arc,
};

use blixard_rpc::{Result, Status, Streaming};
use blixard_services::raft::RaftMessage;

use crate::{class::Class, health::Standing, member::MemberId, snapshot::ReceivedSnapshot};

/// Kind of a request that has a single response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ask {
    /// Requests a vote.
    Vote,
    /// Asks whether the member would vote for the sender.
    PreVote,
    /// Tells the member to start an election immediately.
    TransferLeader,
    /// Announces that the leader is alive.
    Heartbeat,
}

impl Ask {
    /// Returns the class of the request.
    #[must_use]
    pub const fn class(self) -> Class {
        match self {
            Self::Vote | Self::PreVote | Self::TransferLeader => Class::Election,
            Self::Heartbeat => Class::Heartbeat,
        }
    }
}

/// Raft engine that receives requests and messages from the transport.
///
/// `from` is always an authenticated member of the cluster. The transport refuses all other callers before the engine is called.
///
/// An engine that sends requests and awaits responses implements `ask` and `append`. An engine that sends one-way messages implements
/// `deliver`. Both kinds implement `snapshot`. The default implementations return `UNIMPLEMENTED`. Responses may set their term to zero.
///
/// An engine that sends through a [`Peer`](crate::Peer) must observe these rules:
///
/// - Request a new `Peer` from the transport for each election, stream or snapshot.
/// - When an append stream ends, open a new one that starts at the follower's last log index. Streams also end when the mode changes.
/// - Report the result of [`Peer::snapshot`](crate::Peer::snapshot) to the engine, which may otherwise wait for it indefinitely. If the
///   engine creates a message for the snapshot, send this message as the `payload` of the [`OutgoingSnapshot`](crate::OutgoingSnapshot).
/// - Refuse commands that exceed [`MAX_PAYLOAD_BYTES`](crate::MAX_PAYLOAD_BYTES), including the data that the engine adds. Once such a
///   command is in the log, neither it nor any later entry can be replicated.
pub trait Engine: Send + Sync + 'static {
    /// Answers a single request. The caller waits at most one election timeout.
    ///
    /// # Errors
    /// Returns an error if the engine cannot answer, for example because it is shutting down. A refusal by Raft rules is a normal response.
    fn ask(
        &self,
        from: MemberId,
        ask: Ask,
        request: RaftMessage,
    ) -> impl Future<Output = Result<RaftMessage>> + Send {
        let _ = (from, request);
        ready(Err(Status::unimplemented(format!(
            "the engine does not support {ask:?} requests"
        ))))
    }

    /// Answers requests to append log entries. The engine must return one response per request, in the order of the requests.
    ///
    /// The request stream ends when the leader closes it, or fails. After a failure, the requests that were not yet read are lost.
    ///
    /// # Errors
    /// Returns an error if the engine cannot take requests.
    fn append(
        &self,
        from: MemberId,
        requests: Streaming<RaftMessage>,
    ) -> impl Future<Output = Result<Streaming<RaftMessage>>> + Send {
        let _ = (from, requests);
        ready(Err(Status::unimplemented(
            "the engine does not support append streams",
        )))
    }

    /// Installs a complete snapshot whose hashes were verified. The engine responds after the snapshot is installed.
    ///
    /// # Errors
    /// Returns an error if the engine cannot install the snapshot.
    fn snapshot(
        &self,
        from: MemberId,
        snapshot: ReceivedSnapshot,
    ) -> impl Future<Output = Result<RaftMessage>> + Send {
        let _ = (from, snapshot);
        ready(Err(Status::unimplemented(
            "the engine does not support snapshots",
        )))
    }

    /// Takes messages of one class, in the order in which they were sent.
    ///
    /// The transport delivers the next messages after this method has returned, so a slow engine slows its peers down.
    ///
    /// # Errors
    /// Returns an error if the engine cannot take messages. The transport then closes the stream.
    fn deliver(
        &self,
        from: MemberId,
        class: Class,
        messages: Vec<RaftMessage>,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (from, class, messages);
        ready(Err(Status::unimplemented(
            "the engine does not support one-way messages",
        )))
    }

    /// Receives an event from the transport. The implementation must not block.
    fn event(&self, event: Event) {
        let _ = event;
    }

    /// Answers the leader's question whether this member can read some commands. An engine that wraps another one passes the call on.
    ///
    /// # Errors
    /// Returns `UNIMPLEMENTED` if the engine cannot tell. The leader then accepts commands without the confirmation of this member.
    fn check(
        &self,
        from: MemberId,
        question: RaftMessage,
    ) -> impl Future<Output = Result<RaftMessage>> + Send {
        let _ = (from, question);
        ready(Err(Status::unimplemented(
            "the engine does not check commands",
        )))
    }

    /// Returns state that the sending side of an adapter needs. That side is created before the engine, and knows only the transport.
    #[doc(hidden)]
    fn adapter_state(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }
}

/// Event that the transport reports to the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Queued messages to a peer were dropped.
    Dropped {
        /// Receiver of the messages.
        peer: MemberId,
        /// Class of the messages.
        class: Class,
        /// Number of dropped messages.
        messages: usize,
        /// Reason for dropping the messages.
        reason: Dropped,
    },
    /// The standing of a peer has changed. A peer that is [`Down`](Standing::Down) is unreachable: an engine that pipelines entries before
    /// they are acknowledged should stop and probe the peer.
    Standing {
        /// Peer whose standing has changed.
        peer: MemberId,
        /// Class to which the standing applies.
        class: Class,
        /// New standing.
        standing: Standing,
    },
}

/// Reason for dropping messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Dropped {
    /// The queue was full.
    Full,
    /// The messages were too old to be useful.
    Stale,
    /// A newer heartbeat has replaced the message.
    Superseded,
    /// The stream failed before the messages were acknowledged. The peer may or may not have received them.
    Cut,
    /// The peer is down. The engine has received an [`Event::Standing`].
    Down,
    /// The peer was removed from the members, or the transport was dropped.
    Removed,
}

impl Dropped {
    /// All reasons.
    pub const ALL: [Self; 6] = [
        Self::Full,
        Self::Stale,
        Self::Superseded,
        Self::Cut,
        Self::Down,
        Self::Removed,
    ];

    /// Returns the name of the reason in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Stale => "stale",
            Self::Superseded => "superseded",
            Self::Cut => "cut",
            Self::Down => "down",
            Self::Removed => "removed",
        }
    }
}
