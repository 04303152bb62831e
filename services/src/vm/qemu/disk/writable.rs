//! Disks that a machine writes to: files in the image folder, and overlays in the folder of the machine. While such a file is being
//! received from another node, it has a temporary path, and is renamed after this node owns the machine. An existing file is therefore
//! never overwritten, and the remains of a failed migration can be identified and deleted.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use blixard_rpc::{Result, Status};
use rustix::{
    fs::{CWD, RenameFlags, renameat_with},
    io::Errno,
};
use uuid::Uuid;

use super::{
    super::system::create_file,
    base::{make, not_made, overlay_of},
};
use crate::{
    disk::place,
    private_files,
    vm::{
        api::{Disk, DiskFormat, TransferDisk, VmSpec},
        backend::{OwnDisk, is_own_file},
    },
};

/// Paths of the writable disks of one machine.
pub(crate) struct WritableDisks<'a> {
    pub(crate) uuid: Uuid,
    pub(crate) images: &'a Path,
    /// Folder of the machine.
    pub(crate) folder: PathBuf,
}

impl WritableDisks<'_> {
    /// Returns the disks at their final paths. Overlays that were not created yet are left out.
    pub(crate) fn disks(&self, spec: &VmSpec) -> Vec<OwnDisk> {
        let disks = written_to(spec).filter_map(|(index, disk)| {
            let overlay = overlay_of(index as usize, disk, &self.folder);
            if let Some(file) = overlay {
                let format = DiskFormat::Qcow2;
                return file.exists().then_some(OwnDisk {
                    index,
                    file,
                    format,
                });
            }
            Some(OwnDisk {
                index,
                file: self.images.join(&disk.image),
                format: disk.format,
            })
        });
        disks.collect()
    }

    /// Returns the paths to which the disks are written while they are received. Overlays are written to their final paths directly,
    /// because their folder belongs to the machine.
    pub(crate) fn places(&self, spec: &VmSpec) -> Result<Vec<OwnDisk>> {
        let places = written_to(spec).map(|(index, disk)| {
            let made = |made: io::Result<()>, folder: &Path| {
                made.map_err(|error| {
                    let folder = folder.display();
                    Status::unavailable(format!("the folder {folder} cannot be created: {error}"))
                })
            };
            let overlay = overlay_of(index as usize, disk, &self.folder);
            if let Some(file) = overlay {
                made(private_files::create_folder(&self.folder), &self.folder)?;
                let format = DiskFormat::Qcow2;
                return Ok(OwnDisk {
                    index,
                    file,
                    format,
                });
            }
            let file = self.hidden(index, disk)?;
            let folder = file.parent().unwrap_or(self.images);
            made(private_files::create_folder(folder), folder)?;
            Ok(OwnDisk {
                index,
                file,
                format: disk.format,
            })
        });
        places.collect()
    }

    /// Creates empty files for the disks that are copied while their machine runs. An overlay can be larger than its base image.
    pub(crate) fn begin(&self, spec: &VmSpec, offered: &[TransferDisk]) -> Result<()> {
        for place in self.places(spec)? {
            let offered = offered.iter().find(|disk| disk.index == place.index);
            let Some(disk) = offered else {
                continue;
            };
            let made = match place.format {
                DiskFormat::Qcow2 => make(&place.file, disk.size_bytes),
                _ => create_file(&place.file).and_then(|it| {
                    it.set_len(disk.size_bytes)?;
                    it.sync_all()
                }),
            };
            made.map_err(not_made)?;
        }
        Ok(())
    }

    /// Moves received disks to their final paths.
    pub(crate) fn settle(&self, spec: &VmSpec) -> Result<()> {
        for (index, disk) in written_to(spec).filter(|(_, disk)| is_own_file(disk)) {
            let (from, to) = (self.hidden(index, disk)?, place(self.images, &disk.image)?);
            match put(&from, &to) {
                Ok(()) => {}
                // The disk was moved before, or was not received.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    return Err(Status::failed_precondition(format!(
                        "its disk {:?} was received from another node as {}, and cannot be moved to its final path: {error}; move the existing file away",
                        disk.image,
                        from.display()
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns the temporary path of a disk. It is in the same folder as the final path, so that renaming the file is enough.
    fn hidden(&self, index: u32, disk: &Disk) -> Result<PathBuf> {
        let file = place(self.images, &disk.image)?;
        Ok(file.with_file_name(format!(".{}-{index}", self.uuid.simple())))
    }
}

/// Renames a file, without replacing an existing one.
fn put(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // NFS and some other file systems do not support this flag.
        Err(Errno::INVAL) => put_by_link(from, to),
        put => put.map_err(io::Error::from),
    }
}

/// Renames a file by creating a hard link and removing the old name. Completes a previous attempt that was interrupted between the two
/// steps.
fn put_by_link(from: &Path, to: &Path) -> io::Result<()> {
    let found = |path| fs::symlink_metadata(path).map(|found| (found.dev(), found.ino()));
    if let Err(error) = fs::hard_link(from, to)
        && (error.kind() != io::ErrorKind::AlreadyExists || found(from)? != found(to)?)
    {
        return Err(error);
    }
    fs::remove_file(from)
}

/// Checks that the final path of a disk that is about to be received is free.
pub(crate) fn check_free(disk: &Disk, images: &Path) -> Result<()> {
    if fs::symlink_metadata(place(images, &disk.image)?).is_err() {
        return Ok(());
    }
    Err(Status::already_exists(format!(
        "its disk {:?} cannot be transferred, because the receiving node has another file of that name: remove or rename it",
        disk.image
    )))
}

fn written_to(spec: &VmSpec) -> impl Iterator<Item = (u32, &Disk)> {
    let disks = (0..).zip(&spec.disks);
    disks.filter(|(_, disk)| !disk.read_only)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests both ways to rename a file, including repeated calls.
    #[test]
    fn renaming_a_disk_never_replaces_a_file() {
        type Put = fn(&Path, &Path) -> io::Result<()>;
        let ways: [(&str, Put); 2] = [("rename", put), ("link", put_by_link)];
        for (by, put) in ways {
            let name = format!("blixard-own-{by}-{}", std::process::id());
            let folder = std::env::temp_dir().join(name);
            fs::create_dir_all(&folder).unwrap();
            let (from, to) = (folder.join("from"), folder.join("to"));
            fs::write(&from, "ours").unwrap();
            fs::write(&to, "another").unwrap();
            let taken = put(&from, &to).unwrap_err();
            assert_eq!(taken.kind(), io::ErrorKind::AlreadyExists, "{by}");
            assert_eq!(fs::read(&to).unwrap(), b"another");
            fs::remove_file(&to).unwrap();
            put(&from, &to).unwrap();
            assert_eq!(fs::read(&to).unwrap(), b"ours");
            assert!(!from.exists(), "{by}");
            let gone = put(&from, &to).unwrap_err();
            assert_eq!(gone.kind(), io::ErrorKind::NotFound, "{by}");
            fs::remove_dir_all(folder).unwrap();
        }
        let name = format!("blixard-own-half-{}", std::process::id());
        let folder = std::env::temp_dir().join(name);
        fs::create_dir_all(&folder).unwrap();
        let (from, to) = (folder.join("from"), folder.join("to"));
        fs::write(&from, "ours").unwrap();
        fs::hard_link(&from, &to).unwrap();
        put_by_link(&from, &to).unwrap();
        assert!(!from.exists() && to.exists());
        fs::remove_dir_all(folder).unwrap();
    }
}
