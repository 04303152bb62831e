//! [`Hypervisor`]: checks, starts, finds and removes machines.

use std::{
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use blixard_rpc::{Result, Status};

use super::{
    disk::{OwnDisk, copy_all},
    guest::{Guest, GuestState, no_backups},
};
use crate::vm::api::{Hardware, Network, Snapshot, TransferDisk, TransferFile, VmProcess, VmSpec};

/// Identifies a machine. The name is for people. The UUID is unique and never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineId {
    /// Name of the machine on this node.
    pub name: String,
    /// Unique identifier of the machine.
    pub uuid: uuid::Uuid,
}

/// Runs machines on this node.
pub trait Hypervisor: Send + Sync + 'static {
    /// A machine that has a process.
    type Guest: Guest;

    /// Checks whether a machine with this specification could run on this node, as far as possible without running it.
    ///
    /// If `comes` is set, the machine is about to be received from another node. The disks that it writes to are transferred with it and
    /// must not exist yet.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, `NOT_FOUND`, `ALREADY_EXISTS` or `RESOURCE_EXHAUSTED`, with a message that says what to do.
    fn check(&self, spec: &VmSpec, comes: bool) -> impl Future<Output = Result<()>> + Send;

    /// Checks whether this node can start machines.
    ///
    /// # Errors
    /// The message says why it cannot, and what to do.
    fn ready(&self) -> impl Future<Output = Result<()>> + Send;

    /// Returns the memory in bytes that all machines together may use if the host sets no limit.
    fn memory_bytes(&self) -> u64;

    /// Returns the free space in bytes on the disk that holds the disks of machines.
    ///
    /// # Errors
    /// The free space cannot be determined.
    fn free_disk_bytes(&self) -> Result<u64>;

    /// Returns the processor time that a process has used and the memory in bytes that it occupies. Returns `None` if the process is gone.
    fn usage(&self, process: &VmProcess) -> Option<(Duration, u64)>;

    /// Starts the process of a machine. The guest does not run until [`resume`](Guest::resume) is called.
    ///
    /// A machine has at most one process, even after a crash of the daemon. If the machine already has a process, no other is started.
    ///
    /// # Errors
    /// The process could not be started, and does not exist.
    fn launch(
        &self,
        id: &MachineId,
        spec: &VmSpec,
    ) -> impl Future<Output = Result<Self::Guest>> + Send;

    /// Returns the hardware with which this node would start a machine. The values of `wanted` are kept if the hypervisor supports them.
    /// The hypervisor chooses the other values.
    ///
    /// The default implementation supports only isolated machines, and knows neither machine types nor processor models.
    fn hardware(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        wanted: &Hardware,
    ) -> impl Future<Output = Hardware> + Send {
        let _ = (id, spec, wanted);
        async { Hardware::default().with_network(Network::Isolated) }
    }

    /// Starts the process of a machine like [`launch`](Self::launch), with a result of [`hardware`](Self::hardware).
    ///
    /// # Errors
    /// The process could not be started, and does not exist.
    fn launch_with(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        hardware: &Hardware,
    ) -> impl Future<Output = Result<Self::Guest>> + Send {
        let _ = hardware;
        self.launch(id, spec)
    }

    /// Checks that machines can use the bridge and the addresses in `hardware`. The default implementation supports neither.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION`, with a message that says what to do.
    fn check_network(&self, hardware: &Hardware) -> impl Future<Output = Result<()>> + Send {
        let refusal = hardware.needs_check().then(|| {
            Status::failed_precondition(
                "the hypervisor supports neither bridges nor addresses of ports",
            )
        });
        std::future::ready(refusal.map_or(Ok(()), Err))
    }

    /// Frees the resources on the node that an ended process with this hardware has used.
    fn release(&self, id: &MachineId, hardware: &Hardware) -> impl Future<Output = ()> + Send {
        let _ = (id, hardware);
        async {}
    }

    /// Returns the folder that [`remove`](Self::remove) deletes, if machines have one.
    fn folder_of(&self, id: &MachineId) -> Option<PathBuf> {
        let _ = id;
        None
    }

    /// Returns whether a file in the folder of a machine is a log or a note of the hypervisor. All other files go to the trash before
    /// the folder is removed. This function blocks.
    fn is_note(&self, file: &Path) -> bool {
        let _ = file;
        false
    }

    /// Returns the names of the notes in a folder which say that an operation on the disks was interrupted. These notes stay with the
    /// disks, also in the trash. This function blocks.
    fn marks_in(&self, folder: &Path) -> Vec<&'static str> {
        let _ = folder;
        Vec::new()
    }

    /// Returns the machines that have a folder, or a process from a previous daemon. The name is empty if it is unknown.
    ///
    /// # Errors
    /// The folders cannot be listed.
    fn traces(&self) -> Result<Vec<(MachineId, Option<VmProcess>)>> {
        Ok(Vec::new())
    }

    /// Starts a process like [`receive`](Self::receive). `hardware` has the recorded values that `form` does not contain.
    ///
    /// # Errors
    /// The process could not be started, and does not exist.
    fn receive_with(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        hardware: &Hardware,
        form: &str,
        disks: &[TransferDisk],
    ) -> impl Future<Output = Result<Self::Guest>> + Send {
        let _ = hardware;
        self.receive(id, spec, form, disks)
    }

    /// Returns whether the node was rebooted since this process was started. The host then starts the machine again.
    fn has_rebooted_since(&self, process: &VmProcess) -> bool {
        let _ = process;
        false
    }

    /// Starts a process that receives a guest from another node, where it is [sent](Guest::send).
    ///
    /// `form` is the [form](Guest::form) of the sending process, and `disks` are [copied](Guest::copy_disk) while the guest runs. The guest
    /// does not run until [`resume`](Guest::resume) is called.
    ///
    /// # Errors
    /// The process could not be started, and does not exist.
    fn receive(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        form: &str,
        disks: &[TransferDisk],
    ) -> impl Future<Output = Result<Self::Guest>> + Send;

    /// Connects to a machine that is being [received](Self::receive), to transfer one of its disks.
    ///
    /// # Errors
    /// The machine does not receive disks.
    fn disk_wire(
        &self,
        id: &MachineId,
    ) -> impl Future<Output = Result<<Self::Guest as Guest>::Wire>> + Send;

    /// Returns the files of a machine that must be identical on both nodes of a migration.
    ///
    /// # Errors
    /// `NOT_FOUND` if a file does not exist. Other codes if a file cannot be read.
    ///
    /// # Cancel safety
    /// Dropping the future stops the reading of files.
    fn files(&self, spec: &VmSpec) -> impl Future<Output = Result<Vec<TransferFile>>> + Send;

    /// Returns the files of the disks that a machine writes to, except for those that were never created.
    fn own_disks(&self, id: &MachineId, spec: &VmSpec) -> Vec<OwnDisk>;

    /// Returns the path of a file that a specification can name. The default implementation takes the name for the path.
    ///
    /// # Errors
    /// `NOT_FOUND` if there is no such file.
    fn find(&self, name: &str) -> Result<PathBuf> {
        Ok(name.into())
    }

    /// Returns the canonical paths of all files that a specification names, except for those that do not exist.
    fn named(&self, spec: &VmSpec) -> Vec<PathBuf>;

    /// Returns whether a file is a shared image, on which the disks of machines on this node or on others can be based.
    fn is_image(&self, file: &Path) -> bool;

    /// Returns the latest console output of a machine that has no process, at most 64 KiB.
    /// Returns `None` if there is none.
    fn said(&self, id: &MachineId) -> Option<Vec<u8>>;

    /// Returns the paths to which the disks of a machine are written while it is received from another node. Nothing else uses these paths.
    ///
    /// # Errors
    /// The folders cannot be created.
    fn places(&self, id: &MachineId, spec: &VmSpec) -> Result<Vec<OwnDisk>>;

    /// Moves the disks of a machine that was received to their final paths. Calling it again has no effect. Methods that need the disks
    /// call it themselves.
    ///
    /// # Errors
    /// Another file exists at the final path, or the disks are inconsistent because [restoring](SnapshotWork::Restore) a snapshot was
    /// interrupted.
    fn settle(&self, id: &MachineId, spec: &VmSpec) -> Result<()>;

    /// Returns the snapshots of a machine. The machine may be in the process of being received, so this method does not move its disks.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the disks of the machine do not support snapshots.
    ///
    /// # Cancel safety
    /// Dropping the future ends the processes that read the disks.
    fn snapshots(
        &self,
        id: &MachineId,
        spec: &VmSpec,
    ) -> impl Future<Output = Result<Vec<Snapshot>>> + Send;

    /// Creates, restores or deletes a snapshot. Returns whether that changed anything.
    ///
    /// With `guest`, the snapshot includes the memory of the guest. The guest is paused during the work, which is not reported as an event.
    /// Call [`state`](Guest::state) afterwards, because the guest may have ended.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the disks of the machine do not support snapshots, or if a disk is in use. `NOT_FOUND` if the snapshot to
    /// restore does not exist.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. Do not drop the future before it is complete.
    fn snapshot(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        guest: Option<&mut Self::Guest>,
        name: &str,
        work: SnapshotWork,
    ) -> impl Future<Output = Result<bool>> + Send;

    /// Copies the disks to `folder` if this work on a snapshot would discard data, and returns whether it
    /// would. The copies contain that data, and have the names of [`OwnDisk::copy_name`].
    ///
    /// The default implementation copies the files as they are, which is right without a process.
    ///
    /// # Errors
    /// A disk cannot be copied.
    fn keep_disks(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        guest: Option<&mut Self::Guest>,
        (name, work): (&str, SnapshotWork),
        folder: &Path,
    ) -> impl Future<Output = Result<bool>> + Send {
        let _ = (guest, name);
        let disks = self.own_disks(id, spec);
        async move {
            if work != SnapshotWork::Create {
                copy_all(disks, spec, folder, || true).await?;
            }
            Ok(work != SnapshotWork::Create)
        }
    }

    /// Opens the disks and the base images that a process uses, and returns them with their last known
    /// paths. The default implementation opens the disks of the specification.
    fn open_files(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        process: &VmProcess,
    ) -> Vec<(PathBuf, File)> {
        let _ = process;
        let paths = self.own_disks(id, spec).into_iter().map(|it| it.file);
        paths
            .filter_map(|it| File::open(&it).ok().map(|file| (it, file)))
            .collect()
    }

    /// Returns the verified files of a machine's base images, by the positions of their disks.
    ///
    /// # Errors
    /// An image is not available.
    fn bases(&self, spec: &VmSpec) -> impl Future<Output = Result<Vec<(usize, PathBuf)>>> + Send {
        let _ = spec;
        async { Ok(Vec::new()) }
    }

    /// Copies the writable disks of a machine without a process, with their snapshots, to an empty folder. The copies have the names of [`OwnDisk::copy_name`]. No process can use the disks meanwhile.
    ///
    /// The copy ends early with `ABORTED` when `is_awaited` returns `false`. After that, nothing writes to `folder`.
    ///
    /// # Errors
    /// `UNIMPLEMENTED` if the hypervisor does not support backups. Other codes if a disk is in use, or if it cannot be copied.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. The copy continues until `is_awaited` returns `false`.
    fn back_up(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        folder: &Path,
        is_awaited: impl Fn() -> bool + Send + 'static,
    ) -> impl Future<Output = Result<()>> + Send {
        let _ = (id, spec, folder, is_awaited);
        async { Err(no_backups()) }
    }

    /// Finds the process of a machine that a previous daemon started. The process is not affected.
    ///
    /// `recorded` is the process that the previous daemon recorded, if it did.
    fn adopt(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        recorded: Option<&VmProcess>,
    ) -> impl Future<Output = Adoption<Self::Guest>> + Send;

    /// Removes the files that the hypervisor keeps for a machine without a process. Disks that are files in the image folder remain.
    ///
    /// # Errors
    /// Some files could not be removed.
    fn remove(&self, id: &MachineId, spec: &VmSpec) -> impl Future<Output = Result<()>> + Send;
}

/// Work on a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotWork {
    /// Create the snapshot. If it exists, nothing changes.
    Create,
    /// Restore the machine from the snapshot.
    Restore,
    /// Delete the snapshot. If it does not exist, nothing changes.
    Delete,
}

/// Result of the search for the process of a machine.
#[derive(Debug)]
pub enum Adoption<G> {
    /// The process, and the state of its guest.
    Found(G, GuestState),
    /// The machine has no process. The message says what was found instead.
    Gone(String),
    /// The machine may have a process, but the search was inconclusive for this reason. The caller should try again later.
    Unclear(String),
}
