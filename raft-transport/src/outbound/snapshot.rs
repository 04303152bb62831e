//! Upload of a snapshot in chunks with hashes, at a limited rate. After an interruption, the upload resumes after the last received chunk.

use std::{
    io::SeekFrom,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use blixard_rpc::{Backoff, Context, Status, Streaming, call::Sender};
use blixard_services::raft::{
    Raft as _, RaftMessage, SnapshotBegin, SnapshotChunk, SnapshotEnd, SnapshotPart,
    SnapshotProgress,
};
use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncSeek, AsyncSeekExt as _},
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    class::Class,
    config::SNAPSHOT_CHUNK_BYTES,
    error::SendError,
    schedule::Pace,
    snapshot::{MAX_ID_BYTES, OutgoingSnapshot},
    state::{PeerState, TransportState, lock},
};

use super::common::{OPEN_TIMEOUT, client, failure, outdated};

const CLASS: Class = Class::Snapshot;

const CHUNK_BYTES: u64 = SNAPSHOT_CHUNK_BYTES as u64;

/// Delay before an interrupted upload resumes.
const RETRY: Backoff = Backoff {
    first: Duration::from_millis(50),
    longest: Duration::from_secs(1),
};

/// Uploads a snapshot. Returns after the installation, or when the upload has made no progress for `give_up_after`.
pub(crate) async fn send<R>(
    shared: &Arc<TransportState>,
    state: &Arc<PeerState>,
    snapshot: OutgoingSnapshot<R>,
) -> Result<RaftMessage, SendError>
where
    R: AsyncRead + AsyncSeek + Send + Unpin + 'static,
{
    check(&snapshot)?;
    let mut upload = Upload {
        shared,
        state,
        snapshot,
        hashes: Hashes::default(),
        received: 0,
    };
    let mut last_progress = Instant::now();
    let mut failures = 0;
    loop {
        let before = upload.progress();
        let status = match upload.attempt().await {
            Ok(response) => return Ok(response),
            Err(AttemptError::Call(status)) => status,
            Err(AttemptError::Source(error)) => {
                return Err(SendError::Failed(Status::internal(format!(
                    "the snapshot {:?} cannot be read: {error}",
                    upload.snapshot.id
                ))));
            }
        };
        state.class(CLASS).counts.failed.add(1);
        state.log_failure(shared, CLASS, &status);
        if upload.progress() > before {
            last_progress = Instant::now();
            failures = 0;
        }
        failures += 1;
        if let Some(failure) = failure(&status) {
            state.update_health(shared, CLASS, |health| {
                health.failed(Instant::now(), failure)
            });
        }
        let is_retryable = match SendError::from(status.clone()) {
            SendError::Unreachable(_) | SendError::Timeout(_) => true,
            SendError::Failed(status) => is_cut(&status),
            SendError::Full(_) | SendError::Superseded | SendError::Refused(_) => false,
        };
        let is_outdated = state.ended.load(Ordering::Acquire);
        if !is_retryable
            || is_outdated
            || last_progress.elapsed() >= shared.config.snapshot.give_up_after
        {
            return Err(status.into());
        }
        tracing::debug!(
            peer = state.id(), id = upload.snapshot.id, received = upload.received, %status,
            "the upload of a snapshot was interrupted and will resume"
        );
        sleep(RETRY.jittered(failures)).await;
    }
}

/// Returns whether a new call may succeed where this one was interrupted.
fn is_cut(status: &Status) -> bool {
    use blixard_rpc::Code;
    matches!(
        status.code(),
        Code::Cancelled | Code::Aborted | Code::DataLoss
    )
}

fn check<R>(snapshot: &OutgoingSnapshot<R>) -> Result<(), SendError> {
    let (id, payload) = (snapshot.id.len(), snapshot.payload.len());
    let max = CLASS.max_payload_bytes();
    if id == 0 || id > MAX_ID_BYTES || payload > max {
        return Err(SendError::Failed(Status::invalid_argument(format!(
            "the id of the snapshot has {id} bytes and its payload {payload}; allowed are 1 to {MAX_ID_BYTES} and at most {max}"
        ))));
    }
    Ok(())
}

/// State of an upload over all its attempts.
struct Upload<'a, R> {
    shared: &'a Arc<TransportState>,
    state: &'a Arc<PeerState>,
    snapshot: OutgoingSnapshot<R>,
    hashes: Hashes,
    /// Number of bytes that the member is known to have.
    received: u64,
}

/// Hash over the hashes of all chunks so far.
#[derive(Default)]
struct Hashes {
    hasher: blake3::Hasher,
    /// Number of bytes that the hash covers.
    bytes: u64,
}

impl Hashes {
    fn add(&mut self, offset: u64, chunk: &[u8], hash: &blake3::Hash) {
        // A chunk that is sent again is already part of the hash.
        if offset == self.bytes {
            self.hasher.update(hash.as_bytes());
            self.bytes += chunk.len() as u64;
        }
    }
}

