//! [`VmHost::back_up`]: copies the machines of a node while they are in use.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use blixard_rpc::{Code, Result, Status, status::OneLine};
use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};

use super::{lost_records::RUN, vm_host::VmHost};
use crate::{
    disk_space,
    loss::{Action, Asset, losses},
    private_files,
    vm::{
        api::{Change, DesiredState, VmState},
        backend::Hypervisor,
        records::{RECORDS_FILE, Record, blocking},
    },
};

/// Result of [`VmHost::back_up`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VmBackup {
    /// Names of the copied machines.
    pub machines: Vec<String>,
    /// Names and paths of the kernels, initrds and read-only disks of these machines. They are not part of the copy.
    pub files: Vec<(String, PathBuf)>,
    /// Hashes of their base images, which are not part of the copy either.
    pub bases: Vec<String>,
    /// Names of the machines whose snapshots are not part of the copy, because the machines were running.
    pub without_snapshots: Vec<String>,
    /// Names of the writable disks that are missing, or in whose place is another file.
    pub faulty_files: Vec<String>,
}

impl<H: Hypervisor> VmHost<H> {
    /// Records that a new machine has received the overlays of a backup. It then counts as stopped, so
    /// that an edit cannot change their base images.
    ///
    /// # Errors
    /// Returns `ABORTED` if the machine was started or deleted meanwhile.
    pub async fn mark_restored(&self, name: &str) -> Result<()> {
        let hypervisor = Arc::clone(&self.0.shared.hypervisor);
        let edit = move |record: Option<&Record>, now| {
            let mut record = record
                .filter(|it| it.life.state == VmState::Created)
                .and_then(|it| it.backed_up(now))
                .ok_or_else(|| {
                    Status::aborted("the machine was started or deleted during its restore")
                })?;
            record.life.state = VmState::Stopped;
            record.disks = hypervisor.own_disks(&record.id()?, &record.spec).len() as u32;
            Ok(Some(record))
        };
        self.0
            .shared
            .records
            .change(name, Change::default(), "Restore", edit)
            .await
            .map(drop)
    }

    /// Copies the records and the disks of the machines to `folder`, which must be empty or new. A node that gets the content of `folder` in
    /// its data folder has the machines.
    ///
    /// The machines can be used meanwhile. The copy contains the disks of each machine at one instant. For the guest, this is like a power
    /// failure at that instant. All machines in the copy are stopped, because they may still run on this node.
    ///
    /// The copy does not contain
    /// - the files that machines only read, which the result names,
    /// - snapshots of machines that run during the backup,
    /// - machines that are being received from another node or deleted, or that leave this node during the backup,
    /// - the responses to completed requests. A request that is repeated after the backup was restored is carried out again.
    ///
    /// # Errors
    /// - `FAILED_PRECONDITION` if `folder` is not empty, if another backup is in progress, or if a machine is being sent to a node that does
    ///   not respond.
    /// - `RESOURCE_EXHAUSTED` if less space than [`HostConfig::keep_free_bytes`](super::HostConfig::keep_free_bytes) would remain on the disk of
    ///   `folder`.
    /// - Other codes if a machine does not respond, or if a file cannot be read or written.
    ///
    /// After an error, all files of the copy are removed.
    ///
    /// # Cancel safety
    /// If the future is dropped, the backup ends, and its files are removed soon after.
    pub async fn back_up(&self, folder: &Path) -> Result<VmBackup> {
        let turn = Arc::clone(&self.0.backups.turn).try_lock_owned();
        let turn = turn.map_err(|_| {
            Status::failed_precondition(
                "another backup of the machines is in progress: wait until it is complete",
            )
        })?;
        let (host, folder) = (self.clone(), folder.to_owned());
        let (_awaited, dropped) = oneshot::channel::<()>();
        let done = tokio::spawn(async move {
            let _turn = turn;
            host.run_backup(folder, dropped).await
        });
        done.await
            .map_err(|error| Status::internal("a backup did not complete").with_source(error))?
    }

