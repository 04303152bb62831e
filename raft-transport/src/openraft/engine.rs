//! [`OpenRaft`]: passes requests of other members to openraft. It refuses requests whose stated sender differs from the authenticated one,
//! and requests for a data folder that this member has lost.

use std::{
    fmt, io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use blixard_rpc::{Result, Status, Streaming, status::OneLine};
use futures_util::StreamExt;
use openraft::{
    Raft, RaftTypeConfig,
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest},
    storage::{RaftStateMachine, Snapshot},
    type_config::alias::{SnapshotMetaOf, VoteOf},
    vote::{RaftLeaderId, RaftVote},
};

use crate::{Ask, Engine, Event, MemberId, RaftMessage, ReceivedSnapshot, Standing};

use super::{
    codec::{decode, encode},
    folder::{Electorate, Folder, store_of},
    format::{Decode, Encode},
    snapshot_file::SnapshotFile,
    with_store::{Ballot, WithStore},
};

/// Receiver of requests for openraft. Serve it with [`Transport::server`](crate::Transport::server).
///
/// It refuses all requests with `UNAVAILABLE` until [`set`](Self::set) provides the engine, which can only be created after the network.
pub struct OpenRaft<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    raft: Arc<OnceLock<Raft<C, SM>>>,
    folder: Option<Folder>,
}

impl<C, SM> OpenRaft<C, SM>
where
    C: RaftTypeConfig<NodeId = u64>,
    SM: RaftStateMachine<C, SnapshotData = SnapshotFile>,
{
    /// Creates a receiver without an engine.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the data folder of this member. Call this method before [`set`](Self::set).
    ///
    /// Requests for another folder are refused with `FAILED_PRECONDITION`. Without a folder, all requests are accepted.
    #[must_use]
    pub fn folder(mut self, folder: &Folder) -> Self {
        self.folder = Some(folder.clone());
        self
    }

    /// Sets the engine. Later calls have no effect.
    pub fn set(&self, raft: Raft<C, SM>) {
        if let Some(folder) = &self.folder {
            let metrics = raft.server_metrics();
            let voters = move || {
                let metrics = metrics.borrow_watched();
                let membership = &metrics.membership_config;
                let store = |id| membership.get_node(&id).and_then(|node| store_of(node));
                membership.voter_ids().map(|id| (id, store(id))).collect()
            };
            // The candidate waits for the shortest election timeout, and this member answers after the other voters.
            let patience = Duration::from_millis(raft.config().election_timeout_min / 2);
            folder.set_electorate(Electorate {
                me: *raft.node_id(),
                voters: Box::new(voters),
                patience,
            });
        }
        let _ = self.raft.set(raft);
    }

    fn raft(&self) -> Result<&Raft<C, SM>> {
        self.raft
            .get()
            .ok_or_else(|| Status::unavailable("this member is starting"))
    }

    /// Decodes a request, and checks that it is meant for the data folder of this member.
    fn open<T: Decode>(&self, message: &RaftMessage) -> Result<T> {
        let WithStore { message, store } = decode(message)?;
        if let Some(folder) = &self.folder {
            folder.check(*self.raft()?.node_id(), store)?;
        }
        Ok(message)
    }

    /// Checks that the sender is the leader that the vote names, and that this member may follow it.
    async fn check_leader(&self, from: MemberId, vote: &VoteOf<C>) -> Result<()> {
        check::<C>(from, vote)?;
        match &self.folder {
            Some(folder) => folder.check_leader::<C>(vote).await,
            None => Ok(()),
        }
    }

    /// Encodes a response, which states the data folder of this member.
    fn seal(&self, message: impl Encode) -> Result<RaftMessage> {
        encode(0, &self.with_store(message))
    }

    fn with_store<T>(&self, message: T) -> WithStore<T> {
        let store = self.folder.as_ref().map(Folder::id);
        WithStore { message, store }
    }

    /// Answers each append request. The response stream ends after the first rejected or invalid request, or when the engine stops.
    fn answers(
        &self,
        from: MemberId,
        requests: Streaming<RaftMessage>,
    ) -> Result<Streaming<RaftMessage>> {
        let raft = self.raft()?.clone();
        // An error of the request stream is reported on the response stream, after the responses to all earlier requests.
        let stream_error = Arc::new(OnceLock::new());
        let first_error = Arc::clone(&stream_error);
        let (receiver, responder) = (self.clone(), self.clone());
        // A leader that has no entries to send keeps its stream open. Ending the requests also ends the task of the engine that reads them.
        let mut metrics = raft.server_metrics();
        let engine_stopped = async move { while metrics.changed().await.is_ok() {} };
        let requests = requests
            .take_until(Box::pin(engine_stopped))
            .then(move |message| {
                let receiver = receiver.clone();
                async move {
                    let request: AppendEntriesRequest<C> = receiver.open(&message?)?;
                    receiver.check_leader(from, &request.vote).await?;
                    Ok(request)
                }
            })
            .scan((), move |(), request: Result<_>| {
                let request = match request {
                    Ok(request) => Some(request),
                    Err(status) => {
                        let _ = first_error.set(status);
                        None
                    }
                };
                std::future::ready(request)
            });
        let answers = raft
            .stream_append(requests)
            .map(move |answer| responder.seal(answer.map_err(stopped)?));
        let end = futures_util::stream::once(async move { stream_error.get().cloned() })
            .filter_map(|stream_error| std::future::ready(stream_error.map(Err)));
        Ok(Streaming::new(answers.chain(end)))
    }
}