/// Reason for the end of an attempt.
enum AttemptError {
    Call(Status),
    Source(std::io::Error),
}

impl From<Status> for AttemptError {
    fn from(status: Status) -> Self {
        Self::Call(status)
    }
}

impl From<std::io::Error> for AttemptError {
    fn from(error: std::io::Error) -> Self {
        Self::Source(error)
    }
}

impl<R> Upload<'_, R>
where
    R: AsyncRead + AsyncSeek + Send + Unpin + 'static,
{
    /// Returns a number that grows while the upload makes progress. Hashing counts as progress, because hashing the received part of a
    /// large snapshot can take longer than one call.
    const fn progress(&self) -> u64 {
        self.received + self.hashes.bytes
    }

    /// Makes one attempt, which is a single call.
    async fn attempt(&mut self) -> Result<RaftMessage, AttemptError> {
        let (parts, stream) = Streaming::strict_channel(2);
        let begin = SnapshotPart::Begin(SnapshotBegin {
            cluster: self.shared.config.cluster.clone(),
            target: self.state.id(),
            term: self.snapshot.term,
            id: self.snapshot.id.clone(),
            total_bytes: self.snapshot.total_bytes,
            payload: self.snapshot.payload.clone(),
        });
        parts.send(begin).await?;
        let cx = Context::background();
        let client = client(self.shared, self.state, CLASS)?;
        let opening = timeout(OPEN_TIMEOUT, client.snapshot(&cx, stream)).await;
        let progress = opening.map_err(|_| {
            Status::unavailable(format!(
                "member {} has not opened the stream within {OPEN_TIMEOUT:?}",
                self.state.id()
            ))
        })??;
        let mut answers = Answers {
            shared: self.shared,
            state: self.state,
            progress,
            // The member may have any part of the snapshot from earlier attempts.
            sent: self.snapshot.total_bytes,
            received: 0,
        };
        let ended = self.transfer(&parts, &mut answers).await;
        self.received = self.received.max(answers.received);
        ended
    }

    /// Resumes the upload on an open call and waits for the installation.
    async fn transfer(
        &mut self,
        parts: &Sender<SnapshotPart>,
        answers: &mut Answers<'_>,
    ) -> Result<RaftMessage, AttemptError> {
        if let Some(response) = answers.next().await? {
            return Ok(response);
        }
        let (offset, total) = (answers.received, self.snapshot.total_bytes);
        if offset != total && offset % CHUNK_BYTES != 0 {
            return Err(Status::internal(format!(
                "the member reports {offset} of {total} bytes, which is not a whole number of chunks"
            ))
            .into());
        }
        answers.sent = offset;
        with_idle_timeout(self.shared, self.hash_up_to(offset)).await??;
        if let Some(response) = self.send_chunks(parts, answers).await? {
            return Ok(response);
        }
        loop {
            if let Some(response) = answers.next().await? {
                return Ok(response);
            }
        }
    }

    /// Hashes the part that the member already has but that this upload has not sent: an earlier upload or another member has sent it.
    async fn hash_up_to(&mut self, offset: u64) -> std::io::Result<()> {
        if self.hashes.bytes >= offset {
            return Ok(());
        }
        let source = &mut self.snapshot.source;
        source.seek(SeekFrom::Start(self.hashes.bytes)).await?;
        while self.hashes.bytes < offset {
            self.chunk(self.hashes.bytes).await?;
        }
        Ok(())
    }

    /// Reads the chunk at `offset`, which is the current position of the source, and adds its hash to the total hash.
    async fn chunk(&mut self, offset: u64) -> std::io::Result<(Bytes, blake3::Hash)> {
        let data = read(&mut self.snapshot, offset).await?;
        let hash = blake3::hash(&data);
        self.hashes.add(offset, &data, &hash);
        Ok((data, hash))
    }

    /// Sends the missing chunks and the end. Returns the member's response if it arrives earlier.
    async fn send_chunks(
        &mut self,
        parts: &Sender<SnapshotPart>,
        answers: &mut Answers<'_>,
    ) -> Result<Option<RaftMessage>, AttemptError> {
        let mut pace = Pace::new(Instant::now(), log_messages(self.shared));
        let mut last_chunk = Instant::now();
        let seeking = self.snapshot.source.seek(SeekFrom::Start(answers.sent));
        with_idle_timeout(self.shared, seeking).await??;
        while answers.sent < self.snapshot.total_bytes {
            let offset = answers.sent;
            let (data, hash) = with_idle_timeout(self.shared, self.chunk(offset)).await??;
            let chunks = pace.chunks(Instant::now(), log_messages(self.shared));
            // Answers are read only when the next chunk has to wait. Reading an answer takes the lock of the connection, which is busy
            // while much data is sent. Reading every answer immediately would delay the preparation of the next chunk.
            while answers.in_flight().div_ceil(CHUNK_BYTES) >= u64::from(chunks) {
                if let Some(response) = answers.next().await? {
                    return Ok(Some(response));
                }
            }
            let (now, bytes) = (Instant::now(), data.len());
            let pause = pace.pause(now.saturating_duration_since(last_chunk));
            let wait = lock(&self.shared.common.rate).take(now, bytes).max(pause);
            if !wait.is_zero()
                && let Some(response) = answers.until(now + wait).await?
            {
                return Ok(Some(response));
            }
            last_chunk = Instant::now();
            let chunk = SnapshotPart::Chunk(SnapshotChunk {
                offset,
                data,
                hash: Bytes::copy_from_slice(hash.as_bytes()),
            });
            // Updated before the chunk is sent, because the answer may arrive immediately.
            answers.sent += bytes as u64;
            if !self.send_part(parts, chunk).await? {
                return Ok(None);
            }
            self.state.class(CLASS).counts.sent(1, bytes);
        }
        let hash = self.hashes.hasher.finalize();
        let end = SnapshotPart::End(SnapshotEnd {
            hash: Bytes::copy_from_slice(hash.as_bytes()),
        });
        self.send_part(parts, end).await?;
        Ok(None)
    }

    /// Sends a part. Returns `false` if the member has ended the call. Its answer contains the reason.
    async fn send_part(
        &self,
        parts: &Sender<SnapshotPart>,
        part: SnapshotPart,
    ) -> Result<bool, Status> {
        Ok(with_idle_timeout(self.shared, parts.send(part))
            .await?
            .is_ok())
    }
}