    async fn run_backup(
        &self,
        folder: PathBuf,
        dropped: oneshot::Receiver<()>,
    ) -> Result<VmBackup> {
        let target = blocking(move || Target::create(&folder)).await??;
        let awaited = Arc::new(watch::Sender::new(true));
        let mut closing = self.0.backups.closing.subscribe();
        let done = tokio::select! {
            done = self.copy_machines(&target.path, &awaited) => done,
            _ = dropped => Err(Status::cancelled("the backup was cancelled")),
            _ = closing.wait_for(|closing| *closing) => {
                Err(Status::unavailable("the machines of this node are being shut down"))
            }
        };
        if done.is_err() {
            // The keepers may still write to the folder.
            awaited.send_replace(false);
            awaited.closed().await;
            blocking(move || target.remove()).await?;
        }
        done
    }

    async fn copy_machines(
        &self,
        folder: &Path,
        awaited: &Arc<watch::Sender<bool>>,
    ) -> Result<VmBackup> {
        let mut records = self.0.shared.records.copy().await?;
        let mut needed_bytes: u64 = 0;
        for record in records.machines() {
            needed_bytes = needed_bytes.saturating_add(self.size_of_copy(record)?);
        }
        let keep_free_bytes = self.0.shared.keep_free_bytes;
        let has_room = |bytes| {
            disk_space::check_room(folder, "a backup of the machines", bytes, keep_free_bytes)
        };
        has_room(needed_bytes)?;
        let mut backup = VmBackup::default();
        let copied = async {
            let (mut files, mut bases) = (BTreeSet::new(), BTreeSet::new());
            for record in records.machines() {
                let Some(has_snapshots) = self.copy_machine(record, folder, awaited).await? else {
                    continue;
                };
                if !has_snapshots && self.has_snapshots(record) {
                    backup.without_snapshots.push(record.name.clone());
                }
                backup.machines.push(record.name.clone());
                let faults = self
                    .0
                    .shared
                    .records
                    .get(&record.name)
                    .into_iter()
                    .flat_map(|it| self.0.shared.inspect(&it).faults);
                backup
                    .faulty_files
                    .extend(faults.map(|it| it.image).filter(|it| !it.is_empty()));
                files.extend(record.spec.read_files().cloned());
                bases.extend(
                    record
                        .spec
                        .disks
                        .iter()
                        .map(|it| it.base.clone())
                        .filter(|it| !it.is_empty()),
                );
            }
            let find = |name: String| {
                self.0
                    .shared
                    .hypervisor
                    .find(&name)
                    .ok()
                    .map(|it| (name, it))
            };
            (backup.files, backup.bases) = (
                files.into_iter().filter_map(find).collect(),
                Vec::from_iter(bases),
            );
            Ok::<_, Status>(())
        };
        let is_full = async {
            loop {
                sleep(SPACE_CHECK).await;
                if let Err(status) = has_room(0) {
                    break status;
                }
            }
        };
        tokio::select! {
            copied = copied => copied?,
            status = is_full => return Err(status),
        }
        records.retain(&backup.machines);
        let path = folder.join(RECORDS_FILE);
        on_disk(awaited, move || records.write(&path)).await??;
        Ok(backup)
    }

    /// Copies the disks of a machine, and repeats this if the state of the machine changes meanwhile. Returns whether the copy contains the
    /// snapshots, or `None` if the machine is gone.
    async fn copy_machine(
        &self,
        record: &Record,
        folder: &Path,
        awaited: &Arc<watch::Sender<bool>>,
    ) -> Result<Option<bool>> {
        let shared = &self.0.shared;
        let name = &record.name;
        let folder = folder
            .join(RUN)
            .join(record.id()?.uuid.simple().to_string());
        let failed = |status: Status| {
            let message = format!("the machine {name} cannot be copied: {}", status.message());
            Status::new(status.code(), message)
        };
        for _ in 0..ATTEMPTS {
            let empty = folder.clone();
            let emptied = on_disk(awaited, move || {
                remove_folder(&empty)?;
                private_files::create_folder(&empty)
            });
            emptied
                .await?
                .map_err(|error| not_written(&folder, &error))?;
            let copied = shared
                .disk_jobs
                .back_up(&record.uuid, folder.clone(), awaited)
                .await;
            let is_here = shared.records.get(name).is_ok_and(|now| {
                now.uuid == record.uuid && now.life.desired != DesiredState::Deleted
            });
            if !is_here {
                let gone = folder.clone();
                let removed = on_disk(awaited, move || remove_folder(&gone)).await?;
                removed.map_err(|error| not_written(&folder, &error))?;
                return Ok(None);
            }
            if let Some(has_snapshots) = copied.map_err(failed)? {
                let copies = folder.clone();
                let synced = on_disk(awaited, move || sync(&copies)).await?;
                synced.map_err(|error| not_written(&folder, &error))?;
                return Ok(Some(has_snapshots));
            }
            sleep(RETRY).await;
        }
        Err(failed(Status::new(
            Code::Unavailable,
            "it is started or stopped again and again: stop it, and repeat the backup",
        )))
    }

