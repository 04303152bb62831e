//! [`Peer`]: the engine's handle for sending to one member. The folder `outbound` implements append streams, messages and uploads.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use blixard_rpc::{Channel, Context, Result, Status};
use blixard_services::raft::{Raft as _, RaftMessage, RaftRequest};
use futures_core::Stream;
use tokio::{
    io::{AsyncRead, AsyncSeek},
    sync::oneshot,
    time::Instant,
};

use crate::{
    class::{Class, Purpose},
    config::TransportConfig,
    engine::{Ask, Dropped},
    error::SendError,
    health::Standing,
    member::MemberId,
    outbound::{self, Appends, check_size, client, failure, outdated},
    schedule::{HeartbeatTurn, queue::Full},
    snapshot::OutgoingSnapshot,
    state::{Handle, PeerState, TransportState, lock},
};

/// Handle for sending to one member. Clones refer to the same member.
///
/// The transport connects when the handle is first used. After the member is removed, or its address or identity changes, all operations on
/// the handle fail with [`Unreachable`](SendError::Unreachable). Request a new handle from the transport for each election, stream or
/// snapshot: this is cheap.
#[derive(Clone)]
pub struct Peer {
    _handle: Arc<Handle>,
    shared: Arc<TransportState>,
    state: Arc<PeerState>,
}

impl Peer {
    pub(crate) fn new(handle: Arc<Handle>, state: Arc<PeerState>) -> Self {
        Self {
            shared: Arc::clone(&handle.0),
            _handle: handle,
            state,
        }
    }

    /// Returns the id of the member.
    #[must_use]
    pub fn id(&self) -> MemberId {
        self.state.id()
    }

    /// Returns the standing of the member in this class.
    #[must_use]
    pub fn standing(&self, class: Class) -> Standing {
        self.state.standing(class)
    }

    /// Returns the smoothed round-trip time of acknowledgements in this class.
    #[must_use]
    pub fn round_trip(&self, class: Class) -> Option<Duration> {
        self.state.round_trip(class)
    }

    /// Returns the time of the last message or request of this class from the member.
    #[must_use]
    pub fn received_at(&self, class: Class) -> Option<Instant> {
        self.state.received_at(class)
    }

    /// Returns a channel for other services of the member, on the connection that carries the log in the current mode.
    ///
    /// # Errors
    /// Returns `UNAVAILABLE` if the member has no address for the mode, or if the handle is outdated.
    pub fn channel(&self) -> Result<Channel> {
        outbound::channel(&self.shared, &self.state, Purpose::Calls)
    }

    /// Requests a vote.
    ///
    /// # Errors
    /// Returns a [`SendError`] whose variant describes the required reaction.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call. The member may already have voted.
    pub async fn vote(
        &self,
        request: RaftMessage,
        within: Duration,
    ) -> Result<RaftMessage, SendError> {
        self.ask(Ask::Vote, request, within).await
    }

    /// Asks whether the member would vote for this one.
    ///
    /// # Errors
    /// Returns a [`SendError`] whose variant describes the required reaction.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call.
    pub async fn pre_vote(
        &self,
        request: RaftMessage,
        within: Duration,
    ) -> Result<RaftMessage, SendError> {
        self.ask(Ask::PreVote, request, within).await
    }

    /// Asks the member to take over the leadership.
    ///
    /// # Errors
    /// Returns a [`SendError`] whose variant describes the required reaction.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call. The member may already have started an election.
    pub async fn transfer_leader(
        &self,
        request: RaftMessage,
        within: Duration,
    ) -> Result<RaftMessage, SendError> {
        self.ask(Ask::TransferLeader, request, within).await
    }

