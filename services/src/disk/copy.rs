//! [`copy`]: copies a file without its empty parts.

use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path};

use blixard_rpc::{Result, Status};
use rustix::{fs::SeekFrom, io::Errno};

use crate::{disk_space, private_files::create_file};

/// Copies a file. Ends early with `ABORTED` when `is_awaited` returns `false`. This function blocks.
pub(crate) fn copy(from: &Path, to: &Path, is_awaited: impl Fn() -> bool) -> Result<()> {
    let copied = || {
        let (source, target) = (File::open(from)?, create_file(to)?);
        // File systems such as btrfs and XFS share the blocks of both files.
        #[cfg(target_os = "linux")]
        if rustix::fs::ioctl_ficlone(&target, &source).is_ok() {
            return Ok(true);
        }
        let size_bytes = source.metadata()?.len();
        target.set_len(size_bytes)?;
        let mut block = vec![0; BLOCK_BYTES];
        let mut at = 0;
        while at < size_bytes {
            at = next_place(&source, SeekFrom::Data(at), size_bytes)?;
            let end = next_place(&source, SeekFrom::Hole(at), size_bytes)?;
            while at < end {
                if !is_awaited() {
                    return Ok(false);
                }
                let length = (end - at).min(BLOCK_BYTES as u64);
                let block = &mut block[..length as usize];
                source.read_exact_at(block, at)?;
                target.write_all_at(block, at)?;
                at += length;
            }
        }
        Ok(true)
    };
    match copied() {
        Ok(true) => Ok(()),
        Ok(false) => Err(Status::aborted("the copy is not needed any more")),
        Err(error) => Err(not_copied(from, to, &error)),
    }
}

/// Frees the parts of a copy that are holes in its original. Returns whether there are any. This function blocks.
#[cfg(all(feature = "image-host", unix))]
pub(crate) fn copy_holes(original: &Path, copy: &Path) -> io::Result<bool> {
    let (source, target) = (
        File::open(original)?,
        File::options().read(true).write(true).open(copy)?,
    );
    let (size_bytes, mut at, mut has_holes) = (source.metadata()?.len(), 0, false);
    while at < size_bytes {
        let hole = next_place(&source, SeekFrom::Hole(at), size_bytes)?;
        at = next_place(&source, SeekFrom::Data(hole), size_bytes)?;
        has_holes |= hole < at;
        #[cfg(target_os = "linux")]
        if hole < at {
            use rustix::fs::{FallocateFlags as Flags, fallocate};
            fallocate(
                &target,
                Flags::PUNCH_HOLE | Flags::KEEP_SIZE,
                hole,
                at - hole,
            )?;
        }
    }
    target.sync_all().map(|()| has_holes)
}

/// Returns the next position of data or of a hole in a file, or the end of the file if there is none.
pub(crate) fn next_place(file: &File, place: SeekFrom, size_bytes: u64) -> io::Result<u64> {
    match rustix::fs::seek(file, place) {
        Ok(found) => Ok(found.min(size_bytes)),
        Err(Errno::NXIO) => Ok(size_bytes),
        Err(error) => Err(error.into()),
    }
}

fn not_copied(from: &Path, to: &Path, error: &io::Error) -> Status {
    let (from, to) = (from.display(), to.display());
    disk_space::failed(format_args!("{from} cannot be copied to {to}"), error)
}

const BLOCK_BYTES: usize = 1 << 20;
