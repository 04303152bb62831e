//! [`Qemu`]: runs machines as QEMU processes.

use std::{
    collections::BTreeSet,
    fs::{self, File, TryLockError},
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use blixard_rpc::{Result, Status, status::OneLine};
use command_fds::CommandFdExt as _;
use tokio::{
    net::UnixStream,
    sync::Mutex,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::origin::Origin;
use super::{
    args,
    config::{Accelerator, QemuConfig},
    cpu,
    disk::{Bases, WritableDisks, image, saved},
    guest::{ConnectError, Form, ProcessInfo, QemuGuest},
    machine_types::MachineTypes,
    nat, network,
    probe::{self, KvmDevice},
    snapshot::{self, Disks},
    system::{
        CONSOLE_LOG, LOADING, LOG, Limit, Limits, Process, SHELL, append_to_file, boot_id,
        failed_in, memory_bytes, private_command, process, remove_file, socket,
    },
    traces::{OWNER, Survivors},
};
use crate::{
    disk,
    disk_space::free_bytes,
    private_files,
    vm::{
        api::{
            DiskFormat, Hardware, Network, ResetPolicy, Snapshot, TransferDisk, TransferFile,
            VmProcess, VmSpec,
        },
        backend::{
            Adoption, Guest, GuestEvent, Heard, Hypervisor, MachineId, OwnDisk, SnapshotWork,
            copy_all,
        },
    },
};

/// Runs machines with QEMU on this node.
#[derive(Debug)]
pub struct Qemu {
    config: QemuConfig,
    /// Result of the last detection. The lock is held during a detection, so that other callers wait for its result.
    accelerator: Mutex<Option<(KvmDevice, Accelerator)>>,
    machine_types: MachineTypes,
    /// Whether a test guest has run since the last failure.
    ran: AtomicBool,
    limits: Limits,
    pub(super) survivors: Survivors,
}

impl Qemu {
    /// Names of the files beside the disks of a machine which say that the restore of a snapshot was interrupted. The disks may then be
    /// inconsistent, so a backup contains these files.
    pub const DISK_MARKS: [&str; 2] = [snapshot::RESTORING, snapshot::UNDO];

    /// Creates the folders if they do not exist. QEMU does not have to be installed until a machine is started.
    ///
    /// # Errors
    /// A folder cannot be created.
    pub fn open(mut config: QemuConfig) -> Result<Self> {
        for folder in [&mut config.run, &mut config.images] {
            private_files::create_folder(folder)
                .and_then(|()| {
                    *folder = folder.canonicalize()?;
                    Ok(())
                })
                .map_err(|error| {
                    Status::failed_precondition(format!(
                        "the folder {} cannot be created: {error}",
                        folder.display()
                    ))
                })?;
        }
        if let Err(error) = private_files::restrict(&config.run) {
            tracing::warn!(folder = ?config.run, error = %OneLine(&error), "other users may have access to the folder of machines: make the user of this node its owner");
        }
        probe::end_left_over(&config.run);
        Ok(Self {
            survivors: Survivors::find(&config.run),
            config,
            accelerator: Mutex::new(None),
            machine_types: MachineTypes::default(),
            ran: AtomicBool::new(false),
            limits: Limits::default(),
        })
    }

    /// Returns the accelerator with which machines are started now. Running machines keep their accelerator.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if QEMU is not installed or cannot run a guest. The message says what to do.
    pub async fn accelerator(&self) -> Result<Accelerator> {
        if self.config.accelerator != Accelerator::Auto {
            return Ok(self.config.accelerator);
        }
        let mut known = self.accelerator.lock().await;
        let device = KvmDevice::now();
        if let Some((then, accelerator)) = &*known
            && *then == device
        {
            return Ok(*accelerator);
        }
        let found = probe::accelerator(&self.config, &self.limits.checks, &device).await?;
        *known = Some((device, found));
        Ok(found)
    }

    fn own(&self, id: &MachineId) -> WritableDisks<'_> {
        WritableDisks {
            uuid: id.uuid,
            images: &self.config.images,
            folder: self.folder(id.uuid),
        }
    }

    /// Rejects a machine that would write to a shared image.
    fn check_not_written(&self, spec: &VmSpec) -> Result<()> {
        let bases = self.config.bases.as_ref();
        bases.map_or(Ok(()), |it| it.check_not_written(spec, &self.config.images))
    }

    fn disks<'a>(&'a self, spec: &VmSpec, folder: &'a Path, limit: &'a Limit) -> Result<Disks<'a>> {
        let config = &self.config;
        Disks::of(&config.image_tool, limit, spec, &config.images, folder)
    }

    fn folder(&self, uuid: Uuid) -> PathBuf {
        self.config.run.join(uuid.simple().to_string())
    }

    fn place(&self, id: &MachineId, spec: &VmSpec) -> ProcessInfo {
        ProcessInfo {
            folder: self.folder(id.uuid),
            uuid: id.uuid,
            ends_by_reset: spec.on_reset == ResetPolicy::Fail,
        }
    }

    /// Takes the lock of a folder. Waits up to `patience` for another process to release it.
    async fn lock(&self, folder: &Path, patience: Duration) -> io::Result<Option<File>> {
        let lock = append_to_file(&folder.join(LOCK))?;
        let until = Instant::now() + patience;
        loop {
            match lock.try_lock() {
                Ok(()) => return Ok(Some(lock)),
                Err(TryLockError::WouldBlock) if Instant::now() < until => sleep(POLL).await,
                Err(TryLockError::WouldBlock) => return Ok(None),
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }

    /// Makes sure that a machine has no process, for as long as the returned file is open.
    async fn alone(&self, id: &MachineId) -> Result<File> {
        let folder = self.folder(id.uuid);
        private_files::create_folder(&folder)
            .map_err(failed_in(&folder, "cannot create the folder"))?;
        let lock = self.lock(&folder, LOCK_PATIENCE).await;
        let lock = lock.map_err(failed_in(&folder, "cannot lock the folder"))?;
        // The lock of such a process is in a folder that was replaced.
        if let Some(VmProcess { pid, .. }) = self.survivors.of(id.uuid).filter(|_| lock.is_some()) {
            return Err(Status::failed_precondition(format!(
                "{} still runs as process {pid}, from a folder that is not at {} any more: bring that folder back and restart the node, or end the process",
                id.name,
                folder.display()
            )));
        }
        lock.ok_or_else(|| {
            Status::failed_precondition(format!(
                "another process of {} still holds the lock in {}",
                id.name,
                folder.display()
            ))
        })
    }

    /// Starts a process. If `comes` is set, the process waits for a guest from another node.
    async fn start(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        hardware: &Hardware,
        comes: bool,
    ) -> Result<QemuGuest> {
        if !comes {
            self.own(id).settle(spec)?;
        }
        self.check_not_written(spec)?;
        self.check_network(hardware).await?;
        let tap = network::tap_name(&self.folder(id.uuid));
        let accelerator = self.accelerator().await?;
        let bases = Bases::of(spec, self.config.bases.as_ref()).await?;
        let images = &self.config.images;
        let places = comes.then(|| self.own(id).places(spec)).transpose()?;
        let arguments = args::of(
            id,
            spec,
            accelerator,
            (images, &tap),
            hardware,
            &bases,
            places.as_deref(),
        )?;
        let folder = self.folder(id.uuid);
        let lock = self.alone(id).await?;
        if snapshot::was_interrupted(&folder) {
            let disks = self.disks(spec, &folder, &self.limits.changes)?;
            disks.undo_interrupted().await?;
        }
        snapshot::check_whole(&folder)?;
        bases.overlay(spec, &folder)?;
        let log = (|| {
            for old in [
                socket::QMP,
                socket::CONSOLE,
                socket::AGENT,
                socket::WIRE,
                socket::DISKS,
            ] {
                remove_file(&folder.join(old))?;
            }
            let log = folder.join(LOG);
            remove_file(&log)?;
            // In append mode, QEMU continues at the new end after the log was truncated.
            append_to_file(&log)
        })()
        .map_err(failed_in(&folder, "cannot prepare the folder"))?;
        if hardware.network == Network::Bridge {
            network::attach(&tap, hardware).await?;
        }
        let sockets = match hardware.network {
            Network::Nat => {
                nat::sockets().map_err(failed_in(&folder, "cannot filter the network of"))?
            }
            _ => Vec::new(),
        };
        let spawned = private_command(&self.config.binary)
.fd_mappings(sockets)
.map_err(|error| Status::internal(error.to_string()))?
            .args(arguments)
            .env(OWNER, &self.config.run)
            // The paths of the sockets are relative to this folder, because the operating system limits their length.
            .current_dir(&folder)
            .stdin(Stdio::from(lock))
            .stdout(Stdio::null())
            .stderr(Stdio::from(log))
            // Signals that a terminal sends to the group of the daemon must not reach QEMU.
            .process_group(0)
            .spawn();
        let mut child = spawned.map_err(|error| {
            Status::failed_precondition(format!(
                "{SHELL}, which starts QEMU, cannot be run: {error}"
            ))
        })?;
        let process = match Process::hold(child.id()) {
            Ok(process) => process,
            Err(error) => {
                // Nothing has waited for the process yet, so its number cannot belong to another process. It may have ended already.
                let _ = child.kill();
                let _ = child.wait();
                return Err(failed_in(&folder, "cannot watch the process of the folder")(error));
            }
        };
        let place = self.place(id, spec);
        match QemuGuest::connect(process, place, Heard::FromStart, START_PATIENCE).await {
            Ok(guest) if guest.answers() => Ok(guest),
            Ok(mut guest) => {
                guest.kill();
                while !matches!(guest.event().await, GuestEvent::Gone(_)) {}
                Err(Status::unavailable(format!(
                    "QEMU did not answer within {START_PATIENCE:?}, and was killed"
                )))
            }
            Err(ConnectError::Ended(why)) => {
                self.machine_types.forget();
                // The cause may be that the program does not exist, or that it does not start at all.
                probe::starts(&self.config, &self.limits.checks).await?;
                Err(Status::unavailable(why))
            }
            Err(ConnectError::Another(process, why)) => {
                process.kill_group();
                process.ended().await;
                Err(Status::failed_precondition(why))
            }
        }
    }

    async fn search(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        recorded: Option<&VmProcess>,
    ) -> Result<QemuGuest, NotFound> {
        let place = self.place(id, spec);
        let connect =
            |process| QemuGuest::connect(process, place.clone(), Heard::Later, ADOPT_PATIENCE);
        let mut found = "no process was recorded".to_owned();
        if let Some(recorded) = recorded {
            match Process::hold_recorded(recorded) {
                Ok(process) => match connect(process).await {
                    Ok(guest) => return Ok(guest),
                    Err(ConnectError::Ended(why) | ConnectError::Another(_, why)) => found = why,
                },
                Err(why) => found = why,
            }
        }
        let folder = &place.folder;
        match fs::symlink_metadata(folder) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(NotFound::Gone(found));
            }
            Err(error) => return Err(NotFound::Unclear(format!("{found}; {error}"))),
        }
        let until = Instant::now() + ADOPT_PATIENCE;
        loop {
            match self.lock(folder, Duration::ZERO).await {
                Ok(Some(_)) => return Err(NotFound::Gone(found)),
                Ok(None) => {}
                Err(error) => {
                    return Err(NotFound::Unclear(format!(
                        "{found}; its lock cannot be read: {error}"
                    )));
                }
            }
            // Another process holds the lock. It was not recorded, or it is not the recorded one.
            for pid in process::with_arguments(args::UUID, &id.uuid.to_string()) {
                // Other programs may have the same arguments, for example a search for the process. Only the process of the machine has the
                // lock as its standard input.
                let Ok(process) = Process::hold(pid) else {
                    continue;
                };
                if !process::stdin_is(pid, &folder.join(LOCK)) {
                    continue;
                }
                match connect(process).await {
                    Ok(guest) => return Ok(guest),
                    Err(ConnectError::Ended(why) | ConnectError::Another(_, why)) => found = why,
                }
            }
            if Instant::now() > until {
                return Err(NotFound::Unclear(format!(
                    "{found}; another process holds the lock in {}",
                    folder.display()
                )));
            }
            sleep(POLL).await;
        }
    }
}

