//! [`Courier`]: sends the engine's messages, and receives messages for the engine.

use std::{fmt, io::Cursor, sync::Arc};

use crate::{
    Class, Dropped, Engine, Event, MemberId, OutgoingSnapshot, Peer, RaftMessage, ReceivedSnapshot,
    Standing, Transport,
};
use blixard_rpc::{Result, Status, status::OneLine};
use raft::{
    SnapshotStatus,
    eraftpb::{Message, MessageType},
};

use super::{
    input::{Inputs, MessageQueues, Notices},
    wire::{decode, encode},
};

/// Sends the engine's messages with [`send`](Self::send), and receives messages for the engine.
///
/// Serve the courier with [`Transport::server`](crate::Transport::server).
pub struct Courier {
    transport: Transport,
    queues: MessageQueues,
    notices: Arc<Notices>,
}

impl Courier {
    /// Creates a courier, and the queue of inputs for the engine.
    #[must_use]
    pub fn new(transport: Transport) -> (Arc<Self>, Inputs) {
        let (queues, notices, inputs) = Inputs::new();
        let courier = Self {
            transport,
            queues,
            notices,
        };
        (Arc::new(courier), inputs)
    }

    /// Sends messages without waiting. [`Inputs`] reports messages that could not be sent.
    ///
    /// Pass the messages of a [`Ready`](raft::Ready) immediately, and its persisted messages after the entries are persisted.
    ///
    /// # Panics
    /// Panics outside a Tokio runtime, because tasks send the messages and upload the snapshots. An application that runs the engine on its
    /// own thread must enter the runtime first, for example with `tokio::runtime::Handle::enter`.
    pub fn send(&self, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            let to = message.to;
            let Some(peer) = self.transport.peer(to) else {
                self.report_lost(to, message.get_msg_type());
                continue;
            };
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.upload(peer, message);
            } else {
                self.send_one(&peer, message);
            }
        }
    }

    fn send_one(&self, peer: &Peer, message: Message) {
        let (kind, term) = (message.get_msg_type(), message.term);
        let class = class(kind);
        // A heartbeat with a context belongs to a read request, and must not be replaced by a newer heartbeat.
        let replaces = matches!(
            kind,
            MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse
        ) && message.get_context().is_empty();
        let sent = encode(message).map_err(Into::into).and_then(|payload| {
            let message = RaftMessage::new(term, payload);
            if replaces {
                peer.send_heartbeat(kind as u64, message)
            } else {
                peer.send(class, message)
            }
        });
        if let Err(error) = sent {
            tracing::debug!(peer = peer.id(), ?kind, error = %OneLine(&error), "a message was not sent");
            self.report_lost(peer.id(), kind);
        }
    }

    fn upload(&self, peer: Peer, mut message: Message) {
        let data = message.mut_snapshot().take_data();
        let (term, metadata) = (message.term, message.get_snapshot().get_metadata());
        let snapshot = encode(message.clone()).map(|payload| OutgoingSnapshot {
            // The hash is part of the id because two members may encode the state at the same index differently.
            id: format!(
                "{}-{}-{}",
                metadata.term,
                metadata.index,
                blake3::hash(&data)
            ),
            term,
            payload,
            total_bytes: data.len() as u64,
            source: Cursor::new(data),
        });
        let notices = Arc::clone(&self.notices);
        tokio::spawn(async move {
            let sent = match snapshot {
                Ok(snapshot) => peer.snapshot(snapshot).await.map(drop),
                Err(status) => Err(status.into()),
            };
            let status = match sent {
                Ok(()) => SnapshotStatus::Finish,
                Err(error) => {
                    tracing::debug!(peer = peer.id(), error = %OneLine(&error), "a snapshot was not sent");
                    SnapshotStatus::Failure
                }
            };
            notices.snapshot(peer.id(), status);
        });
    }

    /// Reports a lost message to the engine, which might otherwise wait for a response that never arrives.
    fn report_lost(&self, to: MemberId, kind: MessageType) {
        if kind == MessageType::MsgSnapshot {
            self.notices.snapshot(to, SnapshotStatus::Failure);
        } else {
            self.notices.unreachable(to);
        }
    }

    /// Checks a message and queues it for the engine.
    ///
    /// # Errors
    /// Returns an error if the message names another sender or receiver, or if the engine has stopped.
    async fn enqueue(&self, from: MemberId, message: Message, bytes: usize) -> Result<()> {
        // A follower forwards these messages to the leader on behalf of another member.
        let is_allowed = message.from == from
            || matches!(
                message.get_msg_type(),
                MessageType::MsgTransferLeader
                    | MessageType::MsgPropose
                    | MessageType::MsgReadIndex
            );
        if !is_allowed || message.to != self.transport.id() {
            tracing::warn!(
                from,
                says = message.from,
                to = message.to,
                "refused a message that a member sent in the name of another member"
            );
            return Err(Status::permission_denied(format!(
                "member {from} sends a message from {} to {}",
                message.from, message.to
            )));
        }
        let queues = self.queues.of(class(message.get_msg_type()));
        if queues.send(message, bytes).await {
            Ok(())
        } else {
            Err(Status::unavailable("the engine has stopped"))
        }
    }
}

