//! Proves that a machine has the disks of its record, before and after each step that uses them.

use std::{
    fmt, fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use blixard_rpc::{Result, Status};

use super::host_state::HostState;
use crate::{
    data_folder::file_identity,
    vm::{
        api::{DesiredState, MigrationPhase},
        backend::{Hypervisor, OwnDisk},
        records::{Fault, Mark, Marks, Record, Sighting, blocking, disk_name},
    },
};

/// The disks of a machine, compared with its record.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) faults: Vec<FaultyDisk>,
    /// The marks, if they have changed.
    pub(crate) marks: Option<Marks>,
}

pub(crate) struct FaultyDisk {
    machine: String,
    fault: Fault,

    /// Name in the image folder. Empty for an overlay.
    pub(crate) image: String,
    pub(crate) file: PathBuf,
    pub(crate) copy_name: String,
}

impl<H: Hypervisor> HostState<H> {
    /// Checks that the node has its folders, and that the machine has its disks.
    pub(crate) async fn prove(&self, record: &Record) -> Result<()> {
        let (this, copy) = (self.clone(), record.clone());
        let look = move || {
            this.check_folders()?;
            // A received disk may still have its temporary name. The step itself reports an error of this.
            if is_owned(&copy) {
                let _ = this.hypervisor.settle(&copy.id()?, &copy.spec);
            }
            Ok::<_, Status>(this.inspect(&copy))
        };
        let found = blocking(look).await??;
        if let Some(marks) = found.marks {
            // The previous marks identify the same files, and the next proof tries again.
            let _ = self.records.mark(record, marks).await;
        }
        found
            .faults
            .first()
            .map_or(Ok(()), |it| Err(Status::data_loss(it.to_string())))
    }

    pub(crate) fn check_folders(&self) -> Result<()> {
        self.storage.check.as_ref().map_or(Ok(()), |check| check())
    }

    /// Marks the files into which the disks of a machine are received. With the marks from `before` the transfer, it checks that they are
    /// still the same files.
    pub(super) fn mark_incoming(
        &self,
        record: &Record,
        places: &[OwnDisk],
        before: Option<&Marks>,
    ) -> Result<Marks> {
        self.check_folders()?;
        let home = self.storage.home.clone();
        let disks = places.iter().map(|place| {
            let name = disk_name(
                place.index as usize,
                &record.spec.disks[place.index as usize],
            );
            let known = before.and_then(|it| it.of(&home, &name));
            sight(name, &place.file, true)
                .and_then(|it| it.recognise(known))
                .ok_or_else(|| {
                    Status::data_loss(format!(
                        "{} is gone or was replaced on the receiving node",
                        place.file.display()
                    ))
                })
        });
        Ok(Marks {
            disks: disks.collect::<Result<_>>()?,
            home,
        })
    }

    /// Looks at the files of a machine.
    pub(crate) fn inspect(&self, record: &Record) -> Findings {
        let Some(id) = record.id().ok().filter(|_| is_owned(record)) else {
            return Findings::default();
        };
        let (found, mut faults) = (self.hypervisor.own_disks(&id, &record.spec), Vec::new());
        let unproven = self
            .hypervisor
            .folder_of(&id)
            .and_then(|it| fs::read_to_string(it.join(UNPROVEN)).ok())
            .unwrap_or_default();
        let mut marks = Marks {
            home: self.storage.home.clone(),
            disks: Vec::new(),
        };
        for (index, disk) in record
            .spec
            .disks
            .iter()
            .enumerate()
            .filter(|it| !it.1.read_only)
        {
            let name = disk_name(index, disk);
            let known = record.marks.of(&marks.home, &name);
            let (fault, file) = match found.iter().find(|it| it.index as usize == index) {
                // The next start creates this overlay.
                None if found.len() >= record.disks as usize => continue,
                None => (
                    Fault::Missing,
                    self.hypervisor
                        .folder_of(&id)
                        .unwrap_or_default()
                        .join(format!("disk{index}.qcow2")),
                ),
                Some(own) if own.file.exists() && unproven.lines().any(|it| it == disk.image) => {
                    (Fault::Replaced, own.file.clone())
                }
                Some(own) => match sight(name, &own.file, record.process.is_some())
                    .map(|it| it.recognise(known))
                {
                    Some(Some(mark)) => {
                        marks.disks.push(mark);
                        continue;
                    }
                    Some(None) => (Fault::Replaced, own.file.clone()),
                    None => (Fault::Missing, own.file.clone()),
                },
            };
            marks.disks.extend(known.cloned());
            faults.push(FaultyDisk {
                machine: record.name.clone(),
                fault,
                image: disk.image.clone(),
                file,
                copy_name: OwnDisk::copy_name(index, disk),
            });
        }
        let has_changed =
            marks != record.marks && (record.life.is_active() || !marks.disks.is_empty());
        Findings {
            faults,
            marks: has_changed.then_some(marks),
        }
    }
}

impl fmt::Display for FaultyDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (machine, file) = (&self.machine, self.file.display());
        match self.fault {
            Fault::Missing => write!(
                f,
                "its disk {file} is missing: mount the disk of the node or bring the file back from `blixard trash ls` or from a backup, or delete the machine"
            ),
            Fault::Replaced => write!(
                f,
                "{file} is not its disk, but another file or an older copy: put the disk back, or continue with this file: `blixard vm adopt {machine}`"
            ),
        }
    }
}

/// Name of a file in the folder of a machine that a restore has written. Each line names a disk that
/// the restore has neither placed nor recognised.
pub(crate) const UNPROVEN: &str = "unproven";

/// Returns whether the disks of a machine must be at their paths.
fn is_owned(record: &Record) -> bool {
    record.life.desired != DesiredState::Deleted
        && record
            .life
            .migration
            .as_ref()
            .is_none_or(|it| it.phase != MigrationPhase::Receiving)
}

fn sight(name: String, path: &Path, is_in_use: bool) -> Option<Sighting> {
    let file = fs::metadata(path).ok()?;
    Some(Sighting {
        is_backdated: (file.ctime(), file.ctime_nsec()) > (file.mtime(), file.mtime_nsec()),
        mark: Mark {
            name,
            file: file_identity(&file),
            size_bytes: file.len(),
            modified: file.modified().ok()?,
            is_in_use,
        },
    })
}
