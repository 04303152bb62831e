//! [`Replica`]: the Raft engine of a member and its copy of the key-value store.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use blixard_raft_transport::{
    Class, Inbound, Transport, TransportConfig,
    openraft::{
        Clients, Cluster, Folder, LogStore, MAX_COMMAND_BYTES, MemberInfo, Membership, OpenRaft,
        StateExport, StateReader, StateStore, StoreOptions, Types, View, compact, engine_config,
        open,
    },
};
use blixard_rpc::{Result, Status, runner::Mode};
use blixard_services::raft::RaftServer;
use openraft::{
    BasicNode, Config, ReadPolicy, SnapshotPolicy,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    api::{ClassStatus, Found, KvError, Node, NodeStatus, PeerStatus},
    leading::{Engine, lead},
    machine::{Command, Kv},
};
use crate::Failure;

/// Information that a member has about the cluster.
pub type Members = Cluster<Types<Kv>, StateStore<Kv>>;

/// Members of the cluster, and the operations that change them.
pub type ClusterMembership = Membership<Types<Kv>, StateStore<Kv>>;

/// The replica of a member: its Raft engine, its copy of the key-value store, and the service for clients.
pub struct Replica {
    raft: Engine,
    /// Reports a full disk.
    log: LogStore<Types<Kv>>,
    inbound: Arc<OpenRaft<Types<Kv>, StateStore<Kv>>>,
    reader: StateReader<Kv>,
    transport: Transport,
    folder: Folder,
    membership: ClusterMembership,
    /// Information about the members, in the form of [`MemberInfo`].
    addresses: BTreeMap<u64, String>,
    /// Each read and write holds a permit while it uses the engine. [`retire`](Self::retire) takes all permits.
    calls: Semaphore,
    is_removed: Arc<AtomicBool>,
    /// The reason why the files of the engine are not in its folder any more.
    detached: watch::Sender<Option<String>>,
    /// Ends when the replica is dropped.
    _maintenance: JoinSet<()>,
}

