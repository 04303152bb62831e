//! [`OutgoingSnapshot`] and [`ReceivedSnapshot`]: snapshots as the engine provides and receives them.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use blixard_rpc::status::OneLine;
use bytes::Bytes;

/// Snapshot to be uploaded.
#[derive(Debug)]
pub struct OutgoingSnapshot<R> {
    /// Identifies the snapshot and its exact bytes, 1 to 256 bytes long. An upload with the same id resumes an interrupted
    /// one.
    pub id: String,
    /// Term of the sender.
    pub term: u64,
    /// Data that the engine attaches to the snapshot, at most 1 MiB: metadata, or the message that contains the snapshot.
    pub payload: Bytes,
    /// Size of the snapshot, in bytes.
    pub total_bytes: u64,
    /// Source of the bytes, for example an open file. The bytes must not change during the upload.
    pub source: R,
}

/// Maximum length of a snapshot id, in bytes.
pub(crate) const MAX_ID_BYTES: usize = 256;

/// Complete snapshot whose hashes were verified.
///
/// Dropping the value deletes the file, unless [`keep`](Self::keep) has moved it.
#[derive(Debug)]
pub struct ReceivedSnapshot {
    id: String,
    term: u64,
    payload: Bytes,
    total_bytes: u64,
    file: TemporaryFile,
}

impl ReceivedSnapshot {
    pub(crate) const fn new(
        id: String,
        term: u64,
        payload: Bytes,
        total_bytes: u64,
        file: TemporaryFile,
    ) -> Self {
        Self {
            id,
            term,
            payload,
            total_bytes,
            file,
        }
    }

    /// Returns the id of the snapshot.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the term of the sender.
    #[must_use]
    pub const fn term(&self) -> u64 {
        self.term
    }

    /// Returns the data that the sender's engine has attached to the snapshot.
    #[must_use]
    pub const fn payload(&self) -> &Bytes {
        &self.payload
    }

    /// Returns the size of the snapshot, in bytes.
    #[must_use]
    pub const fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Returns the path of the file, which exists as long as this value. The file is complete, but not yet synced to disk.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.file.path
    }

    /// Moves the file to `path`, which must be on the same file system. Syncs the file before the move, and the directory afterwards.
    ///
    /// # Errors
    /// Returns an error if the file cannot be synced or moved. If the move has not happened, the file is deleted.
    pub fn keep(self, path: &Path) -> io::Result<()> {
        self.file.file.sync_all()?;
        // After the rename, `Drop` finds no file at the old path and deletes nothing.
        fs::rename(&self.file.path, path)?;
        match path.parent() {
            Some(directory) if !directory.as_os_str().is_empty() => {
                File::open(directory)?.sync_all()
            }
            _ => File::open(".")?.sync_all(),
        }
    }
}

/// File that is deleted when this value is dropped.
#[derive(Debug)]
pub(crate) struct TemporaryFile {
    pub(crate) path: PathBuf,
    pub(crate) file: File,
}

impl TemporaryFile {
    /// Creates a file that only the current user can access.
    pub(crate) fn create(path: PathBuf) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.open(&path)?;
        let this = Self { path, file };
        // The lock shows a second process with the same member id that the file is in use. On Windows a locked file could not be read by
        // the engine.
        #[cfg(unix)]
        let _ = this.file.lock();
        Ok(this)
    }

    /// Opens a file of an earlier process, so that dropping the value deletes it. Returns `None` if the file is in use.
    pub(crate) fn open_unused(path: PathBuf) -> Option<Self> {
        let file = File::open(&path).ok()?;
        let is_in_use = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        (!is_in_use).then(|| Self { path, file })
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = ?self.path, error = %OneLine(&error), "cannot remove the file of an incoming snapshot");
        }
    }
}
