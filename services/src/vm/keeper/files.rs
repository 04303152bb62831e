//! Keeps the files of a running machine, and sets the disks of a machine aside before they are deleted.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use blixard_rpc::{Code, Result, Status};
use tokio::time::sleep;

use super::{description, host_state::HostState, proof::UNPROVEN, task::Keeper};
use crate::{
    database,
    trash::{CONTENT, Draft, ItemKind, Label},
    vm::{
        api::DesiredState,
        backend::{Guest as _, Hypervisor, OwnDisk, is_own_file},
        records::{Record, blocking},
    },
};

impl<H: Hypervisor> Keeper<H> {
    /// Keeps the files that the process uses, and lets go of those that it has closed.
    pub(super) async fn hold_files(&self) {
        let Some(process) = self.guest.as_ref().map(|it| it.process().clone()) else {
            return;
        };
        let (shared, id, record) = (self.shared.clone(), self.id.clone(), self.record());
        let held = blocking(move || {
            let files = shared.hypervisor.open_files(&id, &record.spec, &process);
            let mut used = Vec::new();
            for (path, file) in files {
                // A second name would count as a change of a file that was shared in place.
                let may_link = !shared.hypervisor.is_image(&path);
                used.push(file.try_clone()?);
                shared
                    .open_files
                    .hold(&record.uuid, &id.name, (path, file), may_link);
            }
            match used.is_empty() {
                true => Ok(()),
                false => shared.open_files.release(&record.uuid, &used),
            }
        });
        if let Err(status) = held.await.flatten() {
            tracing::warn!(machine = %self.id.name, %status, "not all files of a machine are kept open");
        }
    }

    /// Lets go of the files of a process that has ended. Those that have lost their paths go to the trash.
    pub(super) async fn release_files(&self) -> Result<()> {
        let (files, uuid) = (self.shared.open_files.clone(), self.id.uuid.to_string());
        blocking(move || files.release(&uuid, &[])).await?
    }

    /// Begins to wait until the node has verified copies of the base images of its own.
    pub(super) fn await_bases(&mut self) {
        let (hypervisor, record) = (Arc::clone(&self.shared.hypervisor), self.record());
        self.bases.abort_all();
        if record.spec.disks.iter().all(|it| it.base.is_empty()) {
            return;
        }
        self.bases.spawn(async move {
            loop {
                // A copy may be completed after the first lookup. Its source is then no image any more, but only the second lookup
                // finds the copy.
                if let Ok(found) = hypervisor.bases(&record.spec).await
                    && !found.iter().any(|(_, file)| hypervisor.is_image(file))
                    && let Ok(own) = hypervisor.bases(&record.spec).await
                {
                    return own;
                }
                sleep(BASE_INTERVAL).await;
            }
        });
    }

    /// Moves a guest that still reads a file in the image folder to the node's own copy.
    pub(super) async fn use_bases(&mut self, mut bases: Vec<(usize, PathBuf)>) {
        let record = self.record();
        let Some(guest) = self.guest.as_mut() else {
            return;
        };
        let open = self
            .shared
            .hypervisor
            .open_files(&self.id, &record.spec, guest.process());
        let open = Vec::from_iter(
            open.iter()
                .filter_map(|it| it.1.metadata().ok())
                .map(|it| (it.dev(), it.ino())),
        );
        bases.retain(|it| {
            it.1.metadata()
                .is_ok_and(|it| !open.contains(&(it.dev(), it.ino())))
        });
        for (disk, file) in &bases {
            if let Err(status) = guest.use_base(&record.spec, *disk, file).await {
                tracing::warn!(machine = %self.id.name, %status, "a guest reads the file from which its image was shared until it is restarted");
            }
        }
        if !bases.is_empty() {
            self.hold_files().await;
        }
    }

    /// Deletes the folder of the machine and its disks in `files`, after it has set the disks aside.
    pub(super) async fn remove_files(
        &mut self,
        record: &Record,
        files: Vec<OwnDisk>,
        reason: String,
    ) -> Result<()> {
        // While a folder is not mounted, its absence would pass for a success.
        self.shared.check_folders()?;
        self.release_files().await?;
        // The sending node still has a machine that was never here.
        if !self.is_set_aside && !record.life.was_never_here() {
            let (shared, record, files) = (self.shared.clone(), record.clone(), files.clone());
            blocking(move || shared.set_aside(&record, &files, reason)).await??;
            self.is_set_aside = true;
        }
        crate::vm::migration::disks::remove(&files);
        self.shared.hypervisor.remove(&self.id, &record.spec).await
    }
}

