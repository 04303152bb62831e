//! [`Clients`] and [`Client`]: the network interface of openraft.

use std::{
    collections::VecDeque, fmt, future::Future, marker::PhantomData, sync::Arc, time::Duration,
};

use blixard_rpc::{Status, observe::LogLimiter, status::OneLine};
use futures_util::{
    FutureExt, Stream, StreamExt,
    future::{Either, join, select},
};
use openraft::{
    RaftTypeConfig,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::{SnapshotOf, VoteOf},
    vote::{RaftLeaderId, RaftVote},
};
use tokio::{sync::mpsc, task::yield_now, time::timeout};

use crate::{
    Ask, Class, MemberId, RaftMessage, SendError, Transport,
    openraft::{
        codec::{decode, encode},
        folder::{Folder, store_of},
        format::{Decode, Encode},
        snapshot_file::SnapshotFile,
        store_id::StoreId,
        with_store::{Ballot, WithStore},
    },
};

use super::carry::Carry;

/// Network of the engine, which creates a [`Client`] for each member.
pub struct Clients<C, K = Transport> {
    me: MemberId,
    carry: K,
    folder: Option<Folder>,
    refused_line: Arc<LogLimiter<60>>,
    config: PhantomData<fn() -> C>,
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
            refused_line: Arc::default(),
            config: PhantomData,
        }
    }

    /// Sets the data folder of this member. If it is in doubt, the member becomes the leader only if all voters agree.
    #[must_use]
    pub fn folder(mut self, folder: &Folder) -> Self
    where
        K: Carry,
    {
        let carry = self.carry.clone();
        folder.set_ask(Box::new(move |to, message, within| {
            let carry = carry.clone();
            async move { carry.ask(to, Ask::PreVote, message, within).await }.boxed()
        }));
        self.folder = Some(folder.clone());
        self
    }
}

impl<C, K: Clone> Clients<C, K> {
    /// Creates a client. `store` is the member's data folder according to the membership.
    fn client(&self, to: MemberId, store: Option<StoreId>, purpose: Purpose) -> Client<C, K> {
        Client {
            me: self.me,
            to,
            store,
            purpose,
            carry: self.carry.clone(),
            folder: self.folder.clone(),
            refused_line: Arc::clone(&self.refused_line),
            config: PhantomData,
        }
    }
}