impl Replica {
    /// Opens the log and the state in this folder, or creates them. The Raft engine uses `transport` to communicate
    /// with other members. `addresses` contains the address of each member, which can be followed by the fields of a
    /// [`MemberInfo`].
    ///
    /// # Errors
    ///
    /// Returns an error if the files cannot be opened.
    pub async fn open(
        transport: &Transport,
        folder: &Path,
        addresses: BTreeMap<u64, String>,
    ) -> Result<Self, Failure> {
        let TransportConfig {
            id,
            cluster,
            election_timeout,
            ..
        } = transport.config();
        let options = StoreOptions::default().member(cluster, *id);
        let (log, state) = open(folder, Kv, &options)?;
        let reader = state.reader();
        let folder = Folder::of(&log);
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            // The engine also takes this interval as the time limit for an answer. `lead` sends more heartbeats.
            heartbeat_interval: milliseconds(*election_timeout * 9 / 10),
            // `maintain` enables elections, unless the member would elect itself with old data.
            enable_elect: !folder.is_in_doubt(),
            // `compact` builds the snapshots.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            // The folder of a member can be replaced by an older copy, which the leader then completes.
            allow_log_reversion: Some(true),
            ..engine_config(transport.config())
        };
        let clients = Clients::new(transport.clone()).folder(&folder);
        let raft = Engine::new(
            *id,
            Arc::new(config.validate()?),
            clients,
            log.clone(),
            state,
        )
        .await?;
        let inbound = OpenRaft::new().folder(&folder);
        inbound.set(raft.clone());
        let membership = Membership::new(raft.clone(), transport.clone()).folder(&folder);
        let mut maintenance = JoinSet::new();
        maintenance.spawn(membership.clone().maintain());
        let is_removed = Arc::<AtomicBool>::default();
        let ((detached, reason), disk) = (watch::channel(None), log.clone());
        maintenance.spawn(lead(
            raft.clone(),
            move || disk.blocked().is_some() || reason.borrow().is_some(),
            Arc::clone(&is_removed),
            *election_timeout,
        ));
        maintenance.spawn(compact(raft.clone(), log.clone()));
        Ok(Self {
            raft,
            log,
            inbound: Arc::new(inbound),
            reader,
            transport: transport.clone(),
            folder,
            membership,
            addresses,
            calls: Semaphore::new(ALL_CALLS as usize),
            is_removed,
            detached,
            _maintenance: maintenance,
        })
    }

    /// Returns the service that other members call.
    #[must_use]
    pub fn raft_server(&self) -> RaftServer<Inbound<OpenRaft<Types<Kv>, StateStore<Kv>>>> {
        self.transport.server(Arc::clone(&self.inbound))
    }

    /// Returns the information that this member has about the cluster.
    #[must_use]
    pub fn cluster(&self) -> Members {
        Cluster::new(self.raft.clone(), self.transport.clone()).folder(&self.folder)
    }

    /// Returns the reason and the remedy if the data folder keeps this member out of elections.
    #[must_use]
    pub fn folder_problem(&self) -> Option<String> {
        self.folder.problem(self.transport.id())
    }

    /// Returns the members of the cluster, and the operations that change them.
    #[must_use]
    pub fn membership(&self) -> ClusterMembership {
        self.membership.clone()
    }

    /// Returns a copy of the data that contains every write that was acknowledged before the call.
    ///
    /// # Errors
    ///
    /// Returns `UNAVAILABLE` if this member is not the leader, or if the engine has stopped.
    pub async fn back_up(&self) -> Result<StateExport> {
        // Afterwards, the state machine has applied all acknowledged writes.
        self.confirm().await.map_err(|error| {
            Status::unavailable(format!("this member cannot create a backup now: {error}"))
        })?;
        let reader = self.reader.clone();
        let export = tokio::task::spawn_blocking(move || reader.export()).await;
        let export = export.map_err(std::io::Error::other).flatten();
        export.map_err(|error| Status::data_loss(format!("the data cannot be read: {error}")))
    }

    /// Removes a key. Returns whether it existed.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`put`](Node::put).
    pub async fn remove(&self, key: String) -> Result<bool, KvError> {
        Ok(key.len() <= MAX_VALUE_BYTES && self.write(Command::Remove { key }).await?.1)
    }

    /// Returns a view that contains every write that was acknowledged before the call.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`get`](Node::get).
    pub async fn view(&self) -> Result<View, KvError> {
        self.confirm().await?;
        self.reader.view().map_err(failed)
    }

    /// Returns the copy of this member, which may be outdated.
    pub(crate) fn local_view(&self) -> std::io::Result<View> {
        self.reader.view()
    }

    /// Returns the id of the data folder.
    pub(crate) fn store_id(&self) -> String {
        self.folder.id().to_string()
    }

    /// Returns whether another member has asked for another data folder of this member.
    pub(crate) fn is_unexpected(&self) -> bool {
        self.folder.is_unexpected()
    }

    /// Returns whether a leader has told this process of a committed entry.
    pub(crate) fn has_followed(&self) -> bool {
        self.raft
            .metrics()
            .borrow_watched()
            .cluster_committed
            .is_some()
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.folder.is_in_doubt()
    }

    /// Returns the term and the index of the last applied entry.
    pub(crate) fn position(&self) -> (u64, u64) {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        applied.map_or((0, 0), |it| (it.leader_id.term, it.index))
    }

    /// Returns the reason if the disk of the engine is full, hangs or is gone.
    pub(crate) fn blocked(&self) -> Option<String> {
        self.log
            .blocked()
            .or_else(|| self.detached.borrow().clone())
    }

    /// Keeps this member from leading and from accepting writes while its files may not outlast the process.
    pub(crate) fn set_detached(&self, reason: Option<String>) {
        self.detached.send_replace(reason);
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }

    /// Returns the member to which this one forwards calls.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.leader_while_blocked()
            .or_else(|| self.cluster().leader())
    }

    /// Returns the member whose heartbeats arrive while the engine is blocked. The engine itself
    /// cannot record a new leader then.
    pub(crate) fn leader_while_blocked(&self) -> Option<u64> {
        self.blocked()?;
        let heard = self.transport.members().into_iter().filter_map(|it| {
            let at = self
                .transport
                .peer(it.id())?
                .received_at(Class::Heartbeat)?;
            Some((at.elapsed(), it.id()))
        });
        heard
            .min()
            .filter(|it| it.0 < self.patience())
            .map(|it| it.1)
    }

    /// Waits for the engine, unless it is blocked and another member leads. Returns that member then.
    async fn unless_succeeded<T>(&self, work: impl Future<Output = T>) -> Result<T, u64> {
        let successor = async {
            loop {
                sleep(self.patience() / 4).await;
                if let Some(id) = self.leader_while_blocked() {
                    return id;
                }
            }
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            id = successor => Err(id),
        }
    }

    /// Returns the time in which a running member accepts a connection and answers.
    pub(crate) fn patience(&self) -> Duration {
        (2 * self.transport.config().election_timeout).max(Duration::from_secs(2))
    }

    /// Stops or resumes the elections, heartbeats and inquiries of a node that the cluster has removed.
    pub(crate) fn set_removed(&self, is_removed: bool) {
        self.is_removed.store(is_removed, Ordering::Relaxed);
        self.membership.set_removed(is_removed);
        self.raft.runtime_config().elect(!is_removed);
        self.raft.runtime_config().heartbeat(!is_removed);
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }

    /// Prepares a planned stop of the engine: transfers the leadership, and waits for the reads and writes in flight. Later calls are
    /// referred to the leader. Takes at most one second.
    pub async fn retire(&self) {
        let stepped_down = timeout(STEP_DOWN_PATIENCE, self.membership.step_down()).await;
        let late = |_| Status::deadline_exceeded("no other voter has taken over in time");
        match stepped_down.map_err(late).flatten() {
            Ok(None) => {}
            Ok(Some(member)) => tracing::info!(member, "the leadership was transferred"),
            Err(status) => tracing::warn!(%status, "the leadership was not transferred"),
        }
        // While this call waits, it holds all free permits, so that no new call gets one.
        let _all = timeout(CALL_PATIENCE, self.calls.acquire_many(ALL_CALLS)).await;
        self.calls.close();
    }

    /// Returns whether [`retire`](Self::retire) has completed.
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.calls.is_closed()
    }

    /// Waits for a call that was forwarded to the leader `id`, unless another member becomes the leader
    /// and the call does not end soon. The transport would wait for a silent leader for a long time.
    ///
    /// # Errors
    ///
    /// Returns `UNAVAILABLE` in that case. The former leader may have executed the call.
    pub(crate) async fn while_led_by<T>(
        &self,
        id: u64,
        call: impl Future<Output = T>,
    ) -> Result<T> {
        let pause = self.transport.config().election_timeout;
        let replaced = async {
            while self.leader() == Some(id) {
                sleep(pause / 4).await;
            }
            // The call itself may have transferred the leadership.
            sleep(pause.max(MIN_ANSWER_TIME)).await;
        };
        tokio::select! {
            answer = call => Ok(answer),
            () = replaced => Err(Status::unavailable(format!(
                "member {id} no longer leads, and has not answered"
            ))),
        }
    }

    fn begin_call(&self) -> Result<SemaphorePermit<'_>, KvError> {
        // Removed nodes can have a majority of their own after a recovery.
        if self.is_removed() {
            return Err(KvError::NotLeader { leader: None });
        }
        self.calls.try_acquire().map_err(|_| {
            let leader = self.raft.metrics().borrow_watched().current_leader;
            KvError::NotLeader {
                leader: leader.filter(|id| *id != self.transport.id()),
            }
        })
    }

    /// Returns the index of the entry, and whether the key existed.
    async fn write(&self, command: Command) -> Result<(u64, bool), KvError> {
        if let Some(reason) = self.blocked() {
            return Err(KvError::Other(Status::resource_exhausted(reason)));
        }
        let _call = self.begin_call()?;
        let written = self.unless_succeeded(self.raft.client_write(command)).await;
        match written.map_err(|id| KvError::Unclear {
            reason: format!("the leader cannot write to its disk, and member {id} leads now"),
        })? {
            Ok(done) => Ok((done.log_id.index, done.data)),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                Err(KvError::NotLeader {
                    leader: to.leader_id,
                })
            }
            Err(error) => Err(KvError::Unclear {
                reason: error.to_string(),
            }),
        }
    }

    async fn confirm(&self) -> Result<(), KvError> {
        let _call = self.begin_call()?;
        // A majority confirms that this node is still the leader, so its local copy is up to date.
        self.unless_succeeded(self.raft.ensure_linearizable(ReadPolicy::ReadIndex))
            .await
            .map_err(|id| KvError::NotLeader { leader: Some(id) })?
            .map_err(|error| KvError::NotLeader {
                leader: error.forward_to_leader().and_then(|to| to.leader_id),
            })?;
        Ok(())
    }

    /// Returns the information about a member that was passed to [`open`](Self::open).
    ///
    /// # Errors
    ///
    /// Returns an error if there is no such member.
    pub fn info(&self, id: u64) -> Result<MemberInfo, KvError> {
        let address = self.addresses.get(&id);
        let address = address.ok_or_else(|| failed(format!("there is no member {id}")))?;
        Ok(MemberInfo::from(&BasicNode::new(address)))
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}