/// Answers of the member during an upload.
struct Answers<'a> {
    shared: &'a TransportState,
    state: &'a PeerState,
    progress: Streaming<SnapshotProgress>,
    /// Upper limit for the number of bytes that the member can have.
    sent: u64,
    /// Number of bytes that the member has, according to its last answer.
    received: u64,
}

impl Answers<'_> {
    /// Returns the number of bytes in flight.
    const fn in_flight(&self) -> u64 {
        self.sent - self.received
    }

    /// Processes answers until the given time.
    async fn until(&mut self, until: Instant) -> Result<Option<RaftMessage>, Status> {
        loop {
            match timeout_at(until, self.next()).await {
                Ok(Ok(None)) => {}
                Ok(ended) => return ended,
                Err(_) => return Ok(None),
            }
        }
    }

    /// Waits for the next answer. Returns the response if the snapshot is installed.
    ///
    /// Every answer counts as an acknowledgement for the health of the member, long before the installation.
    async fn next(&mut self) -> Result<Option<RaftMessage>, Status> {
        let began = Instant::now();
        let answer = with_idle_timeout(self.shared, self.progress.next()).await?;
        let answer = answer.ok_or_else(|| {
            Status::unavailable("the upload ended before the snapshot was installed")
        })??;
        let now = Instant::now();
        let took = now.saturating_duration_since(began);
        self.state
            .update_health(self.shared, CLASS, |health| health.acked(now, took, 0, 0));
        let received = match answer {
            SnapshotProgress::Received(received) => received,
            SnapshotProgress::Installed(response) => return Ok(Some(response)),
        };
        if received < self.received || received > self.sent {
            return Err(Status::internal(format!(
                "the member reports {received} received bytes, after {} earlier and with {} sent",
                self.received, self.sent
            )));
        }
        if self.state.ended.load(Ordering::Acquire) {
            return Err(outdated(self.state));
        }
        self.received = received;
        Ok(None)
    }
}

/// Limits a wait to `idle_timeout`. Both the member and the source of the snapshot may be blocked.
async fn with_idle_timeout<T>(
    shared: &TransportState,
    awaited: impl Future<Output = T>,
) -> Result<T, Status> {
    let idle = shared.config.snapshot.idle_timeout;
    timeout(idle, awaited).await.map_err(|_| {
        Status::deadline_exceeded(format!("the upload has made no progress for {idle:?}"))
    })
}

/// Returns the total number of log messages sent to and received from the members of all groups.
fn log_messages(shared: &TransportState) -> u64 {
    let peers = shared.common.peers();
    let counts = peers
        .iter()
        .map(|peer| &peer.class(Class::LogAppend).counts);
    counts
        .map(|it| it.sent_messages.get() + it.received_messages.get())
        .sum()
}

/// Reads the chunk at `offset`, which is the current position of the source.
async fn read<R: AsyncRead + Unpin>(
    snapshot: &mut OutgoingSnapshot<R>,
    offset: u64,
) -> std::io::Result<Bytes> {
    let remaining = snapshot.total_bytes - offset;
    let length = remaining.min(CHUNK_BYTES) as usize;
    // This buffer is not filled with zeros before the read.
    let mut chunk = BytesMut::with_capacity(length);
    while chunk.len() < length {
        let rest = (length - chunk.len()) as u64;
        let read = (&mut snapshot.source)
            .take(rest)
            .read_buf(&mut chunk)
            .await?;
        if read == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(chunk.freeze())
}
