//! Free disk space, and errors that are caused by a full disk.

use std::io::{Error, ErrorKind};
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
use std::path::Path;

#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
use blixard_rpc::Code;
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
use blixard_rpc::{Result, Status};

pub(crate) fn is_full(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge
    )
}

/// Returns the status code for a failed write, and a hint to append to its message.
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
pub(crate) const fn not_written(is_full: bool) -> (Code, &'static str) {
    if is_full {
        (
            Code::ResourceExhausted,
            ": the disk is full; make room, for example with `blixard trash purge`",
        )
    } else {
        (Code::Unavailable, "")
    }
}

/// Returns the status for a failed write.
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
pub(crate) fn failed(what: impl std::fmt::Display, error: &Error) -> Status {
    let (code, hint) = not_written(is_full(error));
    Status::new(code, format!("{what}: {error}{hint}"))
}

/// Checks that `needed_bytes` fit on the disk that contains `folder`, beside the space that must stay free.
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
pub(crate) fn check_room(
    folder: &Path,
    what: &str,
    needed_bytes: u64,
    keep_free_bytes: u64,
) -> Result<()> {
    let free = free_bytes(folder)?;
    if needed_bytes.saturating_add(keep_free_bytes) <= free {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!(
        "the disk is full: {what} needs {} MiB in {}, but of the {} MiB that are free there, {} MiB must stay free: make room, for example with `blixard trash purge`",
        needed_bytes.div_ceil(1 << 20),
        folder.display(),
        free >> 20,
        keep_free_bytes >> 20
    )))
}

/// Returns the free space of the disk that contains `folder`, in bytes.
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
pub(crate) fn free_bytes(folder: &Path) -> Result<u64> {
    let found = rustix::fs::statvfs(folder).map_err(|error| {
        let folder = folder.display();
        Status::unavailable(format!(
            "the free space of {folder} cannot be determined: {error}"
        ))
    })?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}
