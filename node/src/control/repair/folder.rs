//! [`OwnFolder`]: keeps a node from answering for its machines with the wrong data folder.
//!
//! An empty folder looks the same on a new node and on a node whose disk is not mounted, and the
//! leader may be out of reach. The node therefore notes its recorded folder beside its key.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use blixard_raft_transport::openraft::StoreId;
use blixard_rpc::{Result, Status, call::Request, internal::small_file, status::OneLine};

use super::super::shared::Shared;
use crate::{
    cluster::enter, config::NodeConfig, durable, folders::Folders, generation::Generation,
};

#[derive(Debug)]
pub(crate) struct OwnFolder {
    shared: Shared,
    data: PathBuf,
    folders: Arc<Folders>,
    file: Option<PathBuf>,
    /// Id of the folder with which this node has last followed a leader.
    noted: Mutex<Option<String>>,
    /// The latest generation in which this node has run, for a restore after the loss of the folder.
    latest: Option<Generation>,
}

impl OwnFolder {
    pub(crate) fn open(shared: Shared, config: &NodeConfig, folders: Arc<Folders>) -> Self {
        let file = note_file(config);
        let noted = file
            .as_ref()
            .and_then(|it| small_file::read_to_string(it).ok());
        let noted = Mutex::new(noted.map(|it| it.trim().to_owned()));
        Self {
            shared,
            folders,
            data: config.node.data.clone(),
            file,
            noted,
            latest: Generation::of_host(config.key_file()).ok().flatten(),
        }
    }

    /// Notes the new id that a recovery or a restore has given to the folder of a stopped node.
    pub(crate) fn renew(config: &NodeConfig, id: StoreId) {
        // The node creates a missing note itself, with the right owner.
        if let Some(file) = note_file(config).filter(|it| it.exists()) {
            write_note(&file, &id.to_string());
        }
    }

    /// Refuses the calls that report or store machines and images, unless the folder is the right one. With the data of an earlier
    /// generation, the node only says what is wrong with it.
    pub(crate) fn check(&self, request: &Request) -> Result<()> {
        let is_any = |paths: &[&str]| paths.iter().any(|it| request.method.path().starts_with(it));
        if let Err(status) = self.shared.check_generation()
            && !is_any(&DIAGNOSTIC)
        {
            return Err(status);
        }
        if !is_any(&GUARDED) {
            return Ok(());
        }
        // The registry is in the open files, and may be the only list of this node's machines.
        let is_attached = || {
            if is_any(&[REGISTRY]) {
                Ok(())
            } else {
                self.folders.check_data()
            }
        };
        self.problem()
            .map_or_else(is_attached, Err)
            .map_err(Status::unavailable)
    }

    /// Returns the reason why the folder does not count. Notes a folder that a leader has accepted.
    pub(crate) fn problem(&self) -> Option<String> {
        let (shared, id, own) = (&self.shared, self.shared.id, self.shared.replica.store_id());
        if let Err(status) = shared.check_generation() {
            return Some(status.message().to_owned());
        }
        self.latest
            .iter()
            .for_each(|it| it.learn(shared.replica.term()));
        let mut noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        if noted.as_ref() == Some(&own) {
            return None;
        }
        if shared.leader().is_some()
            && shared.replica.has_followed()
            && shared.directory.has_id(id)
            && !shared.is_superseded(id, &own)
        {
            if let Some(file) = &self.file {
                write_note(file, &own);
            }
            *noted = Some(own);
            return None;
        }
        if enter::is_pending(&self.data) {
            return Some(format!(
                "node {id} has joined, but is no member yet: see its log"
            ));
        }
        (noted.is_some() || shared.replica.is_unexpected()).then(|| {
            format!(
                "member {id} has lost its data: {} is not the folder that the cluster knows; mount the \
                 disk and restart the node, or continue with this folder: `blixard member replace {id}`",
                self.data.display()
            )
        })
    }
}

fn note_file(config: &NodeConfig) -> Option<PathBuf> {
    config.key_file().map(|key| durable::beside(key, ".folder"))
}

fn write_note(file: &Path, id: &str) {
    if let Err(error) = durable::replace(file, &format!("{id}\n")) {
        tracing::warn!(?file, error = %OneLine(&error), "the data folder cannot be noted, so only a leader can detect its loss");
    }
}

const DIAGNOSTIC: [&str; 5] = [
    "/blixard.node.v1.",
    "/blixard.status.v1.",
    "/blixard.inspect.v1.",
    "/grpc.",
    "/blixard.control.v1.ControlService/Removal",
];

const REGISTRY: &str = "/blixard.control.v1.ControlService/Machines";

const GUARDED: [&str; 11] = [
    "/blixard.control.v1.ControlService/Losses",
    "/blixard.control.v1.ControlService/Trash",
    "/blixard.control.v1.ControlService/BringBack",
    "/blixard.control.v1.ControlService/Purge",
    "/blixard.control.v1.ControlService/Adopt",
    "/blixard.control.v1.ControlService/Unrecorded",
    REGISTRY,
    "/blixard.vm.v1.",
    "/blixard.image.v1.",
    "/blixard.cluster.v1.ClusterService/BackUp",
    "/blixard.control.v1.ControlService/Restore",
];
