//! [`OwnDisk`]: the file of a disk that a machine writes to.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use blixard_rpc::{Result, Status};

use crate::{
    disk,
    vm::api::{Disk, DiskFormat, VmSpec},
};

/// File of a disk that a machine writes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnDisk {
    /// Index of the disk in the specification of the machine.
    pub index: u32,
    /// Path of the file. The file may not exist yet.
    pub file: PathBuf,
    /// Format of the file.
    pub format: DiskFormat,
}

impl OwnDisk {
    /// Returns the overlays in the folder of a machine.
    ///
    /// # Errors
    /// Fails if the folder exists, but cannot be read.
    pub fn overlays_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
        let mut files: Vec<PathBuf> = match fs::read_dir(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            files => files?.map(|it| Ok(it?.path())).collect::<io::Result<_>>()?,
        };
        files.retain(|it| it.extension().is_some_and(|it| it == "qcow2"));
        Ok(files)
    }

    /// Returns the name that a copy of a writable disk has in a backup and in the trash.
    #[must_use]
    pub fn copy_name(index: usize, disk: &Disk) -> String {
        match is_own_file(disk) {
            true => format!("file{index}"),
            false => format!("disk{index}.qcow2"),
        }
    }

    pub(crate) fn name_in(&self, spec: &VmSpec) -> String {
        Self::copy_name(self.index as usize, &spec.disks[self.index as usize])
    }
}

/// Copies disks to a folder. Ends early with `ABORTED` when `is_awaited` returns `false`.
pub(crate) async fn copy_all(
    disks: Vec<OwnDisk>,
    spec: &VmSpec,
    folder: &Path,
    is_awaited: impl Fn() -> bool + Send + 'static,
) -> Result<()> {
    let pairs = Vec::from_iter(
        disks
            .into_iter()
            .map(|it| (folder.join(it.name_in(spec)), it.file)),
    );
    let copied = tokio::task::spawn_blocking(move || {
        pairs
            .iter()
            .try_for_each(|(copy, file)| disk::copy(file, copy, &is_awaited))
    });
    copied
        .await
        .map_err(|error| Status::internal("disks were not copied").with_source(error))?
}

/// Returns whether the disk is a writable file that is not based on an image. Such a file moves with its machine.
pub(crate) fn is_own_file(disk: &Disk) -> bool {
    !disk.read_only && disk.base.is_empty()
}
