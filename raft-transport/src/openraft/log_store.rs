//! [`LogStore`]: the engine's log on redb, with its entries, vote, committed log id and purged log id.
//!
//! Operations take effect in memory immediately. The writer thread executes them on the disk in the same order.

use std::{
    any::Any,
    fmt::{self, Debug},
    io,
    ops::{Bound, Range, RangeBounds},
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use blixard_rpc::status::OneLine;
use openraft::{
    RaftTypeConfig,
    entry::RaftEntry,
    storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage},
    type_config::alias::{LogIdOf, VoteOf},
    vote::{RaftLeaderId as _, RaftVote},
};
use redb::{Database, ReadableDatabase, ReadableTable};
use serde::Serialize;
use tokio::sync::{Semaphore, oneshot};

use super::format::postcard;
use crate::{platform::spawn_blocking, state::lock};

use super::{
    data_folder::{Identity, read},
    disk::{Mark, Space},
    format::Part,
    log_entry::{self, Refused},
    log_tail::{SharedTail, Tail},
    log_writer::{self, COMMITTED, LOG, META, Op, PURGED, READERS, VOTE},
    readers::{Readers, check_entries},
    state::{broken, existing_table},
    store_id::StoreId,
};

/// Log of one member. [`open`](super::open) creates it.
///
/// Clones share the log. The engine needs one of them, and the application can keep another one to ask for the condition of the files.
/// Dropping all clones and readers writes the remaining operations and closes the file.
pub struct LogStore<C: RaftTypeConfig> {
    identity: Identity,
    is_copy: Arc<AtomicBool>,
    space: Space,
    pub(super) refused: Refused<LogIdOf<C>>,
    pub(super) readers: Arc<Readers>,
    /// Path of the data folder.
    pub(super) folder: Option<PathBuf>,
    writer: Arc<Writer<C>>,
    reader: LogReader<C>,
}

/// Reads the log concurrently with the writer.
pub struct LogReader<C: RaftTypeConfig> {
    database: Arc<Database>,
    tail: SharedTail<C>,
}