/// Result of an unsuccessful search for a process.
enum NotFound {
    Gone(String),
    Unclear(String),
}

impl Hypervisor for Qemu {
    type Guest = QemuGuest;

    async fn check(&self, spec: &VmSpec, comes: bool) -> Result<()> {
        self.check_not_written(spec)?;
        let bases = Bases::of(spec, self.config.bases.as_ref()).await?;
        args::check(spec, &self.config.images, &bases, comes)?;
        match comes {
            true => Ok(()),
            false => args::check_content(spec, &self.config.images),
        }
    }

    /// Runs a test guest once. After that, it is enough that the program starts.
    async fn ready(&self) -> Result<()> {
        let runs = async {
            let accelerator = self.accelerator().await?;
            if self.ran.load(Ordering::Relaxed) {
                return probe::starts(&self.config, &self.limits.checks).await;
            }
            probe::check(&self.config, &self.limits.checks, accelerator).await
        };
        let ready = runs.await;
        self.ran.store(ready.is_ok(), Ordering::Relaxed);
        ready
    }

    /// Reserves one eighth of the memory of the node for the system, but at most 1 GiB.
    fn memory_bytes(&self) -> u64 {
        let all = memory_bytes();
        all - (all / 8).min(1 << 30)
    }

    fn free_disk_bytes(&self) -> Result<u64> {
        free_bytes(&self.config.images)
    }

