//! Snapshots that are stored within the disks of a machine. A snapshot contains all disks that the machine writes to.
//!
//! QEMU creates the snapshots of a machine that has a process, and includes the memory of the guest. `qemu-img` creates the snapshots of
//! other machines. Both lock a disk while they use it, so they cannot interfere with each other.
//!
//! Several disks cannot be restored atomically. If restoring is interrupted, the disks are inconsistent, and the machine must not be
//! started.
//!
//! QEMU reverts the disks before it loads the memory, which can fail after any change of QEMU or of the hardware. Unless the same process
//! has created the snapshot of a single disk, the current state is therefore saved first, and is loaded again after a failure. If that
//! work is interrupted, [`Disks::undo_interrupted`] completes it before the disks are used again.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    process::{Output, Stdio},
    time::{Duration, SystemTime},
};

use blixard_rpc::{Code, Result, Status};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{
    disk::{base, image},
    guest::QemuGuest,
    origin::Origin,
    system::{LOADING, LOG, Limit, create_file, not_spawned, remove_file, tail, unprivileged},
};
use crate::{
    disk::qcow2::Qcow2,
    disk_space::{self, not_written},
    vm::{
        api::{DiskFormat, Snapshot, VmSpec},
        backend::{OwnDisk, SnapshotWork, copy_all},
    },
};

/// Writable disks of a machine.
pub(crate) struct Disks<'a> {
    tool: &'a Path,
    /// Limits the number of tools that run at the same time.
    limit: &'a Limit,
    /// Folder of the machine.
    folder: &'a Path,
    disks: Vec<SnapshotDisk>,
}

struct SnapshotDisk {
    /// Name of the disk in messages.
    name: String,
    path: PathBuf,
    /// Name of the disk within the QEMU process.
    node: String,
}

impl<'a> Disks<'a> {
    /// Returns the writable disks of a machine: files in the image folder, and overlays in the folder of the machine.
    pub(crate) fn of(
        tool: &'a Path,
        limit: &'a Limit,
        spec: &VmSpec,
        images: &Path,
        folder: &'a Path,
    ) -> Result<Self> {
        let mut disks = Vec::new();
        for (index, disk) in spec.disks.iter().enumerate() {
            if disk.read_only {
                continue;
            }
            if let Some(overlay) = base::overlay_of(index, disk, folder) {
                if !overlay.exists() {
                    return Err(Status::failed_precondition(
                        "it has never run, and its disks are identical to their base images: there is nothing to keep in a snapshot",
                    ));
                }
                disks.push(SnapshotDisk {
                    name: format!("disk {index}"),
                    path: overlay,
                    node: base::node_name(index),
                });
                continue;
            }
            if disk.format != DiskFormat::Qcow2 {
                return Err(Status::failed_precondition(format!(
                    "the disk {:?} is raw, but only qcow2 supports snapshots: convert it with `qemu-img convert`",
                    disk.image
                )));
            }
            disks.push(SnapshotDisk {
                name: disk.image.clone(),
                path: image::find(images, &disk.image)?,
                node: base::node_name(index),
            });
        }
        if disks.is_empty() {
            return Err(Status::failed_precondition(
                "it has no writable disks: there is nothing to keep in a snapshot",
            ));
        }
        Ok(Self {
            tool,
            limit,
            folder,
            disks,
        })
    }

    /// Returns the snapshots that all disks contain, sorted by name.
    pub(crate) async fn list(&self) -> Result<Vec<Snapshot>> {
        let mut all: Option<BTreeMap<String, Snapshot>> = None;
        for disk in &self.disks {
            let mut found = self.of_one(disk).await?;
            if let Some(mut before) = all {
                before.retain(|name, _| found.contains_key(name));
                found = before;
            }
            // Keep the entry of the first disk, which contains the memory.
            all = Some(found);
        }
        let all = all.unwrap_or_default().into_values();
        Ok(all.filter(|snapshot| snapshot.name != UNDO).collect())
    }

    /// Creates, restores or deletes a snapshot. Returns whether that changed anything.
    pub(crate) async fn work(
        &self,
        spec: &VmSpec,
        name: &str,
        work: SnapshotWork,
        guest: Option<&mut QemuGuest>,
    ) -> Result<bool> {
        check_name(name, work)?;
        if guest.is_none() && was_interrupted(self.folder) {
            self.undo_interrupted().await?;
        }
        if work == SnapshotWork::Delete {
            Origin::forget(self.folder, name);
        }
        match (work, guest) {
            (work, Some(guest)) => self.work_with(guest, spec, name, work).await,
            (SnapshotWork::Create, None) => self.create(name).await,
            (SnapshotWork::Restore, None) => self.restore(name).await.map(|()| true),
            (SnapshotWork::Delete, None) => self.delete(name).await,
        }
    }

