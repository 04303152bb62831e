//! Free disk space, and errors that are caused by a full disk.

use std::io::{Error, ErrorKind};
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
use std::path::Path;

#[cfg(all(feature = "vm-host", target_os = "linux"))]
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
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub(crate) const fn not_written(is_full: bool) -> (Code, &'static str) {
    if is_full {
        (Code::ResourceExhausted, ": the disk is full; make room")
    } else {
        (Code::Unavailable, "")
    }
}

/// Returns the status for a failed write.
#[cfg(all(feature = "vm-host", target_os = "linux"))]
pub(crate) fn failed(what: impl std::fmt::Display, error: &Error) -> Status {
    let (code, hint) = not_written(is_full(error));
    Status::new(code, format!("{what}: {error}{hint}"))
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
