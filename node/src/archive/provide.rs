//! Sends files from a node to a client that creates a backup.

use std::{
    fmt,
    fs::{self, File},
    io::{self, Cursor, Read},
    path::Path,
};

use blixard_raft_transport::openraft::StateExport;
use blixard_rpc::{Status, Streaming};
use blixard_services::cluster::{BackUpResponse, BackupFile, BackupPart};
use tokio::{runtime::Handle, task::spawn_blocking};

/// File that a node sends.
pub struct Provided {
    path: String,
    content: Box<dyn Read + Send>,
}

impl Provided {
    /// Provides a text.
    #[must_use]
    pub fn text(path: &str, text: String) -> Self {
        Self {
            path: path.to_owned(),
            content: Box::new(Cursor::new(text)),
        }
    }

    /// Provides the replicated data.
    #[must_use]
    pub fn state(path: &str, state: StateExport) -> Self {
        Self {
            path: path.to_owned(),
            content: Box::new(state),
        }
    }

    /// Provides all files in a folder, with paths that are relative to it.
    ///
    /// # Errors
    ///
    /// Returns an error if a file cannot be read.
    pub fn folder(folder: &Path) -> io::Result<Vec<Self>> {
        let (mut files, mut open) = (Vec::new(), vec![folder.to_owned()]);
        while let Some(next) = open.pop() {
            for entry in fs::read_dir(next)? {
                let path = entry?.path();
                if path.is_dir() {
                    open.push(path);
                    continue;
                }
                let name = path.strip_prefix(folder).map_err(io::Error::other)?;
                let file = File::open(&path)?;
                files.push(Self {
                    path: name.display().to_string(),
                    content: Box::new(file),
                });
            }
        }
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(files)
    }
}

impl fmt::Debug for Provided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provided")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// Sends notices, and then files, one after the other. A single thread reads and sends them.
#[must_use]
pub fn send(notices: Vec<String>, files: Vec<Provided>) -> Streaming<BackUpResponse> {
    let (parts, stream) = Streaming::strict_channel(QUEUED);
    let runtime = Handle::current();
    spawn_blocking(move || {
        let send = |part| runtime.block_on(parts.send(BackUpResponse { part }));
        for notice in notices {
            send(BackupPart::Notice(notice))?;
        }
        for file in files {
            send(BackupPart::File(BackupFile { path: file.path }))?;
            let (mut content, mut size_bytes) = (file.content, 0);
            loop {
                let mut data = Vec::with_capacity(PART_BYTES);
                let mut part = content.by_ref().take(PART_BYTES as u64);
                if let Err(error) = part.read_to_end(&mut data) {
                    let status = Status::data_loss(format!("the backup cannot be read: {error}"));
                    return runtime.block_on(parts.fail(status));
                }
                if data.is_empty() {
                    break;
                }
                size_bytes += data.len() as u64;
                send(BackupPart::Data(data.into()))?;
            }
            send(BackupPart::End(size_bytes))?;
        }
        parts.finish();
        Ok(())
    });
    stream
}

/// Size of a part in bytes. It is copied several times, which costs little while it fits into the processor's cache.
const PART_BYTES: usize = 128 << 10;
/// Number of parts that wait for the client.
const QUEUED: usize = 16;
