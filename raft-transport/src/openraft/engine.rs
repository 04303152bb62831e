//! [`OpenRaft`]: passes requests of other members to openraft. It refuses requests whose stated sender differs from the authenticated one,
//! and requests for a data folder that this member has lost.

use std::{
    any::{Any, type_name},
    fmt, io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use blixard_rpc::{Result, Status, Streaming, status::OneLine};
use futures_util::StreamExt;
use openraft::{
    Instant as _, Raft, RaftTypeConfig,
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest},
    storage::{RaftStateMachine, Snapshot},
    type_config::alias::VoteOf,
    vote::{RaftLeaderId, RaftVote},
};

use crate::{
    Ask, Engine, Event, MemberId, RaftMessage, ReceivedSnapshot, Standing,
    platform::{spawn, spawn_blocking},
};

use super::{
    codec::{decode, encode},
    conversions::{authorize_transfer, from_append, from_heartbeat, member_ids},
    folder::{Electorate, Folder},
    format::{Decode, Encode},
    framed::{Unreadable, read_entries, read_snapshot},
    observed::Observed,
    readers::{self, Electors, Readers, require_program},
    snapshot_data::SnapshotData,
    snapshot_file::SnapshotFile,
    state_store,
    with_store::{Ballot, Noted, Notes, WithStore},
};
use tokio::sync::OnceCell;

/// Receiver of requests for openraft. Serve it with [`Transport::server`](crate::Transport::server).
///
/// It refuses all requests with `UNAVAILABLE` until [`set`](Self::set) provides the engine, which can only be created after the network.
pub struct OpenRaft<C, SM>
where
    C: RaftTypeConfig,
    SM: RaftStateMachine<C>,
{
    running: Arc<OnceLock<Running<C, SM>>>,
    folder: Option<Folder>,
    /// Set once the task of the engine has answered.
    has_started: Arc<OnceCell<()>>,
}

type Running<C, SM> = (Raft<C, SM>, Arc<Observed>, Arc<Readers>);