    /// Sends a heartbeat and awaits the response.
    ///
    /// At most one heartbeat per member is in flight. One more can wait, and a newer heartbeat replaces the waiting one.
    ///
    /// # Errors
    /// Returns [`Superseded`](SendError::Superseded) if a newer heartbeat has replaced this one, or another [`SendError`].
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call. The member may already have processed the heartbeat.
    pub async fn heartbeat(
        &self,
        request: RaftMessage,
        within: Duration,
    ) -> Result<RaftMessage, SendError> {
        self.ask(Ask::Heartbeat, request, within).await
    }

    /// Sends a request that has a single response. The call ends after `within` or after an election timeout, whichever is shorter.
    ///
    /// # Errors
    /// Returns a [`SendError`] whose variant describes the required reaction.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call. The member may already have processed the request.
    pub async fn ask(
        &self,
        ask: Ask,
        request: RaftMessage,
        within: Duration,
    ) -> Result<RaftMessage, SendError> {
        let class = ask.class();
        check_size(class, &request)?;
        let until = Instant::now() + within.min(self.shared.config.election_timeout);
        let bytes = request.payload.len();
        let _slot =
            CallSlot::take(&self.shared.config, &self.state, class, bytes).inspect_err(|_| {
                self.state.dropped(&self.shared, class, Dropped::Full, 1);
            })?;
        let _heartbeat = match ask {
            Ask::Heartbeat => Some(self.heartbeat_turn(until).await?),
            _ => None,
        };
        let remaining = until.saturating_duration_since(Instant::now());
        let counts = &self.state.class(class).counts;
        counts.sent(1, bytes);
        let pending = PendingCall::new(&self.shared, &self.state, class);
        let result = self.call(ask, request, remaining).await;
        pending.ended(&result);
        result.map_err(SendError::from)
    }

    /// Passes a question to [`Engine::check`](crate::Engine::check) of the member, and returns the answer.
    #[cfg(feature = "openraft-0-10")]
    pub(crate) async fn check(
        &self,
        question: bytes::Bytes,
        within: Duration,
    ) -> Result<bytes::Bytes, SendError> {
        let client = client(&self.shared, &self.state, Class::LogAppend)?;
        let request = self.addressed(RaftMessage::new(0, question));
        let cx = Context::with_deadline(within);
        Ok(client.check(&cx, request).await?.payload)
    }

    fn addressed(&self, message: RaftMessage) -> RaftRequest {
        RaftRequest {
            cluster: self.shared.config.cluster.clone(),
            target: self.id(),
            term: message.term,
            payload: message.payload,
        }
    }

    async fn call(&self, ask: Ask, request: RaftMessage, within: Duration) -> Result<RaftMessage> {
        let client = client(&self.shared, &self.state, ask.class())?;
        let request = self.addressed(request);
        let cx = Context::with_deadline(within);
        match ask {
            Ask::Vote => client.vote(&cx, request).await,
            Ask::PreVote => client.pre_vote(&cx, request).await,
            Ask::TransferLeader => client.transfer_leader(&cx, request).await,
            Ask::Heartbeat => client.heartbeat(&cx, request).await,
        }
    }