    /// Copies the disks to a folder if the work would discard data. Returns whether it would.
    pub(crate) async fn keep(
        &self,
        files: Vec<OwnDisk>,
        spec: &VmSpec,
        guest: Option<&mut QemuGuest>,
        (name, work): (&str, SnapshotWork),
        folder: &Path,
    ) -> Result<bool> {
        check_name(name, work)?;
        let discards = match work {
            // A disk from another machine may have a snapshot with this name.
            SnapshotWork::Create => self.any_has(name).await? && !self.has(name).await?,
            SnapshotWork::Restore => self.has(name).await?,
            SnapshotWork::Delete => self.any_has(name).await?,
        };
        if !discards {
            return Ok(false);
        }
        let copy = copy_all(files.clone(), spec, folder, || true);
        match guest {
            None => copy.await?,
            // The current content is about to be replaced, and is only consistent while the guest is paused.
            Some(guest) if work == SnapshotWork::Restore => {
                let runs = guest.command("query-status").await?["running"] == true;
                guest.command("stop").await?;
                let copied = copy.await;
                if runs {
                    guest.command("cont").await?;
                }
                copied?;
            }
            Some(_) => {
                copy.await?;
                for file in &files {
                    self.return_to(folder.join(file.name_in(spec)), name)
                        .await?;
                }
            }
        }
        Ok(true)
    }

    /// Repairs a copy that was made while the guest wrote, and gives it the content of a snapshot.
    ///
    /// The tables and the clusters of a snapshot never change, so the copy has them intact. Only the
    /// current content and the reference counts can be torn. The first is cleared, and the second rebuilt.
    async fn return_to(&self, path: PathBuf, name: &str) -> Result<()> {
        let file = Qcow2::open(&path)?;
        let (at, bytes) = file.first_level()?;
        File::options()
            .write(true)
            .open(&path)?
            .write_all_at(&vec![0; bytes as usize], at)?;
        let copy = SnapshotDisk {
            name: "in the trash".to_owned(),
            path,
            node: String::new(),
        };
        let repaired = self
            .limit
            .complete(&mut self.command(&copy, &["check", "-r", "all"])?)
            .await;
        self.result(&copy, repaired)?;
        match file.snapshots()?.into_iter().find(|it| it.1 == name) {
            Some((id, _)) => self.snapshot(&copy, "-a", &id).await,
            None => Ok(()),
        }
    }

    /// Lets the QEMU process that uses the disks carry out the work.
    async fn work_with(
        &self,
        guest: &mut QemuGuest,
        spec: &VmSpec,
        name: &str,
        work: SnapshotWork,
    ) -> Result<bool> {
        let known = self.list().await?.into_iter().find(|it| it.name == name);
        match (work, known) {
            (SnapshotWork::Create, Some(_)) => return Ok(false),
            (SnapshotWork::Create, None) => {
                let origin = Origin::of(guest, spec).await?;
                self.save(guest, name).await?;
                if let Ok(mut found) = self.of_one(&self.disks[0]).await
                    && let Some(snapshot) = found.remove(name)
                {
                    origin.note(self.folder, &snapshot);
                }
            }
            (SnapshotWork::Restore, None) => return Err(missing(name)),
            (
                SnapshotWork::Restore,
                Some(Snapshot {
                    memory_bytes: 0, ..
                }),
            ) => {
                return Err(Status::failed_precondition(format!(
                    "the snapshot {name} was created while the machine did not run, and has no memory: stop the machine first"
                )));
            }
            (SnapshotWork::Restore, Some(snapshot)) => {
                let origin = Origin::of(guest, spec).await?;
                if !origin.check(self.folder, &snapshot)? || self.disks.len() > 1 {
                    return self.restore_or_undo(guest, name).await.map(|()| true);
                }
                let loaded = self.job(guest, LOAD, name).await;
                guest.forget_agent();
                loaded?;
            }
            (SnapshotWork::Delete, _) => {
                if !self.any_has(name).await? {
                    return Ok(false);
                }
                self.job(guest, DELETE, name).await?;
            }
        }
        Ok(true)
    }

