//! [`Origin`]: recognizes a copy of a file.

use std::{fs, io, path::Path, time::UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// Properties of a file that its copies do not have.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// Time at which the file was created, in nanoseconds since 1970, if the file system stores it. No program can set this time.
    created: Option<u128>,
    inode: u64,
}

impl Origin {
    /// Matches no file, so that a log which records this value counts as a copy.
    pub(crate) const NOWHERE: Self = Self {
        created: None,
        inode: u64::MAX,
    };

    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let found = fs::metadata(path)?;
        let created = found.created().ok();
        let created = created.and_then(|created| created.duration_since(UNIX_EPOCH).ok());
        #[cfg(unix)]
        let inode = std::os::unix::fs::MetadataExt::ino(&found);
        #[cfg(not(unix))]
        let inode = 0;
        Ok(Self {
            created: created.map(|created| created.as_nanos()),
            inode,
        })
    }

    /// Returns whether both values describe the same file. Some file systems change the inodes of a file, so it counts only without the time.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self.created, other.created) {
            (Some(here), Some(there)) => here == there,
            _ => self.inode == other.inode,
        }
    }
}