impl<C, SM> OpenRaft<C, SM>
where
    C: RaftTypeConfig<NodeId = u64>,
    SM: RaftStateMachine<C, SnapshotData: SnapshotData>,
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
            let store_of = folder.store_finder();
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
            if !folder.may_campaign(*raft.node_id(), raft.voter_ids()) {
                raft.runtime_config().elect(false);
            }
        } else if raft.config().allow_log_reversion == Some(true) {
            tracing::error!(
                "with `allow_log_reversion` and without a `Folder`, a member with a lost disk can lose acknowledged writes: use `start`, or set a folder"
            );
        }
        let (observed, metrics, config) = (Observed::of(&raft), raft.data_metrics(), raft.config());
        // The note in a heartbeat describes the heartbeat before it.
        let window = config
            .election_timeout_min
            .saturating_add(config.heartbeat_interval);
        observed.progress().window = Duration::from_millis(window.saturating_mul(2));
        let age = move || Some(metrics.borrow_watched().last_quorum_acked?.elapsed());
        let _ = observed.majority_age.set(Box::new(age));
        let readers = observed.readers.get_or_init(|| {
            let readers = self.folder.as_ref().and_then(Folder::readers);
            let (readers, metrics) = (readers.unwrap_or_default(), raft.server_metrics());
            readers.start::<C>(*raft.node_id(), move || {
                let metrics = metrics.borrow_watched();
                Electors {
                    members: member_ids::<C>(&metrics.membership_config),
                    voters: metrics.membership_config.voter_ids().collect(),
                }
            });
            readers
        });
        let readers = Arc::clone(readers);
        let _ = self.running.set((raft, observed, readers));
    }

    fn raft(&self) -> Result<&Raft<C, SM>> {
        Ok(&self.running()?.0)
    }

    fn readers(&self) -> Result<&Readers> {
        Ok(&self.running()?.2)
    }

    fn running(&self) -> Result<&Running<C, SM>> {
        self.running
            .get()
            .ok_or_else(|| Status::unavailable("this member is starting"))
    }

    /// Decodes a request, and checks that it is meant for the data folder of this member.
    fn open<T: Decode>(&self, message: &RaftMessage) -> Result<(T, Option<Notes>)> {
        let Noted(request, notes) = decode(message)?;
        Ok((self.check_store(request)?, notes))
    }

    fn check_store<T>(&self, WithStore { message, store }: WithStore<T>) -> Result<T> {
        if let Some(folder) = &self.folder {
            folder.check(*self.raft()?.node_id(), store)?;
        }
        Ok(message)
    }

    /// Returns the data folder. If it is in doubt, first waits for the task of the engine, which reports no voters until it has started.
    async fn folder_with_voters(&self) -> Result<Option<&Folder>> {
        if self.folder.as_ref().is_some_and(Folder::is_in_doubt) {
            let started = async || {
                self.raft()?
                    .is_initialized()
                    .await
                    .map(drop)
                    .map_err(stopped)
            };
            self.has_started.get_or_try_init(started).await?;
        }
        Ok(self.folder.as_ref())
    }

    /// Checks that the sender is the leader that the vote names, and that this member may follow it.
    async fn check_leader(&self, from: MemberId, vote: &VoteOf<C>) -> Result<()> {
        check::<C>(from, vote)?;
        match self.folder_with_voters().await? {
            Some(folder) => folder.check_leader::<C>(vote).await,
            None => Ok(()),
        }
    }

    /// Encodes a response, which states the data folder of this member.
    fn seal(&self, message: impl Encode, notes: Notes) -> Result<RaftMessage> {
        encode(0, &Noted(self.with_store(message), Some(notes)))
    }

    fn with_store<T>(&self, message: T) -> WithStore<T> {
        let store = self.folder.as_ref().map(Folder::id);
        WithStore { message, store }
    }

    /// Decodes and checks an append request. If an entry cannot be read, returns the entries before it, and the error for the leader.
    async fn open_entries(
        &self,
        from: MemberId,
        message: &RaftMessage,
    ) -> Result<(AppendEntriesRequest<C>, Option<Status>)> {
        let (raft, observed, _) = self.running()?;
        let applied = applied(raft);
        let (request, unreadable) = read_entries::<C>(&message.payload, applied)?;
        let request = self.check_store(request)?;
        self.check_leader(from, &request.vote).await?;
        let refusal = unreadable.map(|it| observed.cannot_read(*raft.node_id(), message.term, it));
        let committed = request.leader_commit.as_ref().map(|it| it.index);
        observed.progress().committed(committed, applied);
        Ok((request, refusal))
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
        let requests = requests.take_until(Box::pin(engine_stopped));
        let requests = futures_util::stream::unfold(
            (requests, receiver, first_error),
            move |(mut requests, receiver, error)| async move {
                if error.get().is_some() {
                    return None;
                }
                let message = requests.next().await?;
                let opened = async { receiver.open_entries(from, &message?).await }.await;
                let (request, refusal) = opened.map_err(|status| error.set(status)).ok()?;
                if let Some(status) = refusal {
                    let _ = error.set(status);
                }
                Some((request, (requests, receiver, error)))
            },
        );
        // A member that has restarted with another program gets a new stream, whose first response describes that program.
        let mut first_notes = Some(self.readers()?.full_notes());
        let answers = raft.stream_append(requests).map(move |answer| {
            let readers = responder.readers()?;
            let notes = first_notes.take().unwrap_or_else(|| readers.notes());
            responder.seal(from_append(answer.map_err(stopped)?), notes)
        });
        let end = futures_util::stream::once(async move { stream_error.get().cloned() })
            .filter_map(|stream_error| std::future::ready(stream_error.map(Err)));
        Ok(Streaming::new(answers.chain(end)))
    }
}