    /// Waits until the heartbeat may be sent.
    async fn heartbeat_turn(&self, until: Instant) -> Result<ActiveHeartbeat<'_>, SendError> {
        let turn = lock(&self.state.class(Class::Heartbeat).heartbeats).join();
        let mut waiting = match turn {
            HeartbeatTurn::Now => return Ok(ActiveHeartbeat(&self.state)),
            HeartbeatTurn::Later(receiver) => WaitingHeartbeat {
                receiver,
                state: &self.state,
            },
        };
        match tokio::time::timeout_at(until, &mut waiting.receiver).await {
            Ok(Ok(())) => Ok(ActiveHeartbeat(&self.state)),
            Ok(Err(_)) => {
                self.state
                    .dropped(&self.shared, Class::Heartbeat, Dropped::Superseded, 1);
                Err(SendError::Superseded)
            }
            Err(_) => Err(SendError::Timeout(
                Status::deadline_exceeded(format!(
                    "the previous heartbeat to member {} is still in flight",
                    self.id()
                ))
                .with_not_accepted(),
            )),
        }
    }

    /// Opens a stream of append requests. The member answers each request once, in order.
    ///
    /// Requests that are ready together share a batch. When the unanswered requests reach the `in_flight` limits, the stream takes no more
    /// items from `requests`. The response stream ends:
    ///
    /// - when `requests` ends, or when the mode or the member changes, after the pending requests are answered;
    /// - with the first error;
    /// - when responses are due, but none has arrived for twice `suspect_after` plus the transfer time of the requests on a slow link.
    ///
    /// After the end, open a new stream that starts at the follower's last log index.
    ///
    /// # Errors
    /// Returns a [`SendError`] if the stream cannot be opened.
    pub async fn append(
        &self,
        requests: impl Stream<Item = RaftMessage> + Send + 'static,
    ) -> Result<Appends, SendError> {
        outbound::append(&self.shared, &self.state, requests).await
    }

    /// Queues a one-way message. Queued messages share batches.
    ///
    /// Messages of a class arrive in order, or are dropped. [`Class::Snapshot`] is treated as [`Class::LogAppend`]. Use
    /// [`snapshot`](Self::snapshot) to send the data of a snapshot.
    ///
    /// # Errors
    /// Returns [`SendError::Full`] if the queue is full and [`SendError::Unreachable`] if the handle is outdated. The message is dropped.
    ///
    /// # Panics
    /// Panics outside a Tokio runtime, because the first message of a class starts the task that sends all of them.
    pub fn send(&self, class: Class, message: RaftMessage) -> Result<(), SendError> {
        self.push(class.min(Class::LogAppend), None, message)
    }

    /// Waits until the queue of this class is at most half full. Call this method after [`SendError::Full`].
    ///
    /// Another task may fill the queue before the caller sends. While a member is down, its queue of log messages is emptied, and therefore
    /// has room.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn room(&self, class: Class) {
        self.state.room(class.min(Class::LogAppend)).await;
    }

    /// Queues a heartbeat, or the response to a heartbeat. The message replaces the queued message with the same key.
    ///
    /// Use different keys for messages that must not replace each other: for example one per Raft group, for requests and for responses.
    ///
    /// # Errors
    /// Returns the errors of [`send`](Self::send).
    ///
    /// # Panics
    /// Panics outside a Tokio runtime.
    pub fn send_heartbeat(&self, key: u64, message: RaftMessage) -> Result<(), SendError> {
        self.push(Class::Heartbeat, Some(key), message)
    }

    fn push(&self, class: Class, key: Option<u64>, message: RaftMessage) -> Result<(), SendError> {
        check_size(class, &message)?;
        outbound::push(&self.shared, &self.state, class, key, message).map_err(|Full| {
            let (reason, error) = if self.state.ended.load(Ordering::Acquire) {
                (Dropped::Removed, outdated(&self.state).into())
            } else {
                (Dropped::Full, full(class, self.id()))
            };
            self.state.dropped(&self.shared, class, reason, 1);
            error
        })
    }

    /// Uploads a snapshot, and returns the engine's response after the member has installed it.
    ///
    /// The snapshot is sent in chunks of 1 MiB. Each chunk has a BLAKE3 hash, and the end contains a hash of all these hashes. The member
    /// acknowledges a chunk after writing it to its file. Up to eight chunks are in flight, or one while the cluster exchanges more than
    /// one log message per millisecond.
    ///
    /// An interrupted upload resumes after the last acknowledged chunk, until it makes no progress for `give_up_after`. Sending a snapshot
    /// with the same id again, within `keep_partial`, resumes an earlier upload.
    ///
    /// The member deletes the received data after `keep_partial`, when another snapshot from the same sender starts, and when it restarts.
    /// If the installation finishes after the caller has gone, a later call in the same term receives the response.
    ///
    /// # Errors
    /// Returns a [`SendError`]. The caller must report the failed snapshot to the engine.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the upload. The member keeps the received part for `keep_partial`.
    pub async fn snapshot<R>(&self, snapshot: OutgoingSnapshot<R>) -> Result<RaftMessage, SendError>
    where
        R: AsyncRead + AsyncSeek + Send + Unpin + 'static,
    {
        outbound::upload(&self.shared, &self.state, snapshot).await
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer")
            .field("member", &self.state.member)
            .finish_non_exhaustive()
    }
}

