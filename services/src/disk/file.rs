//! Files of disk images. All images are below one folder, and must not refer to other files.

use std::{
    fs,
    io::{self, Read as _},
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use blixard_rpc::{Result, Status};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Start of the name of a file that belongs to an item of the trash on another file system.
pub(crate) const BESIDE: &str = ".blixard-trash-";

/// Maximum length of an image name in bytes.
const MAX_NAME_BYTES: usize = 512;

/// A number of places for work that reads disks or files completely. Waiting tasks get free places in the order of their requests. Clones
/// share the same places.
#[derive(Clone, Debug)]
pub(crate) struct Places(Arc<Semaphore>);

impl Places {
    pub(crate) fn new(places: usize) -> Self {
        Self(Arc::new(Semaphore::new(places)))
    }

    /// Waits for a place, which is free again when the returned value is dropped.
    pub(crate) async fn take(&self) -> OwnedSemaphorePermit {
        let place = Arc::clone(&self.0).acquire_owned().await;
        place.expect("the semaphore is never closed")
    }
}

/// Returns the path of the image with this name. The path is always below the folder `images`, even if the name or a
/// symbolic link points elsewhere.
pub(crate) fn find(images: &Path, name: &str) -> Result<PathBuf> {
    check_name(name)?;
    let path = images.join(name).canonicalize().map_err(|error| {
        Status::not_found(format!(
            "there is no image {name:?} below {}: {error}; copy the file there, and name it relative to that folder",
            images.display()
        ))
    })?;
    if !path.starts_with(images) {
        return Err(outside(name));
    }
    if path
        .file_name()
        .is_some_and(|it| it.as_encoded_bytes().starts_with(BESIDE.as_bytes()))
    {
        return Err(Status::invalid_argument(format!(
            "the file {name:?} belongs to the trash, which would delete it: use `blixard trash restore`"
        )));
    }
    if !fs::metadata(&path).is_ok_and(|found| found.is_file()) {
        return Err(Status::invalid_argument(format!(
            "the image {name:?} is not a file: name a regular file"
        )));
    }
    Ok(path)
}

/// Returns the path at which an image with this name would be created. The path is always below the folder `images`.
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub(crate) fn place(images: &Path, name: &str) -> Result<PathBuf> {
    check_name(name)?;
    let mut folder = images.to_owned();
    let mut parts = Path::new(name).components();
    let file = parts.next_back().map(Component::as_os_str);
    for part in parts {
        folder.push(part);
        // A folder that does not exist yet cannot be a symbolic link to another place.
        if let Ok(real) = folder.canonicalize() {
            folder = real;
        }
        if !folder.starts_with(images) {
            return Err(outside(name));
        }
    }
    Ok(folder.join(file.unwrap_or_default()))
}

fn check_name(name: &str) -> Result<()> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || name.contains('\0') {
        return Err(Status::invalid_argument(format!(
            "the name of an image must have 1 to {MAX_NAME_BYTES} bytes and no NUL"
        )));
    }
    let inside = Path::new(name)
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    if inside { Ok(()) } else { Err(outside(name)) }
}

fn outside(name: &str) -> Status {
    Status::invalid_argument(format!(
        "the image {name:?} is not below the node's images: use a path relative to the image folder"
    ))
}

/// Returns the size and the BLAKE3 hash of a file. `is_awaited` receives the number of bytes that were read so far.
///
/// # Errors
///
/// Returns an error if the file cannot be read, or `Interrupted` as soon as `is_awaited` returns `false`.
pub(crate) fn hash(
    path: &Path,
    mut is_awaited: impl FnMut(u64) -> bool,
) -> io::Result<(u64, blake3::Hash)> {
    let mut file = fs::File::open(path)?;
    let mut hasher = blake3::Hasher::new();
    while is_awaited(hasher.count()) {
        let before = hasher.count();
        hasher.update_reader((&mut file).take(HASHED_AT_ONCE))?;
        if hasher.count() == before {
            return Ok((before, hasher.finalize()));
        }
    }
    Err(io::ErrorKind::Interrupted.into())
}

const HASHED_AT_ONCE: u64 = 64 << 20;

/// Returns whether a process of QEMU has the file open for writing.
pub(crate) fn is_written(path: &Path) -> io::Result<bool> {
    use rustix::process::{Flock, FlockOffsetType, FlockType, fcntl_getlk};
    // QEMU locks the byte 100 + N while it holds its permission N, and permission 1 is writing.
    let write_permission = Flock {
        start: 101,
        length: 1,
        pid: None,
        typ: FlockType::WriteLock,
        offset_type: FlockOffsetType::Set,
    };
    Ok(fcntl_getlk(fs::File::open(path)?, &write_permission)?.is_some())
}

