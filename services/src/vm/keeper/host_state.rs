//! [`HostState`]: state that the service shares with all keepers. [`Consoles`] and [`DiskJobs`] let the service reach individual machines.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
};

use blixard_rpc::{Result, Status};
use tokio::sync::{mpsc, oneshot, watch};

use super::backup_job::BackupJob;
use crate::trash::{OpenFiles, Trash};
use crate::vm::{
    backend::{Console, SnapshotWork},
    migration::{Arrivals, Nodes},
    records::{ChangeRequest, Records},
};

/// State that is shared by the service and all keepers of a node.
#[derive(Debug)]
pub(crate) struct HostState<H> {
    pub(crate) hypervisor: Arc<H>,
    pub(crate) records: Records,
    pub(crate) consoles: Consoles,
    pub(crate) disk_jobs: DiskJobs,
    pub(crate) nodes: Nodes,
    pub(crate) arrivals: Arrivals,
    /// Space in bytes that must stay free on the disk when machines are received.
    pub(crate) keep_free_bytes: u64,
    /// Addresses that the health checks of all machines may reach.
    pub(crate) health_check_addresses: Arc<[SocketAddr]>,
    pub(crate) storage: Storage,
    pub(crate) trash: Trash,
    pub(crate) open_files: OpenFiles,
    /// UUIDs of the machines whose records were a copy when the host was opened.
    pub(crate) copied: Arc<Mutex<HashSet<String>>>,
}

/// Tells whether the host works on the right files.
#[derive(Clone, Default)]
pub(crate) struct Storage {
    /// The setting `HostConfig::verified_storage`.
    pub(crate) check: Option<Arc<dyn Fn() -> Result<()> + Send + Sync>>,
    /// Identity of the file with the records.
    pub(crate) home: String,
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Storage").field(&self.home).finish()
    }
}

impl<H> Clone for HostState<H> {
    fn clone(&self) -> Self {
        Self {
            hypervisor: Arc::clone(&self.hypervisor),
            records: self.records.clone(),
            consoles: self.consoles.clone(),
            disk_jobs: self.disk_jobs.clone(),
            nodes: self.nodes.clone(),
            storage: self.storage.clone(),
            trash: self.trash.clone(),
            open_files: self.open_files.clone(),
            copied: Arc::clone(&self.copied),
            arrivals: self.arrivals.clone(),
            keep_free_bytes: self.keep_free_bytes,
            health_check_addresses: Arc::clone(&self.health_check_addresses),
        }
    }
}

/// Consoles of the machines that have a process, by UUID.
#[derive(Clone, Debug, Default)]
pub(crate) struct Consoles(Arc<Mutex<HashMap<String, Arc<Console>>>>);

impl Consoles {
    pub(crate) fn of(&self, uuid: &str) -> Option<Arc<Console>> {
        self.0.lock().expect("no holder panics").get(uuid).cloned()
    }

    /// Closes all consoles. Their readers end after the remaining output.
    pub(crate) fn clear(&self) {
        let mut consoles = self.0.lock().expect("no holder panics");
        for (_, console) in consoles.drain() {
            console.close();
        }
    }

    pub(crate) fn set(&self, uuid: &str, console: Option<&Arc<Console>>) {
        let mut consoles = self.0.lock().expect("no holder panics");
        match console {
            Some(console) => consoles.insert(uuid.to_owned(), Arc::clone(console)),
            None => consoles.remove(uuid),
        };
    }
}

/// Work on the disks of a machine, which the keeper of the machine carries out.
#[derive(Debug)]
pub(crate) enum DiskJob {
    Snapshot(SnapshotJob),
    Backup(BackupJob),
}

/// Work on a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotJob {
    pub(crate) snapshot: String,
    pub(crate) work: SnapshotWork,
    pub(crate) request: ChangeRequest,
    pub(crate) done: oneshot::Sender<Result<bool>>,
}

/// Channels to the keepers, by the UUID of their machine.
#[derive(Clone, Default)]
pub(crate) struct DiskJobs(Arc<Mutex<HashMap<String, mpsc::Sender<DiskJob>>>>);

impl DiskJobs {
    /// Registers a keeper and returns the jobs for its machine, until [`end`](Self::end) is called.
    pub(crate) fn begin(&self, uuid: &str) -> mpsc::Receiver<DiskJob> {
        // One job runs while another waits. Further jobs are rejected.
        let (sender, receiver) = mpsc::channel(1);
        self.lock().insert(uuid.to_owned(), sender);
        receiver
    }

    /// Removes a keeper that has ended. If a new keeper was registered for the same machine, it stays registered.
    pub(crate) fn end(&self, uuid: &str) {
        self.lock()
            .retain(|known, keeper| known != uuid || !keeper.is_closed());
    }

    /// Copies the disks of a machine to an empty folder. Returns whether the copies contain the snapshots of the machine, or `None` if the
    /// state of the machine has changed meanwhile, so that the copies are incomplete.
    pub(crate) async fn back_up(
        &self,
        uuid: &str,
        folder: PathBuf,
        awaited: &Arc<watch::Sender<bool>>,
    ) -> Result<Option<bool>> {
        let keeper = self.lock().get(uuid).cloned();
        let (done, answer) = oneshot::channel();
        let job = DiskJob::Backup(BackupJob {
            folder,
            awaited: Arc::clone(awaited),
            done,
        });
        if let Some(keeper) = keeper
            && keeper.send(job).await.is_ok()
            && let Ok(done) = answer.await
        {
            return done.map(Some);
        }
        Ok(None)
    }

    /// Sends work on a snapshot to the keeper, and waits until it is complete.
    pub(crate) async fn run(
        &self,
        uuid: &str,
        snapshot: String,
        work: SnapshotWork,
        request: ChangeRequest,
    ) -> Result<bool> {
        let keeper = self.lock().get(uuid).cloned();
        let (done, answer) = oneshot::channel();
        let job = DiskJob::Snapshot(SnapshotJob {
            snapshot,
            work,
            request,
            done,
        });
        let gone = || Status::unavailable("it is not supervised at the moment: try again");
        match keeper.ok_or_else(gone)?.try_send(job) {
            Ok(()) => answer.await.map_err(|_| gone())?,
            Err(mpsc::error::TrySendError::Full(_)) => Err(Status::resource_exhausted(
                "another request for its disks is waiting already: try again later",
            )),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(gone()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, mpsc::Sender<DiskJob>>> {
        self.0.lock().expect("no holder panics")
    }
}

impl fmt::Debug for DiskJobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DiskJobs").field(&self.lock().len()).finish()
    }
}