impl<C, SM> Engine for OpenRaft<C, SM>
where
    C: RaftTypeConfig<NodeId = u64>,
    SM: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    async fn ask(&self, from: MemberId, ask: Ask, message: RaftMessage) -> Result<RaftMessage> {
        let (raft, observed, readers) = self.running()?;
        match ask {
            Ask::Vote | Ask::PreVote => {
                let (mut request, notes) = self.open::<VoteRequest<C>>(&message)?;
                authorize_transfer(&mut request, &raft.server_metrics().borrow_watched().vote);
                check::<C>(from, &request.vote)?;
                let is_in_doubt = self.folder.as_ref().is_some_and(Folder::is_in_doubt);
                let is_permitted = match self.folder_with_voters().await? {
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
                let roster = observed
                    .roster
                    .get()
                    .filter(|_| notes.is_some_and(|it| it.wants_roster));
                let notes = Notes {
                    roster: roster.map(|it| it()).unwrap_or_default(),
                    ..readers.notes()
                };
                encode(
                    0,
                    &Noted(
                        Ballot {
                            answer,
                            is_in_doubt,
                        },
                        Some(notes),
                    ),
                )
            }
            Ask::TransferLeader => {
                let (request, _) = self.open::<TransferLeaderRequest<C>>(&message)?;
                check::<C>(from, request.from_leader())?;
                let answer = raft.handle_transfer_leader(request).await;
                self.seal(answer.map_err(stopped)?, readers.notes())
            }
            Ask::Heartbeat => {
                let (request, refusal) = self.open_entries(from, &message).await?;
                refusal.map_or(Ok(()), Err)?;
                let majority_age_ms = match self.open::<AppendEntriesRequest<C>>(&message)? {
                    (_, notes @ Some(_)) => {
                        let notes = require_program(from, notes)?;
                        readers.hear(from, &notes, true);
                        notes.majority_age_ms
                    }
                    // A leader whose `Carry` has no `adapter_state` sends no notes, and cannot tell whether it has a majority.
                    (_, None) => Some(0),
                };
                if let Some(age) = majority_age_ms {
                    observed.progress().confirm(Duration::from_millis(age));
                }
                let answer = raft.append_entries(request).await.map_err(stopped)?;
                self.seal(from_heartbeat(answer), readers.notes_for(from))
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
        let head = read_snapshot::<C>(received.payload()).map_err(|status| {
            let Some((raft, observed, _)) = self.running.get() else {
                return status;
            };
            let unreadable = Unreadable {
                index: applied(raft).map_or(0, |it| it + 1),
                cause: status.message().to_owned(),
            };
            let refusal = observed.cannot_read(*raft.node_id(), received.term(), unreadable);
            status.with_metadata(refusal.metadata().clone())
        });
        let (vote, meta) = self.check_store(head?)?;
        self.check_leader(from, &vote).await?;
        let path = received.path().to_owned();
        // The snapshot is verified here, because the engine stops permanently if it finds damaged data during the installation.
        let opened = spawn_blocking(move || {
            let snapshot = SnapshotFile::open(path)?;
            // The snapshots of other state machines can have any content.
            if type_name::<SM>().starts_with(state_store::MODULE) || snapshot.has_our_format()? {
                snapshot.verify()?;
            }
            SM::SnapshotData::from_file(snapshot)
        });
        let opened = opened.await.map_err(io::Error::other).flatten();
        let snapshot = opened.map_err(|error| {
            tracing::error!(from, error = %OneLine(&error), "a member has sent a damaged snapshot: check its disk");
            Status::data_loss(format!("the snapshot is damaged: {error}"))
        })?;
        // The engine answers only when the entries are on this disk, also if it needs no snapshot for them.
        let answer = self
            .raft()?
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await;
        // The file must exist until the installation has finished.
        drop(received);
        self.seal(answer.map_err(stopped)?, self.readers()?.notes())
    }

    async fn check(&self, from: MemberId, question: RaftMessage) -> Result<RaftMessage> {
        let payload = readers::answer::<C>(self.readers()?, from, question.payload)?;
        Ok(RaftMessage::new(0, payload))
    }

    fn adapter_state(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(Arc::<Observed>::clone(&self.running.get()?.1))
    }

    fn event(&self, event: Event) {
        // The engine must contact a recovered member immediately.
        if let Event::Standing {
            peer,
            standing: Standing::Up,
            ..
        } = event
            && let Ok(raft) = self.raft().cloned()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            spawn(async move {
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
            running: Arc::clone(&self.running),
            folder: self.folder.clone(),
            has_started: Arc::clone(&self.has_started),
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
            running: Arc::default(),
            folder: None,
            has_started: Arc::default(),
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
            .field("started", &self.running.get().is_some())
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

fn applied<C: RaftTypeConfig, SM: RaftStateMachine<C>>(raft: &Raft<C, SM>) -> Option<u64> {
    Some(
        raft.data_metrics()
            .borrow_watched()
            .last_applied
            .as_ref()?
            .index,
    )
}

fn stopped(error: impl fmt::Display) -> Status {
    Status::unavailable(format!("the engine has stopped: {error}"))
}
