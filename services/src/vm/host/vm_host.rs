//! [`VmHost`]: runs the machines of a node.

use std::{
    path::Path,
    sync::{Arc, Mutex},
};

use blixard_rpc::{Result, Status, status::OneLine};
use tokio::{
    sync::{Mutex as AsyncMutex, Notify, mpsc, watch},
    task::{JoinHandle, JoinSet},
};

use super::{
    config::HostConfig,
    entry::Entry,
    lost_records,
    receive::{Fetch, Readers},
};
use crate::{
    data_folder::file_identity,
    private_files,
    trash::{OpenFiles, Trash},
    vm::{
        api::VmsServer,
        backend::Hypervisor,
        keeper::{Consoles, DiskJobs, HostState, Keeper, Storage},
        migration::Arrivals,
        records::{RECORDS_FILE, Records},
    },
};

/// Runs the machines of this node. Clones are handles of the same host.
///
/// Machines continue to run when the last handle is dropped or the host is [closed](Self::close), but they are no longer supervised. The
/// next host that opens the same folder adopts them.
#[derive(Debug)]
pub struct VmHost<H>(pub(super) Arc<Inner<H>>);

impl<H> Clone for VmHost<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

#[derive(Debug)]
pub(super) struct Inner<H> {
    pub(super) shared: HostState<H>,
    pub(super) fetch: Fetch,
    pub(super) readers: Readers,
    pub(super) entry: Arc<Entry>,
    pub(super) backups: Backups,
    /// Tells the keepers to stop supervising their machines.
    stop: Arc<Notify>,
    /// Task that runs the keepers. `None` after [`VmHost::close`] has taken it.
    keepers: Mutex<Option<JoinHandle<()>>>,
}

/// Backups of one host.
#[derive(Debug, Default)]
pub(super) struct Backups {
    /// Locked during a backup, until its files are complete or removed.
    pub(super) turn: Arc<AsyncMutex<()>>,
    pub(super) closing: watch::Sender<bool>,
}

impl Backups {
    /// Ends a backup that is in progress, while its machines are still supervised.
    async fn close(&self) {
        self.closing.send_replace(true);
        drop(self.turn.lock().await);
    }
}

impl<H> Drop for Inner<H> {
    fn drop(&mut self) {
        // The lock is only poisoned if a thread panicked while it held the lock. That thread has not taken the task.
        if let Ok(Some(keepers)) = self.keepers.get_mut() {
            keepers.abort();
        }
    }
}

impl<H: Hypervisor> VmHost<H> {
    /// Opens the records in `folder`, adopts the machines that are running, and supervises all machines.
    ///
    /// # Errors
    /// The records cannot be opened, because another host uses them or because of a disk error.
    pub async fn open(folder: impl AsRef<Path>, hypervisor: H) -> Result<Self> {
        Self::open_with(folder, hypervisor, HostConfig::default()).await
    }

    /// Opens a host with these settings.
    ///
    /// # Errors
    /// The same as for [`open`](Self::open).
    pub async fn open_with(
        folder: impl AsRef<Path>,
        hypervisor: H,
        config: HostConfig,
    ) -> Result<Self> {
        let folder = folder.as_ref();
        private_files::create_folder(folder).map_err(|error| {
            Status::failed_precondition(format!(
                "the folder {} cannot be created: {error}",
                folder.display()
            ))
        })?;
        lost_records::check(folder)?;
        let (sender, mut new_machines) = mpsc::unbounded_channel();
        let memory = config.memory_bytes;
        let memory = memory.unwrap_or_else(|| hypervisor.memory_bytes());
        let records = Records::open(folder.join(RECORDS_FILE), memory, sender).await?;
        let home = file_identity(&folder.join(RECORDS_FILE).metadata()?);
        let is_copy = |marked: &str| config.is_copy || !marked.is_empty() && marked != home;
        let copied = records
            .all()
            .into_iter()
            .filter(|it| is_copy(&it.marks.home))
            .map(|it| it.uuid.clone())
            .collect();
        let trash = config.trash.unwrap_or_else(|| Trash::new(folder));
        let shared = HostState {
            storage: Storage {
                home,
                ..config.storage
            },
            open_files: OpenFiles::new(trash.clone()),
            trash,
            copied: Arc::new(Mutex::new(copied)),
            hypervisor: Arc::new(hypervisor),
            records,
            consoles: Consoles::default(),
            disk_jobs: DiskJobs::default(),
            nodes: config.nodes,
            arrivals: Arrivals::default(),
            keep_free_bytes: config.keep_free_bytes.unwrap_or(KEEP_FREE_BYTES),
            health_check_addresses: config.health_check_addresses.into(),
        };
        let stop = Arc::new(Notify::new());
        let keepers = {
            let shared = shared.clone();
            let stop = Arc::clone(&stop);
            async move {
                let mut keepers = JoinSet::new();
                keepers.spawn(super::upkeep::keep_up(shared.clone()));
                loop {
                    tokio::select! {
                        () = stop.notified() => return keepers.shutdown().await,
                        next = new_machines.recv() => {
                            let Some(record_rx) = next else { return };
                            match Keeper::new(shared.clone(), record_rx) {
                                Ok(keeper) => drop(keepers.spawn(keeper.run())),
                                Err(status) => tracing::error!(%status, "a machine cannot be supervised"),
                            }
                        }
                        Some(ended) = keepers.join_next() => {
                            if let Err(error) = ended {
                                tracing::error!(error = %OneLine(&error), "the keeper of a machine has panicked");
                            }
                        }
                    }
                }
            }
        };
        Ok(Self(Arc::new(Inner {
            shared,
            fetch: config.fetch,
            readers: config.readers,
            entry: Arc::new(config.entry),
            backups: Backups::default(),
            stop,
            keepers: Mutex::new(Some(tokio::spawn(keepers))),
        })))
    }

    /// Returns the service, to be added to a router: `Router::new().add(host.server())`.
    #[must_use]
    pub fn server(&self) -> VmsServer<Self> {
        VmsServer::new(self.clone())
    }

    /// Returns the area that keeps the disks of deleted and moved machines.
    #[must_use]
    pub fn trash(&self) -> &Trash {
        &self.0.shared.trash
    }

    /// Returns the hypervisor.
    #[must_use]
    pub fn hypervisor(&self) -> &Arc<H> {
        &self.0.shared.hypervisor
    }

    /// Returns the base images that are in use: pairs of the hash of an image and a description of its user, such as `the machine web`. An
    /// image is in use as long as the machine exists.
    #[must_use]
    pub fn bases(&self) -> Vec<(String, String)> {
        let records = self.0.shared.records.all();
        let disks = records.iter().flat_map(|record| {
            let bases = record.spec.disks.iter().map(|disk| &disk.base);
            let bases = bases.filter(|base| !base.is_empty());
            bases.map(|base| (base.clone(), format!("the machine {}", record.name)))
        });
        disks.collect()
    }

    /// Stops supervising the machines, which continue to run, and closes the records. A backup in progress fails. All later calls fail with `UNAVAILABLE`. Afterwards,
    /// the folder can be opened again.
    pub async fn close(&self) {
        self.0.backups.close().await;
        self.0.stop.notify_one();
        let keepers = self.0.keepers.lock().expect("no holder panics").take();
        if let Some(keepers) = keepers {
            // The task has no result. If it panicked, its keepers have ended as well.
            let _ = keepers.await;
        }
        self.0.shared.consoles.clear();
        self.0.shared.records.close().await;
    }
}

/// The same value as for images that are fetched from other nodes.
const KEEP_FREE_BYTES: u64 = 1 << 30;