    fn usage(&self, process: &VmProcess) -> Option<(Duration, u64)> {
        process::usage(process)
    }

    async fn launch(&self, id: &MachineId, spec: &VmSpec) -> Result<QemuGuest> {
        let hardware = self.hardware(id, spec, &Hardware::default()).await;
        self.launch_with(id, spec, &hardware).await
    }

    /// A machine of commit `aaa05ce` has no recorded hardware. It gets the machine type of its latest snapshot with memory, if it has one.
    /// The default processor can continue such a snapshot, because it has all features of the other models.
    async fn hardware(&self, id: &MachineId, spec: &VmSpec, wanted: &Hardware) -> Hardware {
        let mut hardware = wanted
            .clone()
            .or(&Hardware::default().with_network(Network::Isolated));
        let types = self
            .machine_types
            .list(&self.config.binary, &self.limits.lists)
            .await;
        if hardware.machine_type.is_empty() {
            // The first disk contains the memory.
            let first = self.own(id).disks(spec).into_iter().next();
            let first = first.filter(|disk| disk.format == DiskFormat::Qcow2);
            let saved = first.and_then(|disk| saved::machine_type(&disk.file));
            if let Some(saved) = saved.filter(|saved| types.contains(saved)) {
                hardware.machine_type = saved;
            }
        }
        if let Some(default) = types.first()
            && !types.contains(&hardware.machine_type)
        {
            hardware.machine_type.clone_from(default);
        }
        if cpu::option(&hardware.cpu_model).is_none() {
            cpu::DEFAULT.clone_into(&mut hardware.cpu_model);
        }
        hardware
    }