impl<C, K> RaftNetworkFactory<C> for Clients<C, K>
where
    C: RaftTypeConfig<NodeId = u64, Term = u64>,
    K: Carry,
{
    type Network = Client<C, K>;

    async fn new_client(&mut self, target: u64, node: &C::Node) -> Client<C, K> {
        self.client(target, store_of(node), Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &C::Node) -> Client<C, K> {
        self.client(target, store_of(node), Purpose::Heartbeat)
    }

    // No separate purpose is needed, because the transport uses a separate connection for snapshots.
    async fn new_snapshot_client(&mut self, target: u64, node: &C::Node) -> Client<C, K> {
        self.client(target, store_of(node), Purpose::Log)
    }
}

/// Client of the engine for one member.
pub struct Client<C, K> {
    me: u64,
    to: u64,
    /// Data folder of the member, which the requests state.
    ///
    /// The engine keeps the clients of a leader when the leader adds a missing id to the membership. A client without an id therefore takes
    /// it from the first response. The engine creates a new client if the member is removed and added again.
    store: Option<StoreId>,
    purpose: Purpose,
    carry: K,
    folder: Option<Folder>,
    refused_line: Arc<LogLimiter<60>>,
    config: PhantomData<fn() -> C>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    /// Votes, log entries and snapshots. The class follows from the method.
    Log,
    /// Append requests without entries, which announce the leader. The engine opens a stream for each, but they are sent as single
    /// requests.
    Heartbeat,
}

impl<C, K> Client<C, K>
where
    C: RaftTypeConfig<NodeId = u64, Term = u64>,
    K: Carry,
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
            let message = self.seal(term, message)?;
            let answer = self.carry.ask(self.to, ask, message, within).await?;
            self.open(&answer)
        };
        answer
            .await
            .map_err(|error| self.map_error(action, within, error))
    }

    /// Encodes a request for the member's data folder.
    fn seal(&self, term: u64, message: &impl Encode) -> Result<RaftMessage, SendError> {
        let store = self.store;
        Ok(encode(term, &WithStore { message, store })?)
    }

    /// Decodes a response.
    fn open<A: Decode>(&mut self, answer: &RaftMessage) -> Result<A, SendError> {
        let WithStore { message, store } = decode(answer)?;
        self.store = self.store.or(store);
        Ok(message)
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
            (RPCTypes::Vote | RPCTypes::TransferLeader, _) => Class::Election,
            (RPCTypes::InstallSnapshot, _) => Class::Snapshot,
            (RPCTypes::AppendEntries, Purpose::Heartbeat) => Class::Heartbeat,
            (RPCTypes::AppendEntries, Purpose::Log) => Class::LogAppend,
        }
    }

    /// Converts an error of the transport into an error of the engine.
    fn map_error(&self, action: RPCTypes, within: Duration, error: SendError) -> RPCError<C> {
        if let SendError::Refused(status) = &error
            && self.refused_line.permit().is_some()
        {
            tracing::warn!(member = self.to, reason = %OneLine(status.message()), "a member refuses the requests of this one");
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

impl<C, K> RaftNetworkV2<C> for Client<C, K>
where
    C: RaftTypeConfig<NodeId = u64, Term = u64>,
    K: Carry,
{
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<C>, RPCError<C>> {
        let term = term::<C>(&request.vote);
        self.ask(
            Ask::Heartbeat,
            RPCTypes::AppendEntries,
            term,
            &request,
            &option,
        )
        .await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<StreamAppendResult<C>, RPCError<C>>>, RPCError<C>>>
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
                client: self,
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
            Ok(answers.boxed() as BoxStream<'s, _>)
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
        snapshot: SnapshotOf<C, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        // The engine's timeout applies to a single chunk. The transport applies its own idle timeout instead.
        let within = option.hard_ttl();
        let term = term::<C>(&vote);
        let sent = async {
            let head = self.seal(term, &(&vote, &snapshot.meta))?;
            let answer = self
                .carry
                .snapshot(self.to, head, snapshot.snapshot)
                .await?;
            let WithStore { message, .. } = decode(&answer)?;
            Ok(message)
        };
        match select(std::pin::pin!(cancel), std::pin::pin!(sent)).await {
            Either::Left((closed, _)) => Err(closed.into()),
            Either::Right((answer, _)) => answer.map_err(|error| {
                self.map_error(RPCTypes::InstallSnapshot, within, error)
                    .into()
            }),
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
struct Appends<'s, C: RaftTypeConfig, K: Carry, S> {
    client: &'s mut Client<C, K>,
    /// Requests of the engine. `None` after their end.
    input: Option<S>,
    stream: Option<(Option<mpsc::Sender<RaftMessage>>, K::Appends)>,
    /// Payload sizes of the unanswered requests.
    sent: VecDeque<usize>,
    sent_bytes: usize,
    /// Time limit for opening the stream. The implementation of [`Carry`] limits the time for responses.
    open_timeout: Duration,
}

impl<C, K, S> Appends<'_, C, K, S>
where
    C: RaftTypeConfig<NodeId = u64, Term = u64>,
    K: Carry,
    S: Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
{
    async fn next(&mut self) -> Option<Result<StreamAppendResult<C>, RPCError<C>>> {
        loop {
            let has_room = self.sent.len() < IN_FLIGHT && self.sent_bytes < IN_FLIGHT_BYTES;
            let wants = self.input.is_some() && has_room;
            if !wants && self.sent.is_empty() {
                return None;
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
                answer = answer => return self.process_response(answer),
                request = request => match request {
                    Some(request) => {
                        if let Err(error) = self.send(request).await {
                            return Some(Err(self.map_error(error)));
                        }
                    }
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

    async fn send(&mut self, request: AppendEntriesRequest<C>) -> Result<(), SendError> {
        let message = self.client.seal(term::<C>(&request.vote), &request)?;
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
        self.sent.push_back(bytes);
        self.sent_bytes += bytes;
        Ok(())
    }

    /// Processes a response. Returns `None` if the stream has ended without an unanswered request. The engine then opens a new stream.
    fn process_response(
        &mut self,
        answer: Option<Result<RaftMessage, SendError>>,
    ) -> Option<Result<StreamAppendResult<C>, RPCError<C>>> {
        if answer.is_none() && self.sent.is_empty() {
            return None;
        }
        if let Some(bytes) = self.sent.pop_front() {
            self.sent_bytes -= bytes;
        }
        let answer = answer
            .unwrap_or_else(|| Err(stream_ended()))
            .and_then(|answer| self.client.open(&answer));
        Some(answer.map_err(|error| self.map_error(error)))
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

impl<C, K> fmt::Debug for Clients<C, K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients")
            .field("me", &self.me)
            .finish_non_exhaustive()
    }
}

impl<C, K> fmt::Debug for Client<C, K> {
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

/// Maximum number of unanswered append requests per member. The engine fills each with the available entries, up to 1 MiB.
const IN_FLIGHT: usize = 64;

/// Maximum size of unanswered append requests in bytes, after which no more requests are taken. The last request may exceed it.
const IN_FLIGHT_BYTES: usize = 8 * 1024 * 1024;

#[cfg(test)]
mod tests;