impl<C> LogStore<C>
where
    C: RaftTypeConfig,
{
    pub(super) fn new(
        database: Database,
        identity: Identity,
        mark: Option<Mark>,
        space: &Space,
        force: bool,
    ) -> io::Result<Self> {
        let database = Arc::new(database);
        let mut tail = read_tail::<C>(&database)?;
        if let Some(vote) = &mut tail.vote
            && (identity.is_copy || identity.member.is_none() || is_own::<C>(&identity, vote))
        {
            // With `enable_leader_restore`, a former leader would continue without an election. It would return old values, because the commit
            // index is not synced, and would use log ids again that it had sent but not stored.
            *vote = VoteOf::<C>::from_leader_id(vote.leader_id().clone(), false);
        }
        let tail = SharedTail::new(tail);
        let ops = log_writer::spawn(
            Arc::clone(&database),
            mark.filter(|_| force),
            tail.clone(),
            force,
        )?;
        let writer = Arc::new(Writer {
            space: space.clone(),
            ops,
            room: Arc::new(Semaphore::new(MAX_UNWRITTEN_KIB as usize)),
        });
        // The readers outlive the log, and must not keep its file open.
        let saver = Arc::downgrade(&writer);
        let readers = Readers::stored(&read_readers(&database)?, move |table| {
            if let Some(writer) = saver.upgrade() {
                writer.ops.send(Op::Readers(table.into()));
            }
        });
        Ok(Self {
            is_copy: Arc::new(AtomicBool::new(identity.is_copy)),
            identity,
            space: space.clone(),
            refused: Refused::default(),
            readers: Arc::new(readers),
            folder: None,
            writer,
            reader: LogReader { database, tail },
        })
    }

    /// Returns the id of the member's data folder.
    #[must_use]
    pub const fn store_id(&self) -> StoreId {
        self.identity.store
    }

    /// Returns whether the log may lack entries or a vote that this member has acknowledged. The
    /// file is then a copy, for example from a backup, or has lost a transaction through damage.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        self.is_copy.load(Ordering::Relaxed)
    }

    /// Records that the content of the log is current, so that the file no longer counts as a copy.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub async fn confirm(&self) -> io::Result<()> {
        if let Some(origin) = &self.identity.origin
            && self.is_copy()
        {
            let bytes = encode(origin)?;
            self.submit_and_wait(|done| Op::Origin(bytes, done)).await?;
            self.is_copy.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the reason why a snapshot cannot be built, or `None` if no snapshot waits for space on the disk.
    #[must_use]
    pub fn blocked_snapshot(&self) -> Option<String> {
        self.space.blocked_snapshot()
    }

    /// Returns the reason if writes of the log or of the state wait because the disk is full, or
    /// hang for more than 15 seconds. They continue when the disk works again.
    #[must_use]
    pub fn blocked(&self) -> Option<String> {
        self.space.blocked()
    }

    /// Makes writes fail if the disk is full, instead of waiting for space. Call it before shutting down the engine, which would wait as well.
    /// [`Cluster::shut_down`](super::Cluster::shut_down) calls it for the folder that it knows.
    pub fn stop_waiting(&self) {
        self.space.close();
    }

    /// Returns the size of all entries that were appended since the log was opened.
    pub(super) fn appended_bytes(&self) -> u64 {
        self.reader.tail.lock().appended_bytes
    }

    /// Returns the size of the entries after an index.
    pub(super) async fn bytes_after(&self, index: u64) -> io::Result<u64> {
        let database = Arc::clone(&self.reader.database);
        let counted = spawn_blocking(move || {
            let reading = database.begin_read().map_err(broken)?;
            let Some(log) = existing_table(&reading, LOG)? else {
                return Ok(0);
            };
            let mut entries = log.range(index + 1..).map_err(broken)?;
            entries.try_fold(0, |bytes, entry| {
                Ok(bytes + entry.map_err(broken)?.1.value().len() as u64)
            })
        });
        counted.await.map_err(broken)?
    }

    pub(super) const fn space(&self) -> &Space {
        &self.space
    }

    fn submit(&self, op: Op<C>) -> io::Result<()> {
        self.writer
            .ops
            .send(op)
            .then_some(())
            .ok_or_else(writer_stopped)
    }

    /// Returns the entry that the log stores for `entry`, and its bytes. Only the leader can refuse a command.
    fn encode_entry(&self, entry: &C::Entry, leads: bool) -> Result<(C::Entry, Vec<u8>), String> {
        if !leads {
            return log_entry::encode::<C>(entry);
        }
        log_entry::encode_new::<C>(entry)
            .or_else(|cause| log_entry::encode::<C>(&self.refuse(entry, &cause)))
    }

    /// Returns the blank entry that replaces a command.
    fn refuse(&self, entry: &C::Entry, cause: &str) -> C::Entry {
        tracing::error!(entry = entry.index(), cause = %OneLine(&cause), "refused a command: `Cluster::write` tells the caller why");
        lock(&self.refused).insert(entry.log_id());
        C::Entry::new_blank(entry.log_id())
    }

    async fn submit_and_wait(
        &self,
        op: impl FnOnce(oneshot::Sender<io::Result<()>>) -> Op<C>,
    ) -> io::Result<()> {
        let (done, answer) = oneshot::channel();
        self.submit(op(done))?;
        answer.await.map_err(|_| writer_stopped())?
    }
}

