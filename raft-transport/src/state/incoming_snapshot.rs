//! [`IncomingSnapshot`]: the received part of a snapshot. The hash of each chunk is verified. The file is deleted if the upload is
//! abandoned.

use std::{
    io::{self, Seek as _, SeekFrom, Write as _},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use blixard_rpc::{Result, Status, status::OneLine};
use blixard_services::{
    paced_file::PacedFile,
    private_files,
    raft::{RaftMessage, SnapshotBegin, SnapshotChunk, SnapshotEnd},
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::Instant,
};

use super::snapshot_directory::SnapshotDirectory;
use crate::{
    config::{SNAPSHOT_CHUNK_BYTES, TransportConfig},
    member::MemberId,
    platform::spawn_blocking,
    snapshot::{MAX_ID_BYTES, ReceivedSnapshot, TemporaryFile},
};

/// Received part of a snapshot, over all calls of its upload.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    pub(crate) id: String,
    pub(crate) total_bytes: u64,
    /// Number of the current call. Earlier calls can no longer add data.
    call: AtomicU64,
    received: Arc<Mutex<ReceivedData>>,
}

/// Received data and its state.
#[derive(Debug)]
pub(crate) struct ReceivedData {
    stage: Stage,
    offset: u64,
    hasher: blake3::Hasher,
    /// Time of the last activity.
    last_activity: Instant,
}

#[derive(Debug)]
enum Stage {
    Receiving(TemporaryFile),
    /// The engine has received the snapshot, or the snapshot was discarded.
    Consumed,
    /// Response of the engine to the leader of this term. A leader of a later term needs a new response, because this one may be a refusal.
    Installed(u64, RaftMessage),
}

impl IncomingSnapshot {
    /// Creates the file for a new upload.
    ///
    /// # Errors
    /// Returns `RESOURCE_EXHAUSTED` if the snapshot exceeds `max_bytes`, `INVALID_ARGUMENT` if its id is invalid, and `INTERNAL` if the
    /// file cannot be created.
    pub(crate) async fn new(
        config: &TransportConfig,
        directory: &SnapshotDirectory,
        from: MemberId,
        begin: &SnapshotBegin,
    ) -> Result<Self> {
        let max = config.snapshot.max_bytes;
        if begin.total_bytes > max {
            return Err(Status::resource_exhausted(format!(
                "a snapshot of {} bytes exceeds the limit of {max} bytes: raise snapshot.max_bytes",
                begin.total_bytes
            )));
        }
        if begin.id.is_empty() || begin.id.len() > MAX_ID_BYTES {
            return Err(Status::invalid_argument(format!(
                "the id of a snapshot must have 1 to {MAX_ID_BYTES} bytes"
            )));
        }
        let path = directory.new_path(config, from)?;
        let making = spawn_blocking(move || {
            path.parent()
                .map_or(Ok(()), private_files::create_folder)
                .and_then(|()| TemporaryFile::create(path.clone()))
                .map_err(|error| cannot("create", &path, &error))
        });
        let file = making
            .await
            .map_err(|_| Status::internal("the file for the snapshot could not be created"))??;
        Ok(Self {
            id: begin.id.clone(),
            total_bytes: begin.total_bytes,
            call: AtomicU64::new(0),
            received: Arc::new(Mutex::new(ReceivedData {
                stage: Stage::Receiving(file),
                offset: 0,
                hasher: blake3::Hasher::new(),
                last_activity: Instant::now(),
            })),
        })
    }

    /// Returns whether another call may continue the upload, or request its result in this term. False if the engine has failed to install
    /// it.
    pub(crate) fn can_resume(&self, term: u64) -> bool {
        match self.received.try_lock() {
            Ok(received) => match &received.stage {
                Stage::Receiving(_) => true,
                Stage::Consumed => false,
                Stage::Installed(told, _) => *told == term,
            },
            // A call writes a chunk, or the engine installs the snapshot.
            Err(_) => true,
        }
    }

    /// Registers a new call and invalidates the earlier ones. Returns the number of the call.
    pub(crate) fn begin(&self) -> u64 {
        self.call.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// Returns the time of the last activity, or `None` while a chunk is written or the snapshot is installed.
    pub(crate) fn last_activity(&self) -> Option<Instant> {
        Some(self.received.try_lock().ok()?.last_activity)
    }

    /// Locks the received data for the call with this number. Waits while an earlier call still writes.
    ///
    /// # Errors
    /// Returns `ABORTED` if a newer call has taken over the upload.
    pub(crate) async fn received(&self, call: u64) -> Result<OwnedMutexGuard<ReceivedData>> {
        let mut received = Arc::clone(&self.received).lock_owned().await;
        if self.call.load(Ordering::Acquire) != call {
            return Err(Status::aborted(
                "another call has taken over the upload of this snapshot",
            ));
        }
        received.last_activity = Instant::now();
        Ok(received)
    }
}

impl ReceivedData {
    /// Returns the number of received bytes.
    pub(crate) const fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the engine's response in this term, if the snapshot is already installed. The sender has missed the response in this case.
    pub(crate) const fn installed(&self, term: u64) -> Option<&RaftMessage> {
        match &self.stage {
            Stage::Installed(told, response) if *told == term => Some(response),
            Stage::Receiving(_) | Stage::Consumed | Stage::Installed(..) => None,
        }
    }