    /// Returns the size of the disks that are copied for a machine, in bytes.
    fn size_of_copy(&self, record: &Record) -> Result<u64> {
        let disks = self
            .0
            .shared
            .hypervisor
            .own_disks(&record.id()?, &record.spec);

        // A machine that is deleted meanwhile needs no space.
        let sizes = disks
            .iter()
            .filter_map(|disk| Some(disk.offer(false).ok()?.data_bytes));
        Ok(sizes.sum())
    }

    /// Returns whether a copy of the running machine lacks snapshots, as a move would.
    fn has_snapshots(&self, record: &Record) -> bool {
        let assets = self.0.shared.assets(record).map(|all| {
            all.into_iter()
                .filter(|it| matches!(it, Asset::Snapshots { .. }))
                .collect()
        });
        !losses(&Action::MoveGuest(record.name.clone()), assets).is_empty()
    }
}

/// Folder of a backup.
struct Target {
    /// Absolute path, because hypervisors may have another working directory.
    path: PathBuf,
    is_new: bool,
}

impl Target {
    fn create(folder: &Path) -> Result<Self> {
        let is_new = !folder.exists();
        let created = private_files::create_folder(folder)
            .and_then(|()| folder.canonicalize())
            .and_then(|path| Ok((fs::read_dir(&path)?.next().is_none(), path)));
        let (is_empty, path) = created.map_err(|error| not_written(folder, &error))?;
        if !is_empty {
            return Err(Status::failed_precondition(format!(
                "the folder {} is not empty: use an empty or a new folder for the backup",
                folder.display()
            )));
        }
        Ok(Self { path, is_new })
    }

    fn remove(&self) {
        let records = self.path.join(RECORDS_FILE);
        let removed = remove_folder(&self.path.join(RUN))
            .and_then(|()| remove_file(&records.with_extension("new")))
            .and_then(|()| remove_file(&records))
            .and_then(|()| match self.is_new {
                true => fs::remove_dir(&self.path),
                false => Ok(()),
            });
        if let Err(error) = removed {
            tracing::warn!(folder = ?self.path, error = %OneLine(&error), "the files of an incomplete backup cannot be removed");
        }
    }
}

/// Runs blocking work on the files of a backup. If the future is dropped, the backup waits for the end of the work before it removes the files.
async fn on_disk<T: Send + 'static>(
    awaited: &watch::Sender<bool>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let working = awaited.subscribe();
    blocking(move || {
        let _working = working;
        work()
    })
    .await
}

fn not_written(folder: &Path, error: &io::Error) -> Status {
    let what = format!("the backup in {} cannot be written", folder.display());
    disk_space::failed(what, error)
}

fn remove_folder(path: &Path) -> io::Result<()> {
    unless_missing(fs::remove_dir_all(path))
}

fn remove_file(path: &Path) -> io::Result<()> {
    unless_missing(fs::remove_file(path))
}

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Syncs the copied files of a machine. Removes the folder if the machine has none.
fn sync(folder: &Path) -> io::Result<()> {
    let mut is_empty = true;
    for entry in fs::read_dir(folder)? {
        is_empty = false;
        File::open(entry?.path())?.sync_all()?;
    }
    match is_empty {
        true => fs::remove_dir(folder),
        false => Ok(()),
    }
}

/// Number of times that the disks of a machine are copied if its state changes meanwhile.
const ATTEMPTS: usize = 10;
const RETRY: Duration = Duration::from_secs(1);
/// Interval at which the free space is checked.
const SPACE_CHECK: Duration = Duration::from_millis(100);