impl<C> RaftLogStorage<C> for LogStore<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    type LogReader = LogReader<C>;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let tail = self.reader.tail.lock();
        Ok(LogState {
            last_purged_log_id: tail.purged.clone(),
            last_log_id: tail.last.clone(),
        })
    }

    async fn get_log_reader(&mut self) -> LogReader<C> {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        let bytes = encode(&Part(vote))?;
        // Readers must not see a vote that could still be lost, so it is stored in memory after the write.
        self.submit_and_wait(|done| Op::Vote(bytes, done)).await?;
        self.reader.tail.lock().vote = Some(vote.clone());
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        let bytes = committed.as_ref().map(|it| encode(&Part(it))).transpose()?;
        self.reader.tail.lock().committed = committed;
        self.submit(Op::Committed(bytes))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        Ok(self.reader.tail.lock().committed.clone())
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + Send,
        I::IntoIter: Send,
    {
        let mut entries = Vec::from_iter(entries);
        let mut encoded = Vec::with_capacity(entries.len());
        let mut kept = Vec::with_capacity(encoded.capacity());
        let mut bytes = 0;
        let vote = self.reader.tail.lock().vote.clone();
        let leads = vote.is_some_and(|it| it.is_committed() && is_own::<C>(&self.identity, &it));
        if leads && !self.readers.are_alike() {
            for (at, refusal) in Box::pin(check_entries::<C>(&self.readers, &entries)).await {
                entries[at] = self.refuse(&entries[at], refusal.message());
            }
        }
        for entry in entries {
            let unfit =
                |cause| broken(format!("entry {} cannot be stored: {cause}", entry.index()));
            let (entry, encoding) = self.encode_entry(&entry, leads).map_err(unfit)?;
            bytes += encoding.len();
            kept.push((entry, encoding.len()));
            encoded.push((kept[kept.len() - 1].0.index(), encoding));
        }
        let kib = u32::try_from(bytes / 1024).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.writer.room)
            .acquire_many_owned(kib.clamp(1, MAX_UNWRITTEN_KIB))
            .await
            .map_err(broken)?;
        {
            let mut tail = self.reader.tail.lock();
            for (entry, bytes) in kept {
                tail.append(entry, bytes);
            }
        }
        self.submit(Op::Append {
            entries: encoded,
            done,
            room,
        })
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        let from = last.as_ref().map_or(0, |it| it.index + 1);
        self.reader.tail.lock().truncate_after(last);
        self.submit_and_wait(|done| Op::Truncate(from, done)).await
    }

    async fn purge(&mut self, upto: LogIdOf<C>) -> io::Result<()> {
        let (index, bytes) = (upto.index, encode(&Part(&upto))?);
        self.reader.tail.lock().purge(upto);
        self.submit_and_wait(|done| Op::Purge(index, bytes, done))
            .await
    }
}

impl<C> RaftLogReader<C> for LogReader<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<C::Entry>> {
        self.read(indexes(&range), usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        self.read(start..end, READ_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        Ok(self.tail.lock().vote.clone())
    }
}

impl<C> LogReader<C>
where
    C: RaftTypeConfig,
    C::Entry: Clone,
{
    /// Returns the available entries of a range: at least one, and otherwise at most `limit_bytes`.
    async fn read(&self, range: Range<u64>, limit_bytes: usize) -> io::Result<Vec<C::Entry>> {
        let mut lookup = self.tail.lock().read(range, limit_bytes);
        if lookup.on_disk.is_empty() {
            return Ok(lookup.entries);
        }
        let database = Arc::clone(&self.database);
        let on_disk = lookup.on_disk;
        let (mut entries, cut) =
            spawn_blocking(move || read_disk::<C>(&database, on_disk, limit_bytes))
                .await
                .map_err(broken)??;
        // If the limit or a truncation has cut the result from the disk short, the entries from memory would follow a gap.
        let follows = lookup.entries.first().is_some_and(|next| {
            entries
                .last()
                .is_none_or(|last: &C::Entry| last.index() + 1 == next.index())
        });
        if limit_bytes != usize::MAX {
            // The size of these entries was not checked against the limit. They belong to the next read, unless the disk had no entries.
            lookup.entries.truncate(usize::from(entries.is_empty()));
        }
        if follows && !cut {
            entries.extend(lookup.entries);
        }
        Ok(entries)
    }
}

impl<C: RaftTypeConfig> Clone for LogStore<C> {
    fn clone(&self) -> Self {
        Self {
            identity: self.identity.clone(),
            is_copy: Arc::clone(&self.is_copy),
            space: self.space.clone(),
            refused: Arc::clone(&self.refused),
            readers: Arc::clone(&self.readers),
            folder: self.folder.clone(),
            writer: Arc::clone(&self.writer),
            reader: self.reader.clone(),
        }
    }
}

impl<C: RaftTypeConfig> Clone for LogReader<C> {
    fn clone(&self) -> Self {
        Self {
            database: Arc::clone(&self.database),
            tail: self.tail.clone(),
        }
    }
}

impl<C: RaftTypeConfig> Debug for LogStore<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tail = self.reader.tail.lock();
        f.debug_struct("LogStore")
            .field("purged", &tail.purged)
            .field("last", &tail.last)
            .finish_non_exhaustive()
    }
}

