//! Files in the image folder.

use std::{fs::File, io::Read as _, path::Path};

use blixard_rpc::{Result, Status};
use bytes::Bytes;

pub(crate) use crate::disk::find;
use crate::{
    disk::{self, header_of_qcow2},
    vm::api::TransferFile,
};

/// Reads a file completely and returns its size and hash, by which another node can compare it.
pub(crate) fn hash(
    name: String,
    path: &Path,
    is_awaited: impl Fn() -> bool,
) -> Result<TransferFile> {
    let (size_bytes, hash) = disk::hash(path, |_| is_awaited())
        .map_err(|error| Status::unavailable(format!("{name:?} cannot be read: {error}")))?;
    let hash = Bytes::copy_from_slice(hash.as_bytes());
    Ok(TransferFile {
        name,
        size_bytes,
        hash,
    })
}

/// Checks that a file is a valid qcow2 image that neither refers to other files nor is encrypted.
pub(crate) fn check_qcow2(path: &Path, name: &str) -> Result<()> {
    header_of_qcow2(&start_of(path, name, HEADER_BYTES)?)
        .map(drop)
        .map_err(|why| Status::invalid_argument(format!("the image {name:?} {why}")))
}

/// Checks that a raw disk is not empty, and is not a qcow2 image with the wrong format.
pub(crate) fn check_raw(path: &Path, name: &str) -> Result<()> {
    let header = start_of(path, name, HEADER_BYTES)?;
    let why = if header.is_empty() {
        "is empty: give it a size, for example with `truncate -s 10G`"
    } else if header_of_qcow2(&header).is_ok() {
        "is a qcow2, and not raw: set the format to qcow2"
    } else {
        return Ok(());
    };
    Err(Status::invalid_argument(format!(
        "the image {name:?} {why}"
    )))
}

/// Checks that a file starts like a kernel that QEMU can boot. QEMU would run any other file as a very old Linux kernel.
pub(crate) fn check_kernel(path: &Path, name: &str) -> Result<()> {
    let start = start_of(path, name, MULTIBOOT_BYTES)?;
    let has =
        |place: usize, magic: &[u8]| start.get(place..).is_some_and(|it| it.starts_with(magic));
    let is_multiboot = || start.chunks(4).any(|word| word == MULTIBOOT.to_le_bytes());
    if has(0, b"\x7fELF") || has(0x1fe, &[0x55, 0xaa]) || has(0x202, b"HdrS") || is_multiboot() {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "the file {name:?} is not a kernel: name a Linux kernel (bzImage), an ELF file or a Multiboot kernel"
    )))
}

fn start_of(path: &Path, name: &str, bytes: u64) -> Result<Vec<u8>> {
    let mut start = Vec::new();
    File::open(path)
        .and_then(|file| file.take(bytes).read_to_end(&mut start))
        .map_err(|error| Status::unavailable(format!("{name:?} cannot be read: {error}")))?;
    Ok(start)
}

const MULTIBOOT: u32 = 0x1bad_b002;
/// A Multiboot header is within this many bytes from the start of the file.
const MULTIBOOT_BYTES: u64 = 8192;
const HEADER_BYTES: u64 = 104;
