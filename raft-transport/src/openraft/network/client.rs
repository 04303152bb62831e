//! [`Clients`] and [`Client`]: the network interface of openraft.

use std::{
    any::Any,
    collections::VecDeque,
    fmt,
    future::Future,
    io,
    marker::PhantomData,
    sync::{Arc, OnceLock},
    time::Duration,
};

use blixard_rpc::{Status, internal::LogLimiter, status::OneLine};
use futures_util::{
    FutureExt, Stream, StreamExt,
    future::{Either, join, select},
};
use openraft::{
    BasicNode, RaftTypeConfig,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential},
    raft::{
        AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::{LogIdOf, SnapshotOf, VoteOf},
    vote::{RaftLeaderId, RaftVote},
};
use tokio::{sync::mpsc, task::yield_now, time::timeout};

use crate::{
    Ask, Class, MemberId, RaftMessage, SendError, Transport,
    openraft::{
        codec::{decode, encode},
        conversions::{AppendResult, HeartbeatResult, to_append, to_heartbeat},
        folder::{Folder, store_of},
        format::{Decode, Encode},
        framed::{Splitter, write_snapshot},
        observed::{Observed, UNREADABLE},
        readers::{Readers, require_program},
        snapshot_data::SnapshotData,
        snapshot_file::SnapshotFile,
        store_id::StoreId,
        with_store::{Ballot, Noted, WithStore},
    },
    platform::spawn_blocking,
};

use super::carry::Carry;

/// Network of the engine, which creates a [`Client`] for each member.
pub struct Clients<C, K = Transport, D = SnapshotFile> {
    me: MemberId,
    carry: K,
    folder: Option<Folder>,
    shared: Arc<Shared>,
    config: PhantomData<fn() -> (C, D)>,
}

#[derive(Default)]
struct Shared {
    refused_line: LogLimiter<60>,
    unsendable_line: LogLimiter<60>,
    readers: OnceLock<Arc<Readers>>,
}

impl<C> Clients<C> {
    /// Creates the network of a member over its transport.
    #[must_use]
    pub fn new(transport: Transport) -> Self {
        Self::over(transport.id(), transport)
    }
}

impl<C, K> Clients<C, K> {
    /// Creates the network of a member over another implementation of [`Carry`].
    pub fn over(me: MemberId, carry: K) -> Self {
        Self {
            me,
            carry,
            folder: None,
            shared: Arc::default(),
            config: PhantomData,
        }
    }
}

impl<C, K, D> Clients<C, K, D> {
    /// Selects the type in which the application's own state machine provides snapshots, such as `Cursor<Vec<u8>>` or a file.
    #[must_use]
    pub fn snapshots<E: SnapshotData>(self) -> Clients<C, K, E> {
        let Self {
            me,
            carry,
            folder,
            shared,
            ..
        } = self;
        Clients {
            me,
            carry,
            folder,
            shared,
            config: PhantomData,
        }
    }

    /// Sets the data folder of this member. If it is in doubt, the member becomes the leader only if all voters agree.
    ///
    /// A folder of [`Folder::of`] also receives the incoming snapshots, unless `snapshot.directory` is set.
    #[must_use]
    pub fn folder(mut self, folder: &Folder) -> Self
    where
        K: Carry,
    {
        if let Some(transport) = (&self.carry as &dyn Any).downcast_ref() {
            folder.set_transport(transport);
        }
        let carry = self.carry.clone();
        folder.set_ask(Box::new(move |to, message, within| {
            let carry = carry.clone();
            async move { carry.ask(to, Ask::PreVote, message, within).await }.boxed()
        }));
        self.folder = Some(folder.clone());
        self
    }
}

impl<C: RaftTypeConfig, K: Clone, D> Clients<C, K, D> {
    fn client(&self, to: MemberId, node: &C::Node, purpose: Purpose) -> Client<C, K, D> {
        let store = self
            .folder
            .as_ref()
            .map_or_else(|| store_of::<BasicNode>(node), |it| it.store_finder()(node));
        Client {
            me: self.me,
            to,
            store,
            purpose,
            was_refused: false,
            was_ever_refused: false,
            is_outdated: false,
            carry: self.carry.clone(),
            folder: self.folder.clone(),
            shared: Arc::clone(&self.shared),
            config: PhantomData,
        }
    }
}