    /// Writes a chunk to the file. Returns the new number of received bytes.
    ///
    /// A blocking task hashes and writes the chunk. If the call is cancelled meanwhile, the task still completes, and the next call waits
    /// for the lock that the task holds.
    ///
    /// # Errors
    /// Returns `DATA_LOSS` if the hash does not match, and `INVALID_ARGUMENT` if the chunk is not the next one.
    pub(crate) async fn chunk(
        mut this: OwnedMutexGuard<Self>,
        chunk: SnapshotChunk,
        total_bytes: u64,
    ) -> Result<u64> {
        let taking = spawn_blocking(move || this.take_chunk(&chunk, total_bytes));
        taking
            .await
            .map_err(|_| Status::internal("the chunk could not be written"))?
    }

    fn take_chunk(&mut self, chunk: &SnapshotChunk, total_bytes: u64) -> Result<u64> {
        let remaining = total_bytes - self.offset;
        let expected = remaining.min(SNAPSHOT_CHUNK_BYTES as u64);
        if chunk.offset != self.offset || chunk.data.len() as u64 != expected || expected == 0 {
            return Err(Status::invalid_argument(format!(
                "received a chunk of {} bytes at offset {}; the next chunk has {expected} bytes at offset {}",
                chunk.data.len(),
                chunk.offset,
                self.offset
            )));
        }
        let Stage::Receiving(TemporaryFile { file, path }) = &mut self.stage else {
            return Err(Status::aborted(
                "the snapshot was already given to the engine",
            ));
        };
        // A chunk with a wrong hash is written too. It does not advance the offset, so the next chunk overwrites it.
        let mut hasher = blake3::Hasher::new();
        let written = file.seek(SeekFrom::Start(self.offset)).and_then(|_| {
            chunk.data.chunks(PIECE_BYTES).try_for_each(|piece| {
                hasher.update(piece);
                file.write_all(piece)
            })?;
            // At short intervals, as in `PacedFile`.
            if self.offset.is_multiple_of(PacedFile::SYNC_BYTES as u64) {
                file.sync_data()?;
            }
            Ok(())
        });
        if let Err(error) = written {
            let status = cannot("write", path, &error);
            // Deletes the file, so that a full disk gets its space back.
            self.stage = Stage::Consumed;
            return Err(status);
        }
        let hash = hasher.finalize();
        if hash.as_bytes()[..] != chunk.hash[..] {
            return Err(Status::data_loss(format!(
                "the chunk at offset {} does not match its hash",
                chunk.offset
            )));
        }
        self.hasher.update(hash.as_bytes());
        self.offset += chunk.data.len() as u64;
        Ok(self.offset)
    }

    /// Completes the upload and returns the snapshot.
    ///
    /// # Errors
    /// Returns `DATA_LOSS` and deletes the file if the total hash does not match.
    pub(crate) fn end(
        &mut self,
        end: &SnapshotEnd,
        begin: SnapshotBegin,
    ) -> Result<ReceivedSnapshot> {
        if self.offset != begin.total_bytes {
            return Err(Status::invalid_argument(format!(
                "the upload ended after {} of {} bytes",
                self.offset, begin.total_bytes
            )));
        }
        let Stage::Receiving(file) = std::mem::replace(&mut self.stage, Stage::Consumed) else {
            return Err(Status::aborted(
                "the snapshot was already given to the engine",
            ));
        };
        if self.hasher.finalize().as_bytes()[..] != end.hash[..] {
            return Err(Status::data_loss(
                "the snapshot does not match its hash: it has changed during the upload",
            ));
        }
        Ok(ReceivedSnapshot::new(
            begin.id,
            begin.term,
            begin.payload,
            begin.total_bytes,
            file,
        ))
    }

    /// Records the engine's response to the leader of this term.
    pub(crate) fn set_installed(&mut self, term: u64, response: RaftMessage) {
        self.stage = Stage::Installed(term, response);
        self.last_activity = Instant::now();
    }
}

/// Number of bytes that are hashed and then written at a time. They fit into the processor's cache, so the write does not fetch them from
/// memory again.
const PIECE_BYTES: usize = 64 * 1024;

fn cannot(what: &str, path: &Path, error: &io::Error) -> Status {
    tracing::warn!(?path, error = %OneLine(&error), "cannot {} a file for a snapshot", OneLine(&what));
    // The message omits the path, because local file names must not reach the peer.
    Status::internal(format!("cannot {what} a file for the snapshot: {error}"))
}
