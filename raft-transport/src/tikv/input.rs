//! [`Inputs`]: messages and notices for the engine, in order of priority.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex},
};

use blixard_rpc::status::OneLine;
use raft::{Error, RawNode, SnapshotStatus, Storage, eraftpb::Message};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};

use crate::{Class, MemberId, state::lock};

/// Message or notice for the engine.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A message from a member.
    Message(Box<Message>),
    /// A member is unreachable, or a message to it was lost.
    Unreachable(MemberId),
    /// A snapshot upload to a member has succeeded or failed.
    Snapshot(MemberId, SnapshotStatus),
}

impl Input {
    /// Applies the input to the engine.
    ///
    /// Messages that the engine does not accept are dropped: for example a response from a removed member, or a proposal without a leader.
    ///
    /// # Errors
    /// Returns an error if the engine has failed, usually because of its storage.
    pub fn apply<S: Storage>(self, node: &mut RawNode<S>) -> raft::Result<()> {
        match self {
            Self::Message(message) => {
                let (from, kind) = (message.from, message.get_msg_type());
                match node.step(*message) {
                    Err(
                        error @ (Error::StepLocalMsg
                        | Error::StepPeerNotFound
                        | Error::ProposalDropped),
                    ) => {
                        tracing::debug!(from, ?kind, error = %OneLine(&error), "the engine does not accept a message")
                    }
                    stepped => return stepped,
                }
            }
            Self::Unreachable(member) => node.report_unreachable(member),
            Self::Snapshot(member, status) => node.report_snapshot(member, status),
        }
        Ok(())
    }
}

/// Queue of inputs for the engine. Urgent classes come first, and the messages of a class stay in order.
///
/// The queue is bounded: while the engine takes no inputs, the transport slows the other members down.
#[derive(Debug)]
pub struct Inputs {
    election: mpsc::Receiver<QueuedMessage>,
    heartbeat: mpsc::Receiver<QueuedMessage>,
    log: mpsc::Receiver<QueuedMessage>,
    notices: Arc<Notices>,
}

/// Message with the permit for its size. The permit is released when the engine takes the message.
type QueuedMessage = (Message, OwnedSemaphorePermit);

/// Sending side of the message queues, one per class.
#[derive(Debug)]
pub(super) struct MessageQueues {
    election: Queue,
    heartbeat: Queue,
    log: Queue,
}

/// Sending side of the queue of a class, with limits for the number and the size of messages.
#[derive(Debug)]
pub(super) struct Queue {
    messages: mpsc::Sender<QueuedMessage>,
    room: Arc<Semaphore>,
}

impl Queue {
    fn new() -> (Self, mpsc::Receiver<QueuedMessage>) {
        let (messages, receiver) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let room = Arc::new(Semaphore::new(MAX_QUEUED_KIB));
        (Self { messages, room }, receiver)
    }

    /// Waits for room and queues the message. Returns whether the engine still exists.
    pub(super) async fn send(&self, message: Message, bytes: usize) -> bool {
        // A message that exceeds the whole limit is queued alone.
        let kib = (bytes / 1024 + 1).min(MAX_QUEUED_KIB) as u32;
        let Ok(room) = Arc::clone(&self.room).acquire_many_owned(kib).await else {
            return false;
        };
        self.messages.send((message, room)).await.is_ok()
    }
}

impl MessageQueues {
    pub(super) const fn of(&self, class: Class) -> &Queue {
        match class {
            Class::Election => &self.election,
            Class::Heartbeat => &self.heartbeat,
            // A snapshot belongs to the log, and is delivered in order with it.
            Class::LogAppend | Class::Snapshot => &self.log,
        }
    }
}

/// Notices of the transport, which must not block. Their number is bounded by the number of members.
#[derive(Debug, Default)]
pub(super) struct Notices {
    pending: Mutex<Pending>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Pending {
    unreachable: BTreeSet<MemberId>,
    /// At most one status per member, because the engine sends no second snapshot before it knows the result of the first.
    snapshots: VecDeque<(MemberId, SnapshotStatus)>,
}

impl Notices {
    pub(super) fn unreachable(&self, member: MemberId) {
        lock(&self.pending).unreachable.insert(member);
        self.changed.notify_one();
    }

    pub(super) fn snapshot(&self, member: MemberId, status: SnapshotStatus) {
        {
            let mut pending = lock(&self.pending);
            pending.snapshots.retain(|(known, _)| *known != member);
            pending.snapshots.push_back((member, status));
        }
        self.changed.notify_one();
    }

    fn take(&self) -> Option<Input> {
        let mut pending = lock(&self.pending);
        if let Some((member, status)) = pending.snapshots.pop_front() {
            return Some(Input::Snapshot(member, status));
        }
        pending.unreachable.pop_first().map(Input::Unreachable)
    }
}

impl Inputs {
    pub(super) fn new() -> (MessageQueues, Arc<Notices>, Self) {
        let (election, election_receiver) = Queue::new();
        let (heartbeat, heartbeat_receiver) = Queue::new();
        let (log, log_receiver) = Queue::new();
        let queues = MessageQueues {
            election,
            heartbeat,
            log,
        };
        let notices = Arc::<Notices>::default();
        let inputs = Self {
            election: election_receiver,
            heartbeat: heartbeat_receiver,
            log: log_receiver,
            notices: Arc::clone(&notices),
        };
        (queues, notices, inputs)
    }

    /// Waits for the next input. Returns `None` if the courier was dropped.
    ///
    /// # Cancel safety
    /// This method is cancel safe: no input is lost.
    pub async fn next(&mut self) -> Option<Input> {
        loop {
            if let Some(notices) = self.notices.take() {
                return Some(notices);
            }
            let received = tokio::select! {
                biased;
                // A notice between `take` and this point has stored a permit, so it is not missed.
                () = self.notices.changed.notified() => continue,
                received = self.election.recv() => received,
                received = self.heartbeat.recv() => received,
                received = self.log.recv() => received,
            };
            return received.map(|(message, _)| Input::Message(Box::new(message)));
        }
    }

    /// Returns the next input if one is available.
    pub fn try_next(&mut self) -> Option<Input> {
        if let Some(notices) = self.notices.take() {
            return Some(notices);
        }
        let received = self
            .election
            .try_recv()
            .or_else(|_| self.heartbeat.try_recv());
        let (message, _) = received.or_else(|_| self.log.try_recv()).ok()?;
        Some(Input::Message(Box::new(message)))
    }
}

/// Maximum number of queued messages per class.
const MAX_QUEUED_MESSAGES: usize = 1024;
/// Maximum size of the queued messages per class, in KiB.
const MAX_QUEUED_KIB: usize = 32 * 1024;
