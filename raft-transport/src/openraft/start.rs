//! [`start`]: runs a member on the storage of this crate; and [`engine_config`], the settings under which that is safe.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use blixard_rpc::{Result, Status};
use openraft::{Config, Raft, SnapshotPolicy};

use super::{
    cluster::Cluster,
    compaction::compact,
    engine::OpenRaft,
    folder::Folder,
    machine::{Machine, Types},
    membership::Membership,
    network::Clients,
    open::{StoreOptions, open_within},
    state_store::{StateReader, StateStore},
};
use crate::{
    Transport, TransportConfig,
    platform::{spawn, spawn_blocking},
};

/// Returns safe settings of the engine for a transport, with any storage.
///
/// The times follow from [`election_timeout`](TransportConfig::election_timeout). Three settings differ from openraft's defaults:
///
/// - `enable_leader_restore` is off. A restarted leader that continues without an election does not know which entries it had committed,
///   and returns old values.
/// - `enable_pre_vote` is on, so that a member that returns or was removed does not depose the leader.
/// - `quorum_loss_probe_interval` is set, so that a leader without a majority does not keep its followers from electing another one.
#[must_use]
pub fn engine_config(transport: &TransportConfig) -> Config {
    let timeout =
        u64::from(u32::try_from(transport.election_timeout.as_millis()).unwrap_or(u32::MAX));
    Config {
        cluster_name: transport.cluster.clone(),
        heartbeat_interval: (timeout / 3).max(1),
        election_timeout_min: timeout,
        election_timeout_max: timeout * 2,
        enable_leader_restore: Some(false),
        enable_pre_vote: Some(true),
        quorum_loss_probe_interval: Some(timeout * 10),
        ..Config::default()
    }
}

/// The parts of a member that [`start`] has started. It runs until [`Cluster::shut_down`].
///
/// To start the member again in the same process, also drop these parts and their clones, which keep the folder open.
#[non_exhaustive]
pub struct Started<M: Machine> {
    /// The engine.
    pub raft: Raft<Types<M>, StateStore<M>>,
    /// Receives the requests of other members. Pass it to [`Transport::server`] or [`Groups::add`](crate::Groups::add).
    pub inbound: Arc<OpenRaft<Types<M>, StateStore<M>>>,
    /// Writes commands, and reports the health of the member.
    pub cluster: Cluster<Types<M>, StateStore<M>>,
    /// Forms the cluster, and changes its members.
    pub membership: Membership<Types<M>, StateStore<M>>,
    /// Reads the state of this member.
    pub state: StateReader<M>,
}

/// [Opens](super::open()) a data folder, and starts the engine with its [maintenance](Membership::maintain) and the [protection](Folder) of the folder.
///
/// Take `config` from [`engine_config`]. With its `snapshot_policy` or with `SnapshotPolicy::Never`, the function also starts [`compact`],
/// which limits the size of the log.
///
/// # Errors
/// - `INVALID_ARGUMENT` with the name of a setting that is invalid or unsafe
/// - `FAILED_PRECONDITION` if the folder cannot be opened, or if an entry in it cannot be read
pub async fn start<M: Machine>(
    transport: &Transport,
    config: Config,
    folder: impl Into<PathBuf>,
    machine: M,
) -> Result<Started<M>> {
    let mut config = checked(config, transport.config()).map_err(|problem| {
        Status::invalid_argument(format!(
            "{problem}: take the settings of the engine from `engine_config`"
        ))
    })?;
    let (path, options) = (
        folder.into(),
        StoreOptions::default().member(&transport.config().cluster, transport.id()),
    );
    let opened = spawn_blocking(move || open_within(&path, machine, &options, RELEASE_TIME)).await;
    let (log, store) = opened.map_err(cannot_start)?.map_err(cannot_start)?;
    let (folder, state) = (Folder::of(&log), store.reader());
    // `maintain` enables elections, unless the member would elect itself with old data.
    config.enable_elect &= !folder.is_in_doubt();
    // The leader completes a folder that was replaced by an older copy. That is safe, because such a folder is in doubt.
    config.allow_log_reversion = Some(true);
    // The default policy of the engine only counts entries, so large ones could fill the disk.
    let compacts = [SnapshotPolicy::Never, Config::default().snapshot_policy]
        .contains(&config.snapshot_policy);
    if config.snapshot_policy == SnapshotPolicy::Never {
        config.max_in_snapshot_log_to_keep = u64::MAX;
    }
    let clients = Clients::new(transport.clone()).folder(&folder);
    let raft = Raft::new(
        transport.id(),
        Arc::new(config),
        clients,
        log.clone(),
        store,
    )
    .await
    .map_err(cannot_start)?;
    let inbound = Arc::new(OpenRaft::new().folder(&folder));
    inbound.set(raft.clone());
    let membership = Membership::new(raft.clone(), transport.clone()).folder(&folder);
    spawn(membership.clone().maintain());
    if compacts {
        spawn(compact(raft.clone(), log));
    }
    let cluster = Cluster::new(raft.clone(), transport.clone()).folder(&folder);
    Ok(Started {
        raft,
        inbound,
        cluster,
        membership,
        state,
    })
}

fn checked(config: Config, transport: &TransportConfig) -> Result<Config, String> {
    if config.enable_leader_restore != Some(false) {
        return Err("`enable_leader_restore` must be `Some(false)`, because a restarted leader needs an election".to_owned());
    }
    if u128::from(config.heartbeat_interval) >= transport.election_timeout.as_millis() {
        return Err(
            "`heartbeat_interval` must be shorter than the `election_timeout` of the transport"
                .to_owned(),
        );
    }
    config.validate().map_err(|error| error.to_string())
}

fn cannot_start(error: impl fmt::Display) -> Status {
    Status::failed_precondition(format!("the member cannot start: {error}"))
}

impl<M: Machine> fmt::Debug for Started<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Started")
            .field("membership", &self.membership)
            .finish_non_exhaustive()
    }
}

/// Time in which the tasks of an engine that was shut down release its folder.
const RELEASE_TIME: Duration = Duration::from_secs(3);
