//! [`Storage`]: a probe that checks whether a folder is writable and how much disk space is left.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use tokio::task::JoinHandle;

use super::{condition::Condition, probe::Probe};
use crate::{disk_space::is_full, private_files};

/// Probe of a folder. It writes a small file, syncs it to disk and removes it, and then checks the free space of the
/// disk. Writing is necessary, because a failed disk can still report free space.
///
/// If the disk does not respond, at most one blocking thread waits for it: later probes wait for the same check.
#[derive(Debug)]
pub struct Storage {
    folder: PathBuf,
    low_bytes: u64,
    /// Check that has not finished yet.
    asked: Option<JoinHandle<Condition>>,
}

impl Storage {
    /// Creates a probe of this folder. The component is degraded if the disk has less than `low_bytes` of free space.
    pub fn new(folder: impl Into<PathBuf>, low_bytes: u64) -> Self {
        Self {
            folder: folder.into(),
            low_bytes,
            asked: None,
        }
    }
}

impl Probe for Storage {
    async fn probe(&mut self) -> Condition {
        let asked = self.asked.get_or_insert_with(|| {
            let (folder, low_bytes) = (self.folder.clone(), self.low_bytes);
            tokio::task::spawn_blocking(move || look(&folder, low_bytes))
        });
        let answer = asked.await;
        self.asked = None;
        answer
            .unwrap_or_else(|error| Condition::NotServing(format!("the check has failed: {error}")))
    }
}

fn look(folder: &Path, low_bytes: u64) -> Condition {
    if let Err(error) = write(&folder.join(FILE)) {
        let hint = if is_full(&error) {
            ": the disk is full; make room, for example with `blixard trash purge`"
        } else {
            ""
        };
        return Condition::NotServing(format!(
            "{} cannot be written to: {error}{hint}",
            folder.display()
        ));
    }
    match rustix::fs::statvfs(folder) {
        Ok(disk) => {
            let left = disk.f_bavail.saturating_mul(disk.f_frsize);
            if left >= low_bytes {
                return Condition::Serving;
            }
            Condition::Degraded(format!(
                "{} has {} MiB left, less than the required {} MiB: make room, for example with `blixard trash purge`",
                folder.display(),
                left >> 20,
                low_bytes >> 20
            ))
        }
        Err(error) => Condition::NotServing(format!(
            "the free space of {} cannot be determined: {error}",
            folder.display()
        )),
    }
}

fn write(path: &Path) -> io::Result<()> {
    let mut file = private_files::create_file(path)?;
    let written = file
        .write_all(&[0x5a; PROBE_BYTES])
        .and_then(|()| file.sync_all());
    // Remove the file even if writing has failed, so that a partial file does not occupy a full disk.
    let removed = fs::remove_file(path);
    written.and(removed)
}

/// Name of the file that the probe writes. The name is constant, so that a killed process leaves at most one file
/// behind. The folder must not be probed by several processes.
const FILE: &str = ".probe";
/// Size of a block on most file systems.
const PROBE_BYTES: usize = 4096;