impl<C: RaftTypeConfig> Debug for LogReader<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogReader")
    }
}

/// Sender of operations. Dropping it stops the writer thread.
struct Writer<C: RaftTypeConfig> {
    space: Space,
    ops: log_writer::Handle<C>,
    /// Limit for unwritten entries, in KiB.
    room: Arc<Semaphore>,
}

impl<C: RaftTypeConfig> Drop for Writer<C> {
    fn drop(&mut self) {
        // The thread would wait forever if the disk stays full.
        self.space.close();
    }
}

/// Returns whether a vote is known to be for the member that owns the folder.
fn is_own<C: RaftTypeConfig>(identity: &Identity, vote: &VoteOf<C>) -> bool {
    let candidate: &dyn Any = vote.leader_id().node_id();
    identity
        .member
        .as_ref()
        .is_some_and(|(_, id)| candidate.downcast_ref() == Some(id))
}

fn read_tail<C: RaftTypeConfig>(database: &Database) -> io::Result<Tail<C>> {
    let transaction = database.begin_read().map_err(broken)?;
    let (mut vote, mut committed, mut purged) = (None, None, None);
    if let Some(meta) = existing_table(&transaction, META)? {
        vote = read(&meta, VOTE)?.map(|Part(vote)| vote);
        committed = read(&meta, COMMITTED)?.map(|Part(log_id)| log_id);
        purged = read(&meta, PURGED)?.map(|Part(log_id)| log_id);
    }
    let mut last = purged.clone();
    if let Some(log) = existing_table(&transaction, LOG)?
        && let Some((index, bytes)) = log.last().map_err(broken)?
    {
        last = Some(log_entry::decode::<C>(index.value(), bytes.value())?.log_id());
    }
    Ok(Tail::new(vote, committed, purged, last))
}

fn read_readers(database: &Database) -> io::Result<Vec<u8>> {
    let transaction = database.begin_read().map_err(broken)?;
    let Some(meta) = existing_table(&transaction, META)? else {
        return Ok(Vec::new());
    };
    let table = meta.get(READERS).map_err(broken)?;
    Ok(table.map(|it| it.value().to_vec()).unwrap_or_default())
}

/// Returns the entries of a range on the disk, and whether the limit has cut them short.
fn read_disk<C: RaftTypeConfig>(
    database: &Database,
    range: Range<u64>,
    limit_bytes: usize,
) -> io::Result<(Vec<C::Entry>, bool)> {
    let transaction = database.begin_read().map_err(broken)?;
    let Some(log) = existing_table(&transaction, LOG)? else {
        return Ok((Vec::new(), false));
    };
    let mut entries = Vec::new();
    let mut remaining = limit_bytes;
    for item in log.range(range).map_err(broken)? {
        let (index, bytes) = item.map_err(broken)?;
        let bytes = bytes.value();
        if !entries.is_empty() && bytes.len() > remaining {
            return Ok((entries, true));
        }
        remaining = remaining.saturating_sub(bytes.len());
        entries.push(log_entry::decode::<C>(index.value(), bytes)?);
    }
    Ok((entries, false))
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_vec(value).map_err(broken)
}

fn writer_stopped() -> io::Error {
    io::Error::other("the writer of the log has stopped")
}

/// Maximum size of the entries in one request to another member. A single larger entry is allowed.
const READ_BYTES: usize = 1024 * 1024;
/// Maximum size of unwritten entries, after which `append` waits.
const MAX_UNWRITTEN_KIB: u32 = 64 * 1024;

#[cfg(test)]
mod tests;