/// Checks that a raw image does not start like an encrypted disk or another image format.
#[cfg(all(feature = "image-host", unix))]
pub(crate) fn header_of_raw(header: &[u8]) -> Result<(), &'static str> {
    let has = |at: usize, magic| header.get(at..).is_some_and(|it| it.starts_with(magic));
    let other = OTHERS.iter().find(|(at, magic, _)| has(*at, magic));
    other.map_or(Ok(()), |(.., why)| Err(why))
}

/// Returns the size of the disk in a qcow2 image, read from the header of the image. The header fields are big-endian
/// and at fixed offsets.
///
/// Refuses files that are not qcow2, are encrypted, or refer to another file that QEMU would open.
pub(crate) fn header_of_qcow2(header: &[u8]) -> Result<u64, &'static str> {
    let at = |place: usize, bytes: usize| {
        let field = header.get(place..place + bytes)?;
        Some(
            field
                .iter()
                .fold(0_u64, |number, byte| number << 8 | u64::from(*byte)),
        )
    };
    if at(0, 4) != Some(u64::from(u32::from_be_bytes(*b"QFI\xfb"))) {
        return Err(
            "is no qcow2: set the format to raw, or convert the file with `qemu-img convert`",
        );
    }
    let version = at(4, 4).ok_or(TRUNCATED)?;
    if at(8, 8).ok_or(TRUNCATED)? != 0 {
        return Err("has a backing file: merge the files with `qemu-img convert`");
    }
    if at(32, 4).ok_or(TRUNCATED)? != 0 {
        return Err("is encrypted: decrypt it with `qemu-img convert`");
    }
    let size = at(24, 8).ok_or(TRUNCATED)?;
    match version {
        2 => Ok(size),
        3 if at(72, 8).ok_or(TRUNCATED)? & EXTERNAL_DATA != 0 => {
            Err("has an external data file: merge the files with `qemu-img convert`")
        }
        3 => Ok(size),
        _ => Err("is a qcow2 image of an unknown version: convert it with `qemu-img convert`"),
    }
}

/// Positions and values of the magic bytes of other formats, with the error message for each.
#[cfg(all(feature = "image-host", unix))]
const OTHERS: [(usize, &[u8], &str); 17] = {
    const FOREIGN: &str =
        "is a disk of another hypervisor, and not raw: convert it with `qemu-img convert`";
    const PACKED: &str = "is compressed or an archive, and not a disk: unpack it first";
    const PAGE: &str = "is a web page, and not a disk: download the image again";
    [
        (
            0,
            b"QFI\xfb",
            "is a qcow2, and not raw: set the format to qcow2",
        ),
        (
            0,
            b"LUKS\xba\xbe",
            "is encrypted: decrypt it with `qemu-img convert`",
        ),
        (
            0,
            b"KDMV",
            "is a VMDK, and not raw: convert it with `qemu-img convert`",
        ),
        (
            0,
            b"vhdxfile",
            "is a VHDX, and not raw: convert it with `qemu-img convert`",
        ),
        (
            0,
            b"QED\0",
            "is a QED, and not raw: convert it with `qemu-img convert`",
        ),
        (0, b"# Disk DescriptorFile", FOREIGN),
        (0, b"conectix", FOREIGN),
        (64, b"\x7f\x10\xda\xbe", FOREIGN),
        (0, b"\x1f\x8b\x08", PACKED),
        (0, b"\xfd7zXZ\0", PACKED),
        (0, b"\x28\xb5\x2f\xfd", PACKED),
        (4, b"1AY&SY", PACKED),
        (0, b"PK\x03\x04", PACKED),
        (0, b"7z\xbc\xaf\x27\x1c", PACKED),
        (257, b"ustar", PACKED),
        (0, b"<!DOCTYPE ", PAGE),
        (0, b"<html", PAGE),
    ]
};

const TRUNCATED: &str = "is truncated: copy the file again";
const EXTERNAL_DATA: u64 = 1 << 2;

#[cfg(test)]
mod tests {
    use super::header_of_qcow2;

    fn header(version: u8) -> Vec<u8> {
        let mut header = vec![0; 104];
        header[..4].copy_from_slice(b"QFI\xfb");
        header[7] = version;
        header
    }

    #[test]
    fn images_that_refer_to_other_files_or_are_truncated_are_refused() {
        let mut sized = header(2);
        sized[30] = 1;
        assert_eq!(header_of_qcow2(&sized), Ok(256));
        assert_eq!(header_of_qcow2(&header(3)), Ok(0));
        for (place, version) in [(15, 2), (15, 3), (35, 2), (35, 3), (7, 9), (0, 3)] {
            let mut bad = header(version);
            bad[place] = 4;
            assert!(header_of_qcow2(&bad).is_err(), "{place}");
        }
        let mut external = header(3);
        external[79] = 4;
        assert!(header_of_qcow2(&external).is_err());
        for length in 0..80 {
            assert!(header_of_qcow2(&header(3)[..length]).is_err(), "{length}");
        }
    }
}