impl<H: Hypervisor> HostState<H> {
    /// Puts the settings and the overlays of a machine into the trash, with the disks in `files`. Each other file in its
    /// folder, such as a renamed disk, becomes an item of its own. This function blocks.
    fn set_aside(&self, record: &Record, files: &[OwnDisk], reason: String) -> Result<()> {
        let id = record.id()?;
        self.return_overlays(record)?;
        let mut disks = self.hypervisor.own_disks(&id, &record.spec);
        disks
            .retain(|it| !is_own_file(&record.spec.disks[it.index as usize]) || files.contains(it));
        if let Some(folder) = self.hypervisor.folder_of(&id) {
            let is_note = |file: &Path| {
                let is_own = [description::FILE, UNPROVEN]
                    .iter()
                    .any(|name| file.ends_with(name));
                file.parent() == Some(&folder) && (is_own || self.hypervisor.is_note(file))
            };
            for file in files_below(&folder)? {
                if !disks.iter().any(|disk| disk.file == file) && !is_note(&file) {
                    let why = format!(
                        "it was in the folder of the machine {}, and {reason}",
                        record.name
                    );
                    let draft = self.trash.draft(&Label::of_file(&file, why))?;
                    draft.add(CONTENT, &file, &folder)?;
                    draft.commit()?;
                }
            }
        }
        // The other node has the settings of a machine that has moved.
        if disks.is_empty() && record.life.desired != DesiredState::Deleted {
            return Ok(());
        }
        let kept = || {
            let draft = self.draft(record, reason, true)?;
            for disk in &disks {
                // The folder of an overlay is about to be removed, so a second name must not be in it.
                let beside = if is_own_file(&record.spec.disks[disk.index as usize]) {
                    &disk.file
                } else {
                    disk.file.parent().unwrap_or(&disk.file)
                };
                draft.add(&disk.name_in(&record.spec), &disk.file, beside)?;
            }
            if let Some(folder) = self.hypervisor.folder_of(&id) {
                for mark in self.hypervisor.marks_in(&folder) {
                    draft.add(mark, &folder.join(mark), &folder)?;
                }
            }
            draft.commit()
        };
        match kept() {
            Ok(id) => tracing::info!(
                kind = "trash",
                machine = record.name,
                id,
                "the disks of a machine were set aside"
            ),
            // Machines must be able to leave a full disk, and the other node has received theirs.
            Err(status)
                if status.code() == Code::ResourceExhausted
                    && record.life.desired != DesiredState::Deleted =>
            {
                tracing::warn!(kind = "trash", machine = record.name, %status, "the disks of a machine that has moved are not kept");
            }
            Err(status) => return Err(status),
        }
        Ok(())
    }

    /// Brings back the overlays that were deleted below the guest, so that they stay with the settings. This function blocks.
    fn return_overlays(&self, record: &Record) -> Result<()> {
        let Some(folder) = self.hypervisor.folder_of(&record.id()?) else {
            return Ok(());
        };
        for (index, disk) in record.spec.disks.iter().enumerate() {
            let overlay = folder.join(OwnDisk::copy_name(index, disk));
            if !disk.read_only
                && !disk.base.is_empty()
                && !overlay.exists()
                && let Some(item) = self
                    .trash
                    .items()?
                    .iter()
                    .rfind(|it| it.label.origin() == Some(&overlay))
                && let Err(status) = self.trash.bring_back_file(&item.id())
            {
                tracing::warn!(machine = record.name, %status, "a deleted overlay stays an item of its own");
            }
        }
        Ok(())
    }

    /// Begins an item for the disks of a machine. This function blocks.
    pub(super) fn draft(
        &self,
        record: &Record,
        reason: String,
        is_given_up: bool,
    ) -> Result<Draft, Status> {
        let details = database::encode(record)?.freeze();
        self.trash.draft(&Label {
            kind: ItemKind::Machine,
            name: record.name.clone(),
            reason,
            is_given_up,
            details,
        })
    }
}

/// Returns the regular files below a folder, which may be missing.
fn files_below(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut files, entries) = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => (Vec::new(), entries?),
    };
    for entry in entries {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => files.extend(files_below(&entry.path())?),
            kind if kind.is_file() => files.push(entry.path()),
            _ => {}
        }
    }
    Ok(files)
}

/// Time between two questions for the base images.
const BASE_INTERVAL: Duration = Duration::from_secs(10);