fn full(class: Class, peer: MemberId) -> SendError {
    SendError::Full(
        Status::resource_exhausted(format!(
            "the queue for messages of the class {class} to member {peer} is full"
        ))
        .with_not_accepted(),
    )
}

/// Share of a running call in the limits of its class. Dropping the value releases the share.
struct CallSlot<'a> {
    state: &'a PeerState,
    class: Class,
    bytes: usize,
}

impl<'a> CallSlot<'a> {
    /// # Errors
    /// Returns [`SendError::Full`] if the class has reached its limits.
    fn take(
        config: &TransportConfig,
        state: &'a PeerState,
        class: Class,
        bytes: usize,
    ) -> Result<Self, SendError> {
        let limits = config.limits(class);
        let mut running_calls = lock(&state.class(class).running_calls);
        let (calls, all) = *running_calls;
        if calls >= limits.messages || (calls > 0 && all + bytes > limits.bytes) {
            return Err(full(class, state.id()));
        }
        *running_calls = (calls + 1, all + bytes);
        Ok(Self {
            state,
            class,
            bytes,
        })
    }
}

impl Drop for CallSlot<'_> {
    fn drop(&mut self) {
        let mut running_calls = lock(&self.state.class(self.class).running_calls);
        running_calls.0 -= 1;
        running_calls.1 -= self.bytes;
    }
}

/// Heartbeat that is in flight. Dropping the value lets the waiting heartbeat start.
struct ActiveHeartbeat<'a>(&'a PeerState);

impl Drop for ActiveHeartbeat<'_> {
    fn drop(&mut self) {
        lock(&self.0.class(Class::Heartbeat).heartbeats).done();
    }
}

/// Heartbeat that waits for its turn. If it is dropped after its turn was granted but before it has noticed, the turn passes to the next
/// one.
struct WaitingHeartbeat<'a> {
    receiver: oneshot::Receiver<()>,
    state: &'a PeerState,
}

impl Drop for WaitingHeartbeat<'_> {
    fn drop(&mut self) {
        self.receiver.close();
        if self.receiver.try_recv().is_ok() {
            lock(&self.state.class(Class::Heartbeat).heartbeats).done();
        }
    }
}

/// Call that awaits a response. Dropping the value before the response arrives does not affect the health of the member.
struct PendingCall<'a> {
    shared: &'a TransportState,
    state: &'a PeerState,
    class: Class,
    sent: Instant,
    ended: bool,
}

impl<'a> PendingCall<'a> {
    fn new(shared: &'a TransportState, state: &'a PeerState, class: Class) -> Self {
        let sent = Instant::now();
        state.update_health(shared, class, |health| health.sent(sent, 1, 0));
        Self {
            shared,
            state,
            class,
            sent,
            ended: false,
        }
    }

    fn ended(mut self, result: &Result<RaftMessage>) {
        self.ended = true;
        let now = Instant::now();
        if let Err(status) = result {
            self.state.log_failure(self.shared, self.class, status);
        }
        let failure = result.as_ref().err().and_then(failure);
        if failure.is_some() {
            self.state.class(self.class).counts.failed.add(1);
        }
        self.state
            .update_health(self.shared, self.class, |health| match failure {
                None => health.acked(now, now.saturating_duration_since(self.sent), 1, 0),
                Some(failure) => {
                    health.forgotten(1, 0);
                    health.failed(now, failure);
                }
            });
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        if !self.ended {
            self.state
                .update_health(self.shared, self.class, |health| health.forgotten(1, 0));
        }
    }
}