impl<C, K, D> RaftNetworkFactory<C> for Clients<C, K, D>
where
    C: RaftTypeConfig<NodeId = u64, Term = u64>,
    K: Carry,
    D: SnapshotData,
{
    type Network = Client<C, K, D>;

    async fn new_client(&mut self, target: u64, node: &C::Node) -> Client<C, K, D> {
        self.client(target, node, Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &C::Node) -> Client<C, K, D> {
        self.client(target, node, Purpose::Heartbeat)
    }

    // No separate purpose is needed, because the transport uses a separate connection for snapshots.
    async fn new_snapshot_client(&mut self, target: u64, node: &C::Node) -> Client<C, K, D> {
        self.client(target, node, Purpose::Log)
    }
}

/// Client of the engine for one member.
pub struct Client<C, K, D = SnapshotFile> {
    me: u64,
    to: u64,
    /// Data folder of the member, which the requests state.
    ///
    /// The engine keeps the clients of a leader when the leader adds a missing id to the membership. A client without an id therefore takes
    /// it from the first response. The engine creates a new client if the member is removed and added again.
    store: Option<StoreId>,
    purpose: Purpose,
    /// Whether the member has refused the last entries. It then gets one part at a time, because it will probably refuse them again.
    was_refused: bool,
    was_ever_refused: bool,
    /// Whether the last response came from a release that can misread commands. Such a member gets no entries.
    is_outdated: bool,
    carry: K,
    folder: Option<Folder>,
    shared: Arc<Shared>,
    config: PhantomData<fn() -> (C, D)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// Votes, log entries and snapshots. The class follows from the method.
    Log,
    /// Append requests without entries, which announce the leader. The engine opens a stream for each, but they are sent as single
    /// requests.
    Heartbeat,
}

impl<C, K, D> Client<C, K, D>
where
    C: RaftTypeConfig<NodeId = u64, Term = u64>,
    K: Carry,
    D: SnapshotData,
{
    async fn ask<A: Decode>(
        &mut self,
        ask: Ask,
        action: RPCTypes,
        term: u64,
        message: &impl Encode,
        option: &RPCOption,
    ) -> Result<A, RPCError<C>> {
        // The engine drops the call at the hard limit. Until shortly before, a late answer counts.
        let within = option.hard_ttl() * 15 / 16;
        let answer = async {
            let observed = self.observed().filter(|_| ask == Ask::Heartbeat);
            let notes = observed.and_then(|it| it.heartbeat_notes(self.to));
            let store = self.store;
            let message = encode(term, &Noted(WithStore { message, store }, notes))?;
            let answer = self.carry.ask(self.to, ask, message, within).await?;
            self.open(&answer)
        };
        answer
            .await
            .map_err(|error| self.map_error(action, within, error))
    }

    /// Decodes a response, and passes its notes on. A response without a program counts neither as a vote nor as an acknowledgement.
    fn open<A: Decode>(&mut self, answer: &RaftMessage) -> Result<A, SendError> {
        let Noted(WithStore { message, store }, notes) = decode(answer)?;
        let notes = require_program(self.to, notes);
        self.is_outdated = notes.is_err();
        let notes = notes.map_err(SendError::Refused)?;
        self.store = self.store.or(store);
        if let Some(readers) = self.readers() {
            readers.hear(self.to, &notes, false);
        }
        Ok(message)
    }

    async fn send_snapshot(
        &self,
        vote: &VoteOf<C>,
        snapshot: SnapshotOf<C, D>,
    ) -> Result<SnapshotResponse<C>, SendError> {
        let head = write_snapshot::<C>(vote, &snapshot.meta, self.store);
        let unsendable = |cause| self.unsendable(format!("the snapshot cannot be sent: {cause}"));
        let head = RaftMessage::new(term::<C>(vote), head.map_err(unsendable)?);
        let file = spawn_blocking(|| snapshot.snapshot.into_file())
            .await
            .map_err(io::Error::other)
            .flatten();
        let file = file.map_err(|error| unsendable(error.to_string()))?;
        let answer = self.carry.snapshot(self.to, head, file).await?;
        let WithStore { message, .. } = decode(&answer)?;
        Ok(message)
    }

    fn observed(&self) -> Option<Arc<Observed>> {
        self.carry.adapter_state()?.downcast().ok()
    }

    fn readers(&self) -> Option<&Arc<Readers>> {
        if self.shared.readers.get().is_none() {
            let readers = Arc::clone(self.observed()?.readers.get()?);
            let _ = self.shared.readers.set(readers);
        }
        self.shared.readers.get()
    }

    /// Logs that a request cannot be encoded, and returns an error after which the engine backs off.
    fn unsendable(&self, cause: String) -> SendError {
        if self.shared.unsendable_line.permit().is_some() {
            tracing::error!(member = self.to, cause = %OneLine(&cause), "the replication to a member has stopped");
        }
        unreachable(&cause)
    }

    /// Requests a vote. If the data folder of this member or of the voter is in doubt, the vote counts only if all voters agree.
    async fn ask_vote(
        &mut self,
        ask: Ask,
        request: &VoteRequest<C>,
        option: &RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let folder = self.folder.clone();
        let is_permitted = async {
            match folder {
                Some(folder) => folder.permits(request).await,
                None => true,
            }
        };
        let term = term::<C>(&request.vote);
        let answer = self.ask(ask, RPCTypes::Vote, term, request, option);
        let (answer, is_permitted) = join(answer, is_permitted).await;
        let ballot: Ballot<VoteResponse<C>> = answer?;
        let mut answer = ballot.answer.message;
        answer.vote_granted &= is_permitted;
        // The voter has asked the voters in its copy of the membership. That copy may lack some of them, or be empty.
        if ballot.is_in_doubt
            && answer.vote_granted
            && let Some(folder) = &self.folder
        {
            answer.vote_granted = folder.all_agree(request).await;
        }
        Ok(answer)
    }

    const fn class(&self, action: RPCTypes) -> Class {
        match (action, self.purpose) {
            (RPCTypes::InstallSnapshot, _) => Class::Snapshot,
            (RPCTypes::AppendEntries, Purpose::Heartbeat) => Class::Heartbeat,
            (RPCTypes::AppendEntries, Purpose::Log) => Class::LogAppend,
            _ => Class::Election,
        }
    }

    /// Converts an error of the transport into an error of the engine.
    fn map_error(&self, action: RPCTypes, within: Duration, error: SendError) -> RPCError<C> {
        if let SendError::Refused(status) = &error
            && self.shared.refused_line.permit().is_some()
        {
            tracing::warn!(member = self.to, reason = %OneLine(status.message()), "a member refuses the requests of this one");
        }
        if let Some(observed) = self
            .observed()
            .filter(|_| self.class(action) >= Class::LogAppend)
        {
            let cause = error
                .status()
                .map_or_else(String::new, |it| it.message().to_owned());
            let mut progress = observed.progress();
            if error
                .status()
                .is_some_and(|it| it.metadata().get(UNREADABLE).is_some())
            {
                progress.stopped.insert(self.to, cause.clone());
            }
            progress.failures.insert(self.to, cause);
        }
        match error {
            // A member that is known to be down will not answer sooner if the engine retries immediately.
            SendError::Timeout(_) if self.carry.is_down(self.to, self.class(action)) => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
            SendError::Timeout(_) => RPCError::Timeout(Timeout {
                action,
                id: self.me,
                target: self.to,
                timeout: within,
            }),
            // An immediate retry would fail too.
            SendError::Unreachable(_) | SendError::Full(_) | SendError::Refused(_) => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
            SendError::Superseded | SendError::Failed(_) => {
                RPCError::Network(NetworkError::new(&error))
            }
        }
    }
}

impl<C, K, D> RaftNetworkV2<C> for Client<C, K, D>
where
    C: RaftTypeConfig<NodeId = u64, Term = u64>,
    K: Carry,
    D: SnapshotData,
{
    type SnapshotData = D;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<HeartbeatResult<C>, RPCError<C>> {
        let term = term::<C>(&request.vote);
        self.ask(
            Ask::Heartbeat,
            RPCTypes::AppendEntries,
            term,
            &request,
            &option,
        )
        .await
        .map(|it| to_heartbeat(it, &request))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
    {
        if self.purpose == Purpose::Heartbeat {
            return stream_append_sequential(self, input, option);
        }
        async move {
            // The engine passes its heartbeat interval, but does not enforce it here.
            let open_timeout = option.soft_ttl().max(self.carry.patience());
            let appends = Appends {
                has_succeeded: false,
                client: self,
                unsent: None,
                reached: None,
                error: None,
                input: Some(input),
                // Opened with the first request, because the stream needs its term.
                stream: None,
                sent: VecDeque::new(),
                sent_bytes: 0,
                open_timeout,
            };
            let answers = futures_util::stream::unfold(Some(appends), |appends| async move {
                let mut appends = appends?;
                match appends.next().await? {
                    // The engine reads no more responses after an error.
                    Ok(Err(refused)) => Some((Ok(Err(refused)), None)),
                    Err(error) => Some((Err(error), None)),
                    answer => Some((answer, Some(appends))),
                }
            });
            Ok(answers.map(|it| it.map(to_append)).boxed() as BoxStream<'s, _>)
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        self.ask_vote(Ask::Vote, &request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        self.ask_vote(Ask::PreVote, &request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<C>,
        snapshot: SnapshotOf<C, D>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let sent = async {
            // The engine's timeout applies to a single chunk. The transport applies its own idle timeout instead.
            let answer = self.send_snapshot(&vote, snapshot).await;
            answer.map_err(|error| {
                self.map_error(RPCTypes::InstallSnapshot, option.hard_ttl(), error)
            })
        };
        match select(std::pin::pin!(cancel), std::pin::pin!(sent)).await {
            Either::Left((closed, _)) => Err(closed.into()),
            Either::Right((answer, _)) => Ok(answer?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        let term = term::<C>(request.from_leader());
        self.ask(
            Ask::TransferLeader,
            RPCTypes::TransferLeader,
            term,
            &request,
            &option,
        )
        .await
    }
}

/// Append stream that makes progress only while its responses are polled.
///
/// No task drives it: dropping it must also drop the engine's request stream, which an old session must not poll again.
struct Appends<'s, C: RaftTypeConfig, K: Carry, D, S> {
    client: &'s mut Client<C, K, D>,
    /// Requests of the engine. `None` after their end.
    input: Option<S>,
    stream: Option<(Option<mpsc::Sender<RaftMessage>>, K::Appends)>,
    /// The request of which parts remain to be sent.
    unsent: Option<Splitter<C>>,
    /// What the member has stored of a request. The engine gets one response per request, so it learns this only if the rest fails.
    reached: Option<Option<LogIdOf<C>>>,
    /// The error that ends the stream after the pending responses.
    error: Option<SendError>,
    has_succeeded: bool,
    /// The unanswered parts.
    sent: VecDeque<Sent<C>>,
    sent_bytes: usize,
    /// Time limit for opening the stream. The implementation of [`Carry`] limits the time for responses.
    open_timeout: Duration,
}

struct Sent<C: RaftTypeConfig> {
    bytes: usize,
    last: Option<LogIdOf<C>>,
    ends_request: bool,
}

impl<C, K, D, S> Appends<'_, C, K, D, S>
where
    C: RaftTypeConfig<NodeId = u64, Term = u64>,
    K: Carry,
    D: SnapshotData,
    S: Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
{
    async fn next(&mut self) -> Option<Result<StreamAppendResult<C>, RPCError<C>>> {
        loop {
            let window = if self.client.was_refused {
                1
            } else {
                IN_FLIGHT
            };
            let has_room = self.sent.len() < window
                && self.sent_bytes < IN_FLIGHT_BYTES
                && self.error.is_none();
            if has_room && let Some(unsent) = self.unsent.take() {
                self.error = self.send(unsent).await.err();
                continue;
            }
            let wants = self.input.is_some() && has_room;
            if !wants && self.sent.is_empty() {
                if let Some(reached) = self.reached.take() {
                    return Some(Ok(Ok(reached)));
                }
                return self.error.take().map(|error| Err(self.map_error(error)));
            }
            let is_busy = !self.sent.is_empty();
            let request = match &mut self.input {
                Some(input) if wants => Either::Left(async move {
                    // The engine puts all available entries into one request when it is polled. While other requests are in flight,
                    // yielding first lets waiting clients submit their next writes, so that they share one request instead of five.
                    if is_busy {
                        yield_now().await;
                    }
                    input.next().await
                }),
                _ => Either::Right(std::future::pending()),
            };
            let answer = match &mut self.stream {
                Some((_, answers)) => Either::Left(answers.next()),
                None => Either::Right(std::future::pending()),
            };
            tokio::select! {
                // Responses are processed first, because they free room for requests.
                biased;
                answer = answer => match answer {
                    // The engine then opens a new stream.
                    None if self.sent.is_empty() => return None,
                    answer => match self.process_response(answer) {
                        Ok(Some(result)) => return Some(Ok(result)),
                        Ok(None) => {}
                        Err(error) => {
                            self.client.was_refused = matches!(error, SendError::Refused(_));
                            self.sent.clear();
                            self.error = Some(error);
                        }
                    },
                },
                request = request => match request {
                    Some(request) => self.unsent = Some(Splitter::new(request)),
                    None => {
                        self.input = None;
                        // Signals the end to the member, which then sends the remaining responses.
                        if let Some((requests, _)) = &mut self.stream {
                            *requests = None;
                        }
                    }
                },
            }
        }
    }

    /// Sends the next part of a request.
    async fn send(&mut self, mut unsent: Splitter<C>) -> Result<(), SendError> {
        self.client.was_ever_refused |= self.client.was_refused;
        unsent.is_careful = self.client.was_ever_refused;
        // The response to an empty request shows whether the member has been upgraded.
        let is_probe = self.client.is_outdated;
        if is_probe {
            unsent = unsent.without_entries();
        }
        let payload = unsent
            .next(self.client.store)
            .map_err(|cause| self.client.unsendable(cause))?;
        let message = RaftMessage::new(term::<C>(&unsent.request.vote), payload);
        let bytes = message.payload.len();
        if self.stream.is_none() {
            let (requests, receiver) = mpsc::channel(IN_FLIGHT);
            let opened = self.client.carry.append(self.client.to, receiver);
            let answers = timeout(self.open_timeout, opened)
                .await
                .unwrap_or_else(|_| Err(unreachable("the append stream did not open in time")))?;
            self.stream = Some((Some(requests), answers));
        }
        // The channel has room, because its capacity equals the maximum number of unanswered requests.
        let sent = match &self.stream {
            Some((Some(requests), _)) => requests.try_send(message).is_ok(),
            _ => false,
        };
        if !sent {
            return Err(stream_ended());
        }
        self.sent.push_back(Sent {
            bytes,
            last: unsent.reached(),
            ends_request: unsent.is_done(),
        });
        self.unsent = Some(unsent).filter(|it| !it.is_done());
        self.sent_bytes += bytes;
        if is_probe {
            // The engine's next request would follow the entries that were left out, so it needs a new stream.
            return Err(stream_ended());
        }
        Ok(())
    }

    /// Processes the response to a part. Returns the response for the engine, if the part decides its request.
    fn process_response(
        &mut self,
        answer: Option<Result<RaftMessage, SendError>>,
    ) -> Result<Option<StreamAppendResult<C>>, SendError> {
        let result = self
            .client
            .open::<StreamAppendResult<C>>(&answer.ok_or_else(stream_ended)??)?;
        let Ok(reached) = result else {
            return Ok(Some(result));
        };
        // A member that cannot read an entry acknowledges those before it. Its error follows.
        let is_complete = self.sent.front().is_some_and(|it| reached >= it.last);
        self.reached = Some(reached);
        let Some(part) = is_complete.then(|| self.sent.pop_front()).flatten() else {
            return Ok(None);
        };
        self.sent_bytes -= part.bytes;
        self.client.was_refused = false;
        if part.ends_request
            && !std::mem::replace(&mut self.has_succeeded, true)
            && let Some(observed) = self.client.observed()
        {
            observed.progress().failures.remove(&self.client.to);
        }
        Ok(self.reached.take_if(|_| part.ends_request).map(Ok))
    }

    fn map_error(&self, error: SendError) -> RPCError<C> {
        self.client
            .map_error(RPCTypes::AppendEntries, self.open_timeout, error)
    }
}

fn unreachable(why: &str) -> SendError {
    SendError::Unreachable(Status::unavailable(why))
}

/// Returns the error for a stream that has ended without a fault of the member, usually because the transport for calls has changed.
///
/// The engine retries immediately on a new stream, which reports an error if the member is unreachable.
fn stream_ended() -> SendError {
    SendError::Failed(Status::aborted("the append stream has ended"))
}

impl<C, K, D> fmt::Debug for Clients<C, K, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients")
            .field("me", &self.me)
            .finish_non_exhaustive()
    }
}

impl<C, K, D> fmt::Debug for Client<C, K, D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("me", &self.me)
            .field("to", &self.to)
            .field("purpose", &self.purpose)
            .finish_non_exhaustive()
    }
}

fn term<C: RaftTypeConfig<Term = u64>>(vote: &VoteOf<C>) -> u64 {
    vote.leader_id().term()
}

/// Maximum number of unanswered append requests per member. Each contains the available entries, up to about 1 MiB.
const IN_FLIGHT: usize = 64;

/// Maximum size of unanswered append requests in bytes, after which no more requests are taken. The last request may exceed it.
const IN_FLIGHT_BYTES: usize = 8 * 1024 * 1024;

#[cfg(test)]
mod tests;