    /// Restores a snapshot that QEMU may be unable to load. After a failure, the guest continues with its previous memory and disks.
    async fn restore_or_undo(&self, guest: &mut QemuGuest, name: &str) -> Result<()> {
        // Otherwise the guest would write to its disks between the two jobs.
        let runs = guest.command("query-status").await?["running"] == true;
        let note = self.folder.join(UNDO);
        create_file(&note).map_err(|error| not_noted(self.folder, &error))?;
        guest.command("stop").await?;
        let restored = match self.save(guest, UNDO).await {
            Ok(()) => self.load_or_undo(guest, name).await,
            Err(status) => Err(Status::new(
                status.code(),
                format!(
                    "the current state cannot be saved for the case that the restore fails, so nothing was changed: {}",
                    status.message()
                ),
            )),
        };
        if self.folder.join(LOADING).exists() {
            // The disks still need the way back, and the guest must not continue.
            return restored;
        }
        // If QEMU does not answer, the keeper finds out. The next start deletes a snapshot that remains.
        if self.job(guest, DELETE, UNDO).await.is_ok() {
            let _ = remove_file(&note);
        }
        if runs {
            let _ = guest.command("cont").await;
        }
        restored
    }

    /// Returns the disks to their state before an interrupted restore, and deletes that state's snapshot. The machine must have no process.
    pub(crate) async fn undo_interrupted(&self) -> Result<()> {
        let inode = |name| fs::metadata(self.folder.join(name)).map(|it| it.ino()).ok();
        // Each start creates a new log. After a start by commit `aaa05ce`, which ignores the note, the saved state would be outdated.
        if inode(LOADING).is_some() && inode(LOADING) == inode(LOG) {
            for disk in &self.disks {
                if self.of_one(disk).await?.contains_key(UNDO) {
                    self.snapshot(disk, "-a", UNDO).await?;
                }
            }
            self.end_restoring()?;
        }
        self.end_loading()?;
        self.delete(UNDO).await?;
        remove_file(&self.folder.join(UNDO)).map_err(|error| not_noted(self.folder, &error))
    }

    /// Notes that the disks and the memory may be incomplete. The note is a second name of the log, which ties it to this process.
    fn begin_loading(&self) -> Result<()> {
        fs::hard_link(self.folder.join(LOG), self.folder.join(LOADING))
            .and_then(|()| File::open(self.folder)?.sync_all())
            .map_err(|error| not_noted(self.folder, &error))
    }

    fn end_loading(&self) -> Result<()> {
        remove_file(&self.folder.join(LOADING))
            .and_then(|()| File::open(self.folder)?.sync_all())
            .map_err(|error| not_noted(self.folder, &error))
    }

    async fn load_or_undo(&self, guest: &mut QemuGuest, name: &str) -> Result<()> {
        self.begin_restoring(name)?;
        if let Err(status) = self.begin_loading() {
            return self
                .end_loading()
                .and_then(|()| self.end_restoring())
                .and(Err(status));
        }
        let log = self.folder.join(LOG);
        let log_bytes = || fs::metadata(&log).map_or(0, |found| found.len());
        let before = log_bytes();
        let Err(status) = self.job(guest, LOAD, name).await else {
            guest.forget_agent();
            self.end_restoring()?;
            return self.end_loading();
        };
        // QEMU writes the cause only to its log.
        let said = tail(&log, log_bytes().saturating_sub(before).min(MAX_SAID_BYTES));
        let said = String::from_utf8_lossy(&said.unwrap_or_default()).into_owned();
        let why = said.lines().next().unwrap_or_else(|| status.message());
        let why = format!("QEMU cannot load the memory of the snapshot {name} ({why})");
        let result = if self.job(guest, LOAD, UNDO).await.is_ok() {
            self.end_restoring()?;
            self.end_loading()?;
            "nothing was changed: edit the machine to match the snapshot, or stop it to restore only its disks"
        } else {
            guest.kill_with(format!("{why}, and has ended")).await;
            self.undo_interrupted().await?;
            "the guest has ended, but its disks are unchanged: start the machine"
        };
        Err(Status::failed_precondition(format!("{why}; {result}")))
    }

    /// Saves the disks and the memory. An interrupted attempt may have left the snapshot on some of the disks.
    async fn save(&self, guest: &mut QemuGuest, name: &str) -> Result<()> {
        if self.any_has(name).await? {
            self.job(guest, DELETE, name).await?;
        }
        self.job(guest, SAVE, name).await
    }