impl Engine for Courier {
    async fn deliver(&self, from: MemberId, _: Class, messages: Vec<RaftMessage>) -> Result<()> {
        for message in messages {
            let bytes = message.payload.len();
            self.enqueue(from, decode(message.payload)?, bytes).await?;
        }
        Ok(())
    }

    /// Responds as soon as the engine has received the snapshot. The engine reports the installation in a separate message.
    async fn snapshot(&self, from: MemberId, received: ReceivedSnapshot) -> Result<RaftMessage> {
        let mut message = decode(received.payload().clone())?;
        if message.get_msg_type() != MessageType::MsgSnapshot {
            return Err(Status::invalid_argument(
                "the payload of a snapshot must be a message of the type MsgSnapshot",
            ));
        }
        let data = tokio::fs::read(received.path()).await.map_err(|error| {
            Status::internal(format!("the received snapshot cannot be read: {error}"))
        })?;
        let bytes = data.len();
        message.mut_snapshot().set_data(data.into());
        self.enqueue(from, message, bytes).await?;
        Ok(RaftMessage::default())
    }

    fn event(&self, event: Event) {
        match event {
            // A newer heartbeat contains the same information.
            Event::Dropped {
                reason: Dropped::Superseded,
                ..
            } => {}
            Event::Dropped { peer, .. }
            | Event::Standing {
                peer,
                standing: Standing::Down,
                ..
            } => self.notices.unreachable(peer),
            Event::Standing { .. } => {}
        }
    }
}

impl fmt::Debug for Courier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Courier")
            .field("me", &self.transport.id())
            .finish_non_exhaustive()
    }
}

/// Returns the class of a message.
const fn class(kind: MessageType) -> Class {
    match kind {
        MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse
        | MessageType::MsgTransferLeader
        | MessageType::MsgTimeoutNow => Class::Election,
        MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse => Class::Heartbeat,
        _ => Class::LogAppend,
    }
}

#[cfg(test)]
mod tests {
    use blixard_rpc::Code;
    use futures_util::FutureExt as _;

    use super::*;
    use crate::{Network, TransportConfig, tikv::Input};

    fn message(kind: MessageType, from: MemberId, to: MemberId) -> Message {
        let mut message = Message::default();
        message.set_msg_type(kind);
        (message.from, message.to, message.term) = (from, to, 3);
        message
    }

    fn bytes(message: Message) -> RaftMessage {
        RaftMessage::new(message.term, encode(message).unwrap())
    }

    fn new_courier() -> (Arc<Courier>, Inputs) {
        let config = TransportConfig::new("orders", 1);
        // The channel function panics when it is called, because these tests open no connection.
        let network = Network::new().custom(|_, _| unreachable!("the test opens no connection"));
        let transport = Transport::new(config, network).unwrap();
        Courier::new(transport)
    }