impl Node for Replica {
    async fn put(&self, key: String, value: String) -> Result<u64, KvError> {
        let bytes = key.len() + value.len();
        if bytes > MAX_VALUE_BYTES {
            return Err(KvError::Other(Status::invalid_argument(format!(
                "key and value have {bytes} bytes; they may have {MAX_VALUE_BYTES} together"
            ))));
        }
        Ok(self.write(Command::Put { key, value }).await?.0)
    }

    async fn get(&self, key: String) -> Result<Found, KvError> {
        self.confirm().await?;
        self.local(key).await
    }

    async fn local(&self, key: String) -> Result<Found, KvError> {
        let value = self.reader.view().and_then(|view| view.get(key.as_bytes()));
        let value = value.map_err(failed)?;
        Ok(Found {
            value: value.map(|it| String::from_utf8_lossy(&it).into_owned()),
        })
    }

    async fn status(&self) -> Result<NodeStatus, KvError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let matched = |id: u64| {
            let replication = metrics.replication.as_ref()?;
            replication.get(&id)?.as_ref().map(|it| it.index)
        };
        let peers = self.transport.status().into_iter().map(|peer| PeerStatus {
            id: peer.id,
            matched: matched(peer.id),
            over: peer
                .route
                .map_or_else(String::new, |it| it.name().to_owned()),
            classes: peer
                .classes
                .iter()
                .map(|it| ClassStatus {
                    class: it.class.name().to_owned(),
                    health: it.standing.name().to_owned(),
                    round_trip_micros: it
                        .round_trip
                        .map(|it| u64::try_from(it.as_micros()).unwrap_or(u64::MAX)),
                })
                .collect(),
        });
        Ok(NodeStatus {
            id: metrics.id,
            role: format!("{:?}", metrics.state).to_lowercase(),
            term: metrics.current_term,
            leader: self.cluster().leader(),
            voters: metrics.membership_config.voter_ids().collect(),
            last: metrics.last_log_index,
            committed: metrics.local_committed.map(|it| it.index),
            applied: metrics.last_applied.map(|it| it.index),
            snapshot: metrics.snapshot.map(|it| it.index),
            mode: self.transport.mode().name().to_owned(),
            peers: peers.collect(),
        })
    }

    async fn begin(&self, members: Vec<u64>) -> Result<(), KvError> {
        let members = members.into_iter().map(|id| Ok((id, self.info(id)?)));
        let members: BTreeMap<_, _> = members.collect::<Result<_, KvError>>()?;
        Ok(self.membership.form(members).await?)
    }

    async fn voters(&self, members: Vec<u64>) -> Result<(), KvError> {
        let members: BTreeSet<u64> = members.into_iter().collect();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let known: BTreeSet<u64> = metrics.membership_config.nodes().map(|it| *it.0).collect();
        for new in members.difference(&known) {
            self.membership.add(*new, self.info(*new)?).await?;
        }
        self.raft
            .change_membership(members, false)
            .await
            .map_err(failed)?;
        Ok(())
    }

    async fn replace(&self, id: u64) -> Result<(), KvError> {
        Ok(self.membership.replace(id, self.info(id)?).await?)
    }

    async fn transfer(&self, to: u64) -> Result<(), KvError> {
        self.raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(failed)
    }

    async fn snapshot(&self) -> Result<(), KvError> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        let Some(end) = applied.map(|it| it.index) else {
            return Ok(());
        };
        self.raft.trigger().snapshot().await.map_err(failed)?;
        let wait = self.raft.wait(None);
        let taken = wait.metrics(|it| it.snapshot.is_some_and(|it| it.index >= end), "taken");
        taken.await.map_err(failed)?;
        self.raft.trigger().purge_log(end).await.map_err(failed)?;
        let forgotten = wait.metrics(|it| it.purged.is_some_and(|it| it.index >= end), "purged");
        forgotten.await.map_err(failed)?;
        Ok(())
    }

    async fn carry(&self, mode: String) -> Result<(), KvError> {
        let mode = [Mode::Iroh, Mode::Dual, Mode::Grpc]
            .into_iter()
            .find(|it| it.name() == mode || *it == Mode::Dual && mode == "both")
            .ok_or_else(|| Status::invalid_argument(format!("{mode:?} is no mode")))?;
        self.transport.set_mode(mode).map_err(KvError::Other)
    }
}

fn failed(error: impl fmt::Display) -> KvError {
    KvError::Other(Status::internal(error.to_string()))
}

/// Maximum size of a key and its value together. The rest of a command contains their names and lengths.
const MAX_VALUE_BYTES: usize = MAX_COMMAND_BYTES - 32;

/// More permits than calls can be in flight.
const ALL_CALLS: u32 = 1 << 28;
/// Time in which a former leader answers the calls that it has begun.
const MIN_ANSWER_TIME: Duration = Duration::from_secs(3);
const STEP_DOWN_PATIENCE: Duration = Duration::from_millis(750);
/// Time for the reads and writes in flight before the engine stops.
const CALL_PATIENCE: Duration = Duration::from_millis(250);