    async fn launch_with(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        hardware: &Hardware,
    ) -> Result<QemuGuest> {
        self.start(id, spec, hardware, false).await
    }

    async fn check_network(&self, hardware: &Hardware) -> Result<()> {
        network::check(&self.config, hardware).await
    }

    async fn release(&self, id: &MachineId, hardware: &Hardware) {
        if !hardware.mac_address.is_empty() {
            network::detach(&network::tap_name(&self.folder(id.uuid))).await;
        }
    }

    fn folder_of(&self, id: &MachineId) -> Option<PathBuf> {
        Some(self.folder(id.uuid))
    }

    fn is_note(&self, file: &Path) -> bool {
        let mut names = [LOCK, LOG, CONSOLE_LOG].iter().chain(&MARKS);
        names.any(|name| file.ends_with(name)) || Origin::is_note(file)
    }

    fn marks_in(&self, folder: &Path) -> Vec<&'static str> {
        let mut marks = Vec::from(MARKS);
        marks.retain(|name| folder.join(name).exists());
        // This mark applies only while it is a second name of the log.
        if marks.contains(&LOADING) && folder.join(LOG).exists() {
            marks.push(LOG);
        }
        marks
    }

    fn traces(&self) -> Result<Vec<(MachineId, Option<VmProcess>)>> {
        let mut all = Vec::from_iter(
            self.survivors
                .running()
                .cloned()
                .map(|(id, it)| (id, Some(it))),
        );
        let running = BTreeSet::from_iter(all.iter().map(|it| it.0.uuid));
        let run = &self.config.run;
        let entries = match fs::read_dir(run).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(failed_in(run, "cannot read the folder"))?,
        };
        let folders = entries
            .iter()
            .filter_map(|it| it.file_name().to_str()?.parse().ok());
        all.extend(folders.filter(|it| !running.contains(it)).map(|uuid| {
            (
                MachineId {
                    name: String::new(),
                    uuid,
                },
                None,
            )
        }));
        Ok(all)
    }

    fn has_rebooted_since(&self, process: &VmProcess) -> bool {
        process.boot_id != boot_id()
    }

    async fn receive(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        form: &str,
        disks: &[TransferDisk],
    ) -> Result<QemuGuest> {
        self.receive_with(id, spec, &Hardware::default(), form, disks)
            .await
    }

    async fn receive_with(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        hardware: &Hardware,
        form: &str,
        disks: &[TransferDisk],
    ) -> Result<QemuGuest> {
        let hardware = Form::read(form, self.accelerator().await?)?.or(hardware);
        self.own(id).begin(spec, disks)?;
        let mut guest = self.start(id, spec, &hardware, true).await?;
        let disks: Vec<u32> = disks.iter().map(|disk| disk.index).collect();
        if let Err(status) = guest.give_disks(&disks).await {
            guest.kill();
            while !matches!(guest.event().await, GuestEvent::Gone(_)) {}
            return Err(status);
        }
        Ok(guest)
    }

    async fn disk_wire(&self, id: &MachineId) -> Result<UnixStream> {
        let wire = socket::connect_to(&self.folder(id.uuid), socket::DISKS).await;
        wire.map_err(|error| {
            Status::unavailable(format!("{} does not accept disks: {error}", id.name))
        })
    }

    async fn files(&self, spec: &VmSpec) -> Result<Vec<TransferFile>> {
        let files = args::files(spec, &self.config.images)?;
        let place = self.limits.hashes.place().await;
        // Hashing stops when the caller drops this future, instead of reading large disks to the end. The place is free after that.
        let (waits, _awaited) = tokio::sync::oneshot::channel::<()>();
        let hashed = tokio::task::spawn_blocking(move || {
            let _place = place;
            files
                .into_iter()
                .map(|(name, path)| image::hash(name, &path, || !waits.is_closed()))
                .collect()
        });
        hashed
            .await
            .map_err(|error| Status::internal("files were not hashed").with_source(error))?
    }

    fn own_disks(&self, id: &MachineId, spec: &VmSpec) -> Vec<OwnDisk> {
        self.own(id).disks(spec)
    }

    fn find(&self, name: &str) -> Result<PathBuf> {
        image::find(&self.config.images, name)
    }

    fn named(&self, spec: &VmSpec) -> Vec<PathBuf> {
        args::named(spec, &self.config.images)
    }

    fn is_image(&self, file: &Path) -> bool {
        let bases = self.config.bases.as_ref();
        bases.is_some_and(|it| it.is_image(file))
    }

    fn said(&self, id: &MachineId) -> Option<Vec<u8>> {
        super::guest::said(&self.folder(id.uuid))
    }

    fn places(&self, id: &MachineId, spec: &VmSpec) -> Result<Vec<OwnDisk>> {
        self.own(id).places(spec)
    }

    fn settle(&self, id: &MachineId, spec: &VmSpec) -> Result<()> {
        self.own(id).settle(spec)?;
        snapshot::check_whole(&self.folder(id.uuid))
    }

    async fn snapshots(&self, id: &MachineId, spec: &VmSpec) -> Result<Vec<Snapshot>> {
        let folder = self.folder(id.uuid);
        self.disks(spec, &folder, &self.limits.reads)?.list().await
    }

    async fn snapshot(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        guest: Option<&mut QemuGuest>,
        name: &str,
        work: SnapshotWork,
    ) -> Result<bool> {
        let folder = self.folder(id.uuid);
        self.own(id).settle(spec)?;
        let disks = self.disks(spec, &folder, &self.limits.changes)?;
        // A process that a previous daemon started may still use the disks.
        let _alone = match guest {
            Some(_) => None,
            None => {
                self.check_not_written(spec)?;
                Some(self.alone(id).await?)
            }
        };
        disks.work(spec, name, work, guest).await
    }

    async fn keep_disks(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        guest: Option<&mut QemuGuest>,
        work: (&str, SnapshotWork),
        copies: &Path,
    ) -> Result<bool> {
        let folder = self.folder(id.uuid);
        let disks = self.disks(spec, &folder, &self.limits.changes)?;
        disks
            .keep(self.own(id).disks(spec), spec, guest, work, copies)
            .await
    }

    fn open_files(&self, _: &MachineId, _: &VmSpec, process: &VmProcess) -> Vec<(PathBuf, File)> {
        // QEMU also has its lock and its logs open, and files of the kernel.
        let is_disk = |path: &Path| match path.strip_prefix(&self.config.run) {
            Ok(own) => own.extension().is_some_and(|it| it == "qcow2"),
            Err(_) => {
                !["/proc", "/sys"].iter().any(|it| path.starts_with(it))
                    && !path.to_string_lossy().starts_with("/memfd:")
            }
        };
        let mut files = process::open_files(process);
        files.retain(|it| is_disk(&it.0));
        files
    }

    async fn bases(&self, spec: &VmSpec) -> Result<Vec<(usize, PathBuf)>> {
        let bases = Bases::of(spec, self.config.bases.as_ref()).await?;
        let based = spec
            .disks
            .iter()
            .enumerate()
            .filter(|it| !it.1.base.is_empty());
        based
            .map(|(index, disk)| Ok((index, bases.file(disk, &self.config.images)?)))
            .collect()
    }

    async fn back_up(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        folder: &Path,
        is_awaited: impl Fn() -> bool + Send + 'static,
    ) -> Result<()> {
        let mut disks = self.own(id).disks(spec);
        // The backup names a disk that it lacks.
        disks.retain(|it| it.file.exists());
        if disks.is_empty() {
            return Ok(());
        }
        let _alone = self.alone(id).await?;
        for mark in Self::DISK_MARKS {
            let file = self.folder(id.uuid).join(mark);
            if file.exists() {
                disk::copy(&file, &folder.join(mark), || true)?;
            }
        }
        copy_all(disks, spec, folder, is_awaited).await
    }

    async fn adopt(
        &self,
        id: &MachineId,
        spec: &VmSpec,
        recorded: Option<&VmProcess>,
    ) -> Adoption<QemuGuest> {
        match self.search(id, spec, recorded).await {
            Ok(mut guest) => {
                // The previous daemon may have ended during a backup.
                if guest.answers()
                    && let Err(status) = guest.end_backup().await
                {
                    tracing::info!(machine = %id.name, %status, "the backup of a previous daemon was ended");
                }
                let state = guest.state().await;
                Adoption::Found(guest, state)
            }
            Err(NotFound::Gone(found)) => Adoption::Gone(found),
            Err(NotFound::Unclear(found)) => Adoption::Unclear(found),
        }
    }

    async fn remove(&self, id: &MachineId, spec: &VmSpec) -> Result<()> {
        if let Err(status) = self.own(id).settle(spec) {
            tracing::warn!(machine = %id.name, %status, "a received disk of a deleted machine could not be moved to its final path");
        }
        match fs::remove_dir_all(self.folder(id.uuid)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Status::unavailable(
                format!("the folder of {} cannot be removed: {error}", id.name),
            )),
            _ => Ok(()),
        }
    }
}

const LOCK: &str = "lock";
const POLL: Duration = Duration::from_millis(2);
/// Time that a process that is ending has to release its lock.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);
/// Time that QEMU has to answer after its start.
const START_PATIENCE: Duration = Duration::from_secs(30);
/// Time that a process from a previous daemon has to answer.
const ADOPT_PATIENCE: Duration = Duration::from_secs(5);

/// Files that exist only during the restore of a snapshot, or after its interruption.
const MARKS: [&str; 3] = [LOADING, snapshot::RESTORING, snapshot::UNDO];