    #[tokio::test]
    async fn urgent_messages_come_first_and_forged_senders_are_refused() {
        let (courier, mut inputs) = new_courier();
        let kinds = [
            MessageType::MsgAppend,
            MessageType::MsgHeartbeat,
            MessageType::MsgRequestVote,
        ];
        for kind in kinds {
            let messages = vec![bytes(message(kind, 2, 1))];
            courier
                .deliver(2, Class::LogAppend, messages)
                .await
                .unwrap();
        }
        for (from, to) in [(3, 1), (2, 3)] {
            let messages = vec![bytes(message(MessageType::MsgAppend, from, to))];
            let refused = courier
                .deliver(2, Class::LogAppend, messages)
                .await
                .unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        }
        for kind in kinds.into_iter().rev() {
            assert_eq!(
                inputs.try_next(),
                Some(Input::Message(Box::new(message(kind, 2, 1))))
            );
        }
        assert_eq!(inputs.try_next(), None);
        drop(courier);
        assert_eq!(inputs.next().await, None);
    }

    #[tokio::test]
    async fn a_blocked_engine_limits_the_size_of_queued_messages() {
        let (courier, mut inputs) = new_courier();
        let mut long = message(MessageType::MsgPropose, 2, 1);
        long.set_context(vec![0; 1024 * 1024].into());
        let deliver = || courier.deliver(2, Class::LogAppend, vec![bytes(long.clone())]);
        let mut taken = 0;
        while deliver().now_or_never().is_some() {
            taken += 1;
        }
        assert_eq!(
            taken, 31,
            "32 MiB hold 31 messages of slightly more than 1 MiB"
        );
        assert!(inputs.try_next().is_some());
        deliver().await.unwrap();
    }

    #[tokio::test]
    async fn a_follower_may_forward_requests() {
        let (courier, mut inputs) = new_courier();
        for kind in [
            // The engine sets the future leader as the sender of this message.
            MessageType::MsgTransferLeader,
            MessageType::MsgPropose,
            MessageType::MsgReadIndex,
        ] {
            let asked = message(kind, 3, 1);
            let messages = vec![bytes(asked.clone())];
            courier.deliver(2, class(kind), messages).await.unwrap();
            assert_eq!(inputs.try_next(), Some(Input::Message(Box::new(asked))));
        }
    }

    #[tokio::test]
    async fn a_superseded_heartbeat_is_not_reported_as_lost() {
        let (courier, mut inputs) = new_courier();
        for (reason, expected) in [
            (Dropped::Superseded, None),
            (Dropped::Cut, Some(Input::Unreachable(2))),
        ] {
            courier.event(Event::Dropped {
                peer: 2,
                class: Class::Heartbeat,
                messages: 1,
                reason,
            });
            assert_eq!(inputs.try_next(), expected, "{reason:?}");
        }
    }

    #[tokio::test]
    async fn the_engine_learns_about_messages_that_cannot_be_sent() {
        let (courier, mut inputs) = new_courier();
        courier.send([
            message(MessageType::MsgAppend, 1, 2),
            message(MessageType::MsgSnapshot, 1, 2),
        ]);
        assert_eq!(
            inputs.next().await,
            Some(Input::Snapshot(2, SnapshotStatus::Failure))
        );
        assert_eq!(inputs.next().await, Some(Input::Unreachable(2)));
        // Repeated notices about an unreachable member are merged, and need no additional memory.
        for _ in 0..100 {
            courier.send([message(MessageType::MsgAppend, 1, 2)]);
            courier.send([message(MessageType::MsgSnapshot, 1, 2)]);
        }
        assert_eq!(
            inputs.try_next(),
            Some(Input::Snapshot(2, SnapshotStatus::Failure))
        );
        assert_eq!(inputs.try_next(), Some(Input::Unreachable(2)));
        assert_eq!(inputs.try_next(), None);
    }
}
