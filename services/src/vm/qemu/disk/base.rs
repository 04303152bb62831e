//! Base images and overlays. Many machines can read the same base image at once, and each machine writes to an overlay in its own folder.
//! An overlay contains no path of its base image. Instead, QEMU is told which image to use.

use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
};

use blixard_rpc::{Code, Result, Status};
use serde_json::{Value, json};

use super::{super::system::create_file, image};
use crate::{
    disk::header_of_qcow2,
    disk_space,
    vm::{
        api::{Disk, DiskFormat, VmSpec},
        backend::is_own_file,
    },
};

/// Finds base images by their hashes, and recognises files that are shared images.
#[derive(Clone)]
pub(crate) struct FindBase {
    find: Arc<Find>,
    is_image: Arc<IsImage>,
}

type Find = dyn Fn(String) -> Finding + Send + Sync;
type Finding = Pin<Box<dyn Future<Output = Result<PathBuf>> + Send>>;
type IsImage = dyn Fn(&Path) -> bool + Send + Sync;

impl FindBase {
    pub(crate) fn new<F>(
        find: impl Fn(String) -> F + Send + Sync + 'static,
        is_image: impl Fn(&Path) -> bool + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<PathBuf>> + Send + 'static,
    {
        Self {
            find: Arc::new(move |hash| Box::pin(find(hash))),
            is_image: Arc::new(is_image),
        }
    }

    pub(crate) fn is_image(&self, file: &Path) -> bool {
        (self.is_image)(file)
    }

    /// Rejects a machine that would write to a shared image, because the disks of other machines are based on it.
    pub(crate) fn check_not_written(&self, spec: &VmSpec, images: &Path) -> Result<()> {
        let mut written = spec.disks.iter().filter(|disk| is_own_file(disk));
        // A file that does not exist is not an image.
        let is_image =
            |disk: &&Disk| image::find(images, &disk.image).is_ok_and(|it| self.is_image(&it));
        match written.find(is_image) {
            Some(disk) => Err(Status::failed_precondition(format!(
                "the file {:?} is shared as an image, and machines must not write to it: use the image as the base of the disk, copy the file, or remove the image",
                disk.image
            ))),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for FindBase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FindBase")
    }
}

/// Paths of the base images of one machine, by hash.
#[derive(Debug, Default)]
pub(crate) struct Bases(BTreeMap<String, PathBuf>);

impl Bases {
    pub(crate) async fn of(spec: &VmSpec, find: Option<&FindBase>) -> Result<Self> {
        let mut bases = BTreeMap::new();
        for disk in spec.disks.iter().filter(|disk| !disk.base.is_empty()) {
            let find = find.ok_or_else(|| {
                Status::failed_precondition(
                    "a disk has a base image, but this node has no shared images: name a file instead",
                )
            })?;
            bases.insert(disk.base.clone(), (find.find)(disk.base.clone()).await?);
        }
        Ok(Self(bases))
    }

    /// Returns the path of a disk, or of its base image.
    pub(crate) fn file(&self, disk: &Disk, images: &Path) -> Result<PathBuf> {
        if disk.base.is_empty() {
            return image::find(images, &disk.image);
        }
        if !disk.image.is_empty() {
            return Err(Status::invalid_argument(
                "a disk has either a file or a base image: name one of the two",
            ));
        }
        let found = self.0.get(&disk.base).cloned();
        found.ok_or_else(|| Status::internal("a base image was not looked up"))
    }

    /// Creates the missing overlays in the folder of the machine.
    pub(crate) fn overlay(&self, spec: &VmSpec, folder: &Path) -> Result<()> {
        for (index, disk) in spec.disks.iter().enumerate() {
            let path = folder.join(name(index));
            if !has_overlay(disk) {
                continue;
            }
            if path.exists() {
                size_of(&path, DiskFormat::Qcow2).map_err(|status| {
                    // The advice for an invalid image does not apply to a damaged overlay.
                    let message = match (status.code(), status.message().rsplit_once(": ")) {
                        (Code::InvalidArgument, Some((fact, _))) => fact,
                        _ => status.message(),
                    };
                    Status::data_loss(format!("{message}: restore it from a backup"))
                })?;
                continue;
            }
            let made = self
                .file(disk, folder)
                .and_then(|base| make(&path, size_of(&base, disk.format)?).map_err(not_made));
            made?;
        }
        Ok(())
    }
}

/// Returns the path of the overlay of a disk, if the disk uses one. The file is created when the machine is first started.
pub(crate) fn overlay_of(index: usize, disk: &Disk, folder: &Path) -> Option<PathBuf> {
    has_overlay(disk).then(|| folder.join(name(index)))
}

/// Returns whether the guest writes to an overlay.
fn has_overlay(disk: &Disk) -> bool {
    !disk.base.is_empty() && !disk.read_only
}

/// Returns the QEMU block device for a disk. `path` is the file of the disk or of its base image.
pub(crate) fn node(index: usize, disk: &Disk, path: &str) -> Value {
    let mut node = json!({
        "driver": if disk.format == DiskFormat::Qcow2 { "qcow2" } else { "raw" },
        "read-only": disk.read_only || has_overlay(disk),
        "file": { "driver": "file", "filename": path, "discard": "unmap" },
        // Unused and empty blocks occupy no disk space.
        "discard": "unmap",
    });
    if disk.format == DiskFormat::Qcow2 {
        node["backing"] = json!(null);
    }
    if has_overlay(disk) {
        let file = json!({ "driver": "file", "filename": name(index), "discard": "unmap" });
        node = json!({
            "driver": "qcow2", "read-only": false, "file": file, "discard": "unmap", "backing": node,
        });
    }
    node["node-name"] = node_name(index).into();
    node
}

/// Returns the name of a disk within the QEMU process.
pub(crate) fn node_name(index: usize) -> String {
    format!("disk{index}")
}

/// Returns the two block devices with which a running process changes to another file of a disk's
/// base image: the new device for that file, and the disk with a reference to it.
pub(crate) fn with_base(index: usize, disk: &Disk, path: &str, new_name: &str) -> [Value; 2] {
    let mut reopened = node(index, disk, path);
    let child = if has_overlay(disk) { "backing" } else { "file" };
    let mut added = std::mem::replace(&mut reopened[child], new_name.into());
    (added["node-name"], added["read-only"]) = (new_name.into(), true.into());
    [added, reopened]
}

fn name(index: usize) -> String {
    format!("disk{index}.qcow2")
}

/// Returns the size of the disk that an image contains, in bytes.
pub(crate) fn size_of(image: &Path, format: DiskFormat) -> Result<u64> {
    let failed = |error: io::Error| {
        Status::unavailable(format!("{} cannot be read: {error}", image.display()))
    };
    if format != DiskFormat::Qcow2 {
        return Ok(fs::metadata(image).map_err(failed)?.len());
    }
    let mut header = Vec::new();
    let file = File::open(image).map_err(failed)?;
    file.take(HEADER_BYTES)
        .read_to_end(&mut header)
        .map_err(failed)?;
    header_of_qcow2(&header)
        .map_err(|why| Status::invalid_argument(format!("the image {} {why}", image.display())))
}

/// Creates an empty qcow2 file for a disk of this size. The file is created atomically.
///
/// The cluster size is 64 KiB. The file consists of the header, the refcount table, one refcount block and the L1 table, which is empty.
pub(crate) fn make(path: &Path, size_bytes: u64) -> io::Result<()> {
    let size_bytes = size_bytes.next_multiple_of(512);
    let tables = size_bytes.div_ceil(CLUSTER * CLUSTER / 8).max(1);
    let clusters = 3 + (tables * 8).div_ceil(CLUSTER);
    let mut header = Vec::new();
    header.extend_from_slice(b"QFI\xfb");
    let mut add = |value: u64, bytes: usize| {
        header.extend_from_slice(&value.to_be_bytes()[8 - bytes..]);
    };
    add(3, 4); // version
    add(0, 8); // no backing file name
    add(0, 4);
    add(16, 4); // cluster bits
    add(size_bytes, 8);
    add(0, 4); // not encrypted
    add(tables, 4);
    add(3 * CLUSTER, 8); // offset of the L1 table
    add(CLUSTER, 8); // offset of the refcount table
    add(1, 4);
    add(0, 4); // no snapshots
    add(0, 8);
    add(0, 8); // no feature flags
    add(0, 8);
    add(0, 8);
    add(4, 4); // 16-bit refcounts
    add(HEADER_BYTES, 4);
    let new = path.with_extension("new");
    let file = create_file(&new)?;
    file.set_len(clusters * CLUSTER)?;
    file.write_all_at(&header, 0)?;
    file.write_all_at(&(2 * CLUSTER).to_be_bytes(), CLUSTER)?;
    for cluster in 0..clusters {
        file.write_all_at(&1_u16.to_be_bytes(), 2 * CLUSTER + 2 * cluster)?;
    }
    file.sync_all()?;
    fs::rename(new, path)
}

pub(crate) fn not_made(error: io::Error) -> Status {
    disk_space::failed("a disk cannot be created", &error)
}

const CLUSTER: u64 = 64 << 10;
const HEADER_BYTES: u64 = 104;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overlay_is_a_disk_as_large_as_its_image() {
        let path =
            std::env::temp_dir().join(format!("blixard-overlay-{}.qcow2", std::process::id()));
        for (size, expected) in [
            (1, 512),
            (512, 512),
            (5 << 20, 5 << 20),
            (16 << 40, 16 << 40),
        ] {
            make(&path, size).unwrap();
            assert_eq!(size_of(&path, DiskFormat::Qcow2).unwrap(), expected);
        }
        fs::remove_file(path).unwrap();
    }
}