impl<C, SM> Engine for OpenRaft<C, SM>
where
    C: RaftTypeConfig<NodeId = u64>,
    SM: RaftStateMachine<C, SnapshotData = SnapshotFile>,
{
    async fn ask(&self, from: MemberId, ask: Ask, message: RaftMessage) -> Result<RaftMessage> {
        let raft = self.raft()?;
        match ask {
            Ask::Vote | Ask::PreVote => {
                let request: VoteRequest<C> = self.open(&message)?;
                check::<C>(from, &request.vote)?;
                let is_in_doubt = self.folder.as_ref().is_some_and(Folder::is_in_doubt);
                let is_permitted = match &self.folder {
                    Some(folder) => folder.permits(&request).await,
                    None => true,
                };
                // A pre-vote does not change the state of the engine.
                let answer = match ask {
                    Ask::Vote if is_permitted => raft.vote(request).await,
                    _ => raft.pre_vote(request).await,
                };
                let mut answer = answer.map_err(stopped)?;
                answer.vote_granted &= is_permitted;
                let answer = self.with_store(answer);
                encode(
                    0,
                    &Ballot {
                        answer,
                        is_in_doubt,
                    },
                )
            }
            Ask::TransferLeader => {
                let request: TransferLeaderRequest<C> = self.open(&message)?;
                check::<C>(from, request.from_leader())?;
                let answer = raft.handle_transfer_leader(request).await;
                self.seal(answer.map_err(stopped)?)
            }
            Ask::Heartbeat => {
                let request: AppendEntriesRequest<C> = self.open(&message)?;
                self.check_leader(from, &request.vote).await?;
                self.seal(raft.append_entries(request).await.map_err(stopped)?)
            }
        }
    }

    async fn append(
        &self,
        from: MemberId,
        requests: Streaming<RaftMessage>,
    ) -> Result<Streaming<RaftMessage>> {
        self.answers(from, requests)
    }

    async fn snapshot(&self, from: MemberId, received: ReceivedSnapshot) -> Result<RaftMessage> {
        let head = RaftMessage::new(received.term(), received.payload().clone());
        let (vote, meta): (VoteOf<C>, SnapshotMetaOf<C>) = self.open(&head)?;
        self.check_leader(from, &vote).await?;
        let path = received.path().to_owned();
        // The snapshot is verified here, because the engine stops permanently if it finds damaged data during the installation.
        let opened = tokio::task::spawn_blocking(move || {
            let snapshot = SnapshotFile::open(path)?;
            snapshot.verify()?;
            io::Result::Ok(snapshot)
        });
        let opened = opened.await.map_err(io::Error::other).flatten();
        let snapshot = opened.map_err(|error| {
            tracing::error!(from, error = %OneLine(&error), "a member has sent a damaged snapshot: check its disk");
            Status::data_loss(format!("the snapshot is damaged: {error}"))
        })?;
        let barrier = AppendEntriesRequest::<C> {
            vote: vote.clone(),
            prev_log_id: meta.last_log_id.clone(),
            entries: Vec::new(),
            leader_commit: None,
        };
        let raft = self.raft()?;
        let answer = raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await;
        // The file must exist until the installation has finished.
        drop(received);
        let mut answer = answer.map_err(stopped)?;
        // The engine answers at once if it knows the entries of the snapshot to be committed, even
        // if they are not on this disk yet. It answers an append request only after they are.
        let flushed = raft.append_entries(barrier).await.map_err(stopped)?;
        if let AppendEntriesResponse::HigherVote(vote) = flushed {
            answer.vote = vote;
        }
        self.seal(answer)
    }

    fn event(&self, event: Event) {
        // The engine must contact a recovered member immediately.
        if let Event::Standing {
            peer,
            standing: Standing::Up,
            ..
        } = event
            && let Some(raft) = self.raft.get().cloned()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move {
                let _ = raft.trigger().reset_backoff([peer]).await;
            });
        }
    }
}

impl<C, SM> Clone for OpenRaft<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    fn clone(&self) -> Self {
        Self {
            raft: Arc::clone(&self.raft),
            folder: self.folder.clone(),
        }
    }
}

impl<C, SM> Default for OpenRaft<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    fn default() -> Self {
        Self {
            raft: Arc::default(),
            folder: None,
        }
    }
}

impl<C, SM> fmt::Debug for OpenRaft<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenRaft")
            .field("started", &self.raft.get().is_some())
            .finish()
    }
}

/// Checks that the sender of a request is the candidate or leader that the request names.
fn check<C: RaftTypeConfig<NodeId = u64>>(from: MemberId, vote: &VoteOf<C>) -> Result<()> {
    let says = *vote.leader_id().node_id();
    if says == from {
        return Ok(());
    }
    tracing::warn!(
        from,
        says,
        "refused a request that a member sent in the name of another member"
    );
    Err(Status::permission_denied(format!(
        "member {from} has sent a request in the name of member {says}"
    )))
}

fn stopped(error: impl fmt::Display) -> Status {
    Status::unavailable(format!("the engine has stopped: {error}"))
}