    async fn job(&self, guest: &mut QemuGuest, job: &str, name: &str) -> Result<()> {
        let nodes: Vec<&str> = self.disks.iter().map(|disk| &*disk.node).collect();
        let mut arguments = json!({ "tag": name, "devices": nodes });
        if job != DELETE {
            arguments["vmstate"] = nodes[0].into();
        }
        guest.job(job, arguments).await
    }

    async fn any_has(&self, name: &str) -> Result<bool> {
        for disk in &self.disks {
            if self.of_one(disk).await?.contains_key(name) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Creates a snapshot. Returns `false` if it exists already.
    async fn create(&self, name: &str) -> Result<bool> {
        if self.has(name).await? {
            return Ok(false);
        }
        check_whole(self.folder)?;
        // An interrupted attempt may have left the snapshot on some of the disks.
        self.delete(name).await?;
        for disk in &self.disks {
            if let Err(status) = self.snapshot(disk, "-c", name).await {
                self.delete(name).await?;
                return Err(status);
            }
        }
        Ok(true)
    }

    /// Restores all disks from a snapshot.
    async fn restore(&self, name: &str) -> Result<()> {
        if !self.has(name).await? {
            return Err(missing(name));
        }
        // No disk must be restored if another one is in use. A single disk is restored atomically.
        for disk in self.disks.iter().filter(|_| self.disks.len() > 1) {
            self.check_writable(disk).await?;
        }
        let was_whole = check_whole(self.folder).is_ok();
        self.begin_restoring(name)?;
        for (done, disk) in self.disks.iter().enumerate() {
            if let Err(status) = self.snapshot(disk, "-a", name).await {
                // A disk that is in use was not modified.
                if done == 0 && was_whole && status.code() == Code::FailedPrecondition {
                    self.end_restoring()?;
                }
                return Err(status);
            }
        }
        self.end_restoring()
    }

    /// Checks that a disk can be opened for writing, by deleting a snapshot that is not needed and usually does not exist.
    async fn check_writable(&self, disk: &SnapshotDisk) -> Result<()> {
        let mut delete = self.command(disk, &["snapshot", "-d", UNDO])?;
        match self.limit.complete(&mut delete).await {
            Ok(output) if !String::from_utf8_lossy(&output.stderr).contains(NOT_OPENED) => Ok(()),
            failed => self.result(disk, failed).map(drop),
        }
    }

    /// Records on disk that the disks may be inconsistent. A single disk is always consistent.
    fn begin_restoring(&self, name: &str) -> Result<()> {
        if self.disks.len() < 2 {
            return Ok(());
        }
        let noted = (|| {
            let mut note = create_file(&self.folder.join(RESTORING))?;
            write!(note, "{name}\nblixard restore note, format 1\n")?;
            note.sync_all()?;
            File::open(self.folder)?.sync_all()
        })();
        noted.map_err(|error| not_noted(self.folder, &error))
    }

    fn end_restoring(&self) -> Result<()> {
        let ended = remove_file(&self.folder.join(RESTORING));
        ended.map_err(|error| not_noted(self.folder, &error))
    }

    /// Deletes a snapshot. Returns whether any disk contained it.
    async fn delete(&self, name: &str) -> Result<bool> {
        let mut changed = false;
        for disk in &self.disks {
            if self.of_one(disk).await?.contains_key(name) {
                self.snapshot(disk, "-d", name).await?;
                changed = true;
            }
        }
        Ok(changed)
    }

    async fn has(&self, name: &str) -> Result<bool> {
        Ok(self.list().await?.iter().any(|it| it.name == name))
    }

    async fn of_one(&self, disk: &SnapshotDisk) -> Result<BTreeMap<String, Snapshot>> {
        // Reading is safe while another process uses the disk.
        let mut info = self.command(disk, &["info", "--force-share", "--output=json"])?;
        let said = self.limit.read(&mut info).await;
        let said: Value = serde_json::from_slice(&self.result(disk, said)?)
            .map_err(|_| Status::unavailable("qemu-img says something that is no JSON"))?;
        let found = said["snapshots"].as_array().into_iter().flatten();
        Ok(found
            .filter_map(|found| {
                let name = found["name"].as_str()?.to_owned();
                let since = Duration::from_secs(found["date-sec"].as_u64().unwrap_or(0));
                let created_at = SystemTime::UNIX_EPOCH.checked_add(since);
                let snapshot = Snapshot {
                    name: name.clone(),
                    created_at,
                    memory_bytes: found["vm-state-size"].as_u64().unwrap_or(0),
                };
                Some((name, snapshot))
            })
            .collect())
    }

    async fn snapshot(&self, disk: &SnapshotDisk, what: &str, name: &str) -> Result<()> {
        let mut snapshot = self.command(disk, &["snapshot", what, name])?;
        let done = self.limit.complete(&mut snapshot).await;
        self.result(disk, done).map(drop)
    }

    /// Returns a command that runs `qemu-img` on a disk. The format is given explicitly and never detected. Commas in the path are doubled,
    /// because a single comma ends the option.
    fn command(&self, disk: &SnapshotDisk, words: &[&str]) -> Result<Command> {
        let name = &disk.name;
        let path = disk.path.to_str().ok_or_else(|| {
            Status::invalid_argument(format!("the path of the image {name:?} is not valid UTF-8"))
        })?;
        let path = path.replace(',', ",,");
        let mut command = Command::from(unprivileged(self.tool));
        command
            .args(words)
            .arg("--image-opts")
            .arg(format!(
                "driver=qcow2,file.driver=file,file.filename={path}"
            ))
            .stdin(Stdio::null());
        Ok(command)
    }

    /// Returns what `qemu-img` has printed, or why it has failed.
    fn result(&self, disk: &SnapshotDisk, output: io::Result<Output>) -> Result<Vec<u8>> {
        let name = &disk.name;
        let output = output.map_err(|error| not_spawned(self.tool, &error))?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let said = String::from_utf8_lossy(&output.stderr);
        if said.contains("\" lock") || said.contains("Failed to lock") {
            return Err(Status::failed_precondition(format!(
                "another process uses the disk {name:?}: stop that process or its machine"
            )));
        }
        let said = said.lines().last().unwrap_or("it does not say why");
        let (code, hint) = not_written(said.contains("No space left"));
        Err(Status::new(
            code,
            format!("the disk {name:?}: {said}{hint}"),
        ))
    }
}

fn check_name(name: &str, work: SnapshotWork) -> Result<()> {
    if name == UNDO {
        return Err(missing(name));
    }
    // Only a deletion looks at the names alone.
    if work != SnapshotWork::Delete && name.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(Status::invalid_argument(
            "the name of a snapshot needs at least one character that is not a digit, because QEMU would take it for an id",
        ));
    }
    Ok(())
}

/// Returns whether a restore with a guest has left its way back on the disks.
pub(crate) fn was_interrupted(folder: &Path) -> bool {
    folder.join(UNDO).exists()
}

/// Checks that no restore was interrupted, which would have left the disks inconsistent.
pub(crate) fn check_whole(folder: &Path) -> Result<()> {
    if folder.join(LOADING).exists() {
        return Err(Status::failed_precondition(
            "restoring a snapshot was interrupted: start the machine, which returns its disks to their previous state",
        ));
    }
    match fs::read_to_string(folder.join(RESTORING)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        name => Err(Status::failed_precondition(format!(
            "its disks are inconsistent, because restoring the snapshot {} was interrupted: restore it again",
            name.unwrap_or_default().lines().next().unwrap_or_default()
        ))),
    }
}

fn not_noted(folder: &Path, error: &io::Error) -> Status {
    let folder = folder.display();
    let what = format_args!("the restoring of disks cannot be recorded in {folder}");
    disk_space::failed(what, error)
}

/// Name of a file that exists while disks are being restored. Its first line is the name of the snapshot, and its second line
/// states the format. Commit `aaa05ce` writes only the name.
pub(crate) const RESTORING: &str = "restoring";

/// Name of the snapshot with the state before a restore, and of an empty file that exists as long as the snapshot may exist. Callers cannot
/// use this name, because it contains a dot.
pub(super) const UNDO: &str = "blixard.undo";
const SAVE: &str = "snapshot-save";
const LOAD: &str = "snapshot-load";
const DELETE: &str = "snapshot-delete";
/// Part of the message of `qemu-img` if it has not touched a disk.
const NOT_OPENED: &str = "Could not open";
const MAX_SAID_BYTES: u64 = 1024;

fn missing(name: &str) -> Status {
    Status::not_found(format!(
        "it has no snapshot {name}: choose one from the list of its snapshots"
    ))
}
