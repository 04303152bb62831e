//! [`OwnFolder`]: keeps a node from answering for its machines with the wrong data folder.
//!
//! An empty folder looks the same on a new node and on a node whose disk is not mounted, and the
//! leader may be out of reach. The node therefore notes its recorded folder beside its key.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use blixard_raft_transport::openraft::StoreId;
use blixard_rpc::{Result, Status, call::Request, status::OneLine};

use super::super::shared::Shared;
use crate::{cluster::enter, config::NodeConfig, durable};

#[derive(Debug)]
pub(crate) struct OwnFolder {
    shared: Shared,
    data: PathBuf,
    file: Option<PathBuf>,
    /// Id of the folder with which this node has last followed a leader.
    noted: Mutex<Option<String>>,
}

impl OwnFolder {
    pub(crate) fn open(shared: Shared, config: &NodeConfig) -> Self {
        let file = note_file(config);
        let noted = file.as_ref().and_then(|it| fs::read_to_string(it).ok());
        let noted = Mutex::new(noted.map(|it| it.trim().to_owned()));
        Self {
            shared,
            data: config.node.data.clone(),
            file,
            noted,
        }
    }

    /// Notes the new id that a recovery or a restore has given to the folder of a stopped node.
    pub(crate) fn renew(config: &NodeConfig, id: StoreId) {
        // The node creates a missing note itself, with the right owner.
        if let Some(file) = note_file(config).filter(|it| it.exists()) {
            write_note(&file, &id.to_string());
        }
    }

    /// Refuses the calls that report or store machines and images, unless the folder is the right one.
    pub(crate) fn check(&self, request: &Request) -> Result<()> {
        let is_guarded = GUARDED
            .iter()
            .any(|it| request.method.path().starts_with(it));
        let problem = is_guarded.then(|| self.problem()).flatten();
        problem.map_or(Ok(()), |why| Err(Status::unavailable(why)))
    }

    /// Returns the reason why the folder does not count. Notes a folder that a leader has accepted.
    pub(crate) fn problem(&self) -> Option<String> {
        let (shared, id, own) = (&self.shared, self.shared.id, self.shared.replica.store_id());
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

const GUARDED: [&str; 5] = [
    "/blixard.control.v1.ControlService/Machines",
    "/blixard.vm.v1.",
    "/blixard.image.v1.",
    "/blixard.cluster.v1.ClusterService/BackUp",
    "/blixard.control.v1.ControlService/Restore",
];
