//! Writer thread of the log. It combines all waiting operations into one transaction, syncs the
//! file and then its [`Mark`], and reports the result.
//!
//! A slow disk therefore leads to larger batches, not to longer queues.

use std::{
    io,
    sync::{Arc, Mutex, mpsc},
    thread,
};

use blixard_rpc::status::OneLine;
use openraft::{RaftTypeConfig, storage::IOFlushed};
use redb::{Database, ReadableTable, TableDefinition, WriteTransaction};
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};

use super::format::postcard;
use crate::{
    platform::{self, Program},
    state::lock,
};

use super::{disk::Mark, log_tail::SharedTail, state::broken};

/// Operation of the writer. Operations are executed in order.
pub(super) enum Op<C: RaftTypeConfig> {
    Append {
        entries: Vec<(u64, Vec<u8>)>,
        done: IOFlushed<C>,
        /// Share of the limit for unwritten entries.
        room: OwnedSemaphorePermit,
    },
    Vote(Vec<u8>, oneshot::Sender<io::Result<()>>),
    /// Written together with the next operation, because a separate sync is not worthwhile.
    Committed(Option<Vec<u8>>),
    /// Removes the entry with this index and all later ones.
    Truncate(u64, oneshot::Sender<io::Result<()>>),
    /// Removes the entry with this index and all earlier ones.
    Purge(u64, Vec<u8>, oneshot::Sender<io::Result<()>>),
    /// Records the file that the member uses.
    Origin(Vec<u8>, oneshot::Sender<io::Result<()>>),
    /// Records the programs of the members.
    Readers(Vec<u8>),
}

/// Table of the log entries.
pub(super) const LOG: TableDefinition<'static, u64, &'static [u8]> = TableDefinition::new("log");
/// Table of the vote, the last committed log id, the last purged log id, the identity of the data folder, and the programs of
/// the members.
pub(super) const META: TableDefinition<'static, &'static str, &'static [u8]> =
    TableDefinition::new("meta");
pub(super) const VOTE: &str = "vote";
pub(super) const COMMITTED: &str = "committed";
pub(super) const PURGED: &str = "purged";
pub(super) const STORE: &str = "store";
pub(super) const MEMBER: &str = "member";
pub(super) const ORIGIN: &str = "origin";
pub(super) const READERS: &str = "readers";
pub(super) const TRANSACTIONS: &str = "transactions";

pub(super) fn spawn<C: RaftTypeConfig>(
    database: Arc<Database>,
    mark: Option<Mark>,
    tail: SharedTail<C>,
    force: bool,
) -> io::Result<Handle<C>> {
    let (sender, ops) = mpsc::channel();
    let mut writer = Writer {
        database,
        mark,
        tail,
        force,
        committed: None,
        ops,
        broken: None,
    };
    let Some(program) = Program::current() else {
        let thread = thread::Builder::new()
            .name("raft-log".to_owned())
            .spawn(move || writer.run())?;
        return Ok(Handle(Some((sender, Runner::Thread(thread)))));
    };
    let (writer, wake) = (Arc::new(Mutex::new(writer)), Arc::new(Notify::new()));
    let (shared, woken) = (Arc::downgrade(&writer), Arc::clone(&wake));
    platform::spawn(async move {
        loop {
            woken.notified().await;
            platform::disk_delay().await;
            let Some(writer) = shared.upgrade() else {
                return;
            };
            let mut writer = lock(&writer);
            while let Ok(first) = writer.ops.try_recv() {
                writer.execute(first);
            }
        }
    });
    Ok(Handle(Some((
        sender,
        Runner::Simulated(program, writer, wake),
    ))))
}

/// Passes operations to the writer. Dropping the handle writes the remaining ones.
pub(super) struct Handle<C: RaftTypeConfig>(Option<(mpsc::Sender<Op<C>>, Runner<C>)>);

enum Runner<C: RaftTypeConfig> {
    Thread(thread::JoinHandle<()>),
    /// A task of the simulated host runs the writer when it is notified.
    Simulated(Program, Arc<Mutex<Writer<C>>>, Arc<Notify>),
}

impl<C: RaftTypeConfig> Handle<C> {
    /// Returns `false` if the writer has stopped.
    pub(super) fn send(&self, op: Op<C>) -> bool {
        if let Some((_, Runner::Simulated(.., wake))) = &self.0 {
            wake.notify_one();
        }
        self.0.as_ref().is_some_and(|(ops, _)| ops.send(op).is_ok())
    }
}

impl<C: RaftTypeConfig> Drop for Handle<C> {
    fn drop(&mut self) {
        // The writer ends when the sender is gone.
        match self.0.take().map(|(_, runner)| runner) {
            // The thread panics only if redb does, and no caller is left to receive the error.
            Some(Runner::Thread(thread)) => drop(thread.join()),
            Some(Runner::Simulated(program, writer, wake)) if !program.has_crashed() => {
                lock(&writer).run();
                wake.notify_one();
            }
            _ => {}
        }
    }
}

struct Writer<C: RaftTypeConfig> {
    database: Arc<Database>,
    /// `None` if the log is not synced to a file.
    mark: Option<Mark>,
    tail: SharedTail<C>,
    force: bool,
    committed: Option<Option<Vec<u8>>>,
    ops: mpsc::Receiver<Op<C>>,
    /// After a failed write, the content of the disk is unknown. The writer then refuses all operations.
    broken: Option<String>,
}

/// Recipient of the result of an operation, which is sent after the transaction is on the disk.
enum Waiter<C: RaftTypeConfig> {
    Append(IOFlushed<C>, OwnedSemaphorePermit),
    Other(oneshot::Sender<io::Result<()>>),
}

impl<C: RaftTypeConfig> Writer<C> {
    fn run(&mut self) {
        while let Ok(first) = self.ops.recv() {
            self.execute(first);
        }
        // A committed log id that no operation has followed is written when the log is closed.
        if self.broken.is_none()
            && self.committed.is_some()
            && let Err(error) = self.commit(Vec::new())
        {
            tracing::warn!(error = %OneLine(&error), "the committed log id was not written when the log was closed");
        }
    }

    /// Executes an operation together with those that wait behind it.
    fn execute(&mut self, first: Op<C>) {
        let mut batch = vec![first];
        let mut bytes = batch[0].len_bytes();
        while bytes < BATCH_BYTES && batch.len() < BATCH_OPS {
            let Ok(op) = self.ops.try_recv() else { break };
            bytes += op.len_bytes();
            batch.push(op);
        }
        let mut waiters = Vec::with_capacity(batch.len());
        let written = match &self.broken {
            Some(reason) => {
                waiters.extend(batch.into_iter().filter_map(Op::into_waiter));
                Err(reason.clone())
            }
            None => self
                .write(batch, &mut waiters)
                .map_err(|error| format!("the log cannot be written: {error}")),
        };
        match &written {
            Ok(Some(flushed)) => self.tail.lock().flushed(*flushed),
            Ok(None) => {}
            Err(reason) => {
                if self.broken.is_none() {
                    tracing::error!(reason, "the log of the member has failed");
                }
                self.broken = Some(reason.clone());
            }
        }
        for waiter in waiters {
            let result = written
                .as_ref()
                .map(|_| ())
                .map_err(|reason| io::Error::other(reason.clone()));
            match waiter {
                Waiter::Append(done, room) => {
                    done.io_completed(result);
                    drop(room);
                }
                Waiter::Other(done) => {
                    let _ = done.send(result);
                }
            }
        }
    }

    /// Writes a batch. Returns the index of the last entry that was appended.
    fn write(
        &mut self,
        batch: Vec<Op<C>>,
        waiters: &mut Vec<Waiter<C>>,
    ) -> io::Result<Option<u64>> {
        if batch.iter().all(|op| matches!(op, Op::Committed(_))) {
            for op in batch {
                if let Op::Committed(bytes) = op {
                    self.committed = Some(bytes);
                }
            }
            return Ok(None);
        }
        // The waiters are collected first, so that they are also notified of a failure.
        let mut steps = Vec::with_capacity(batch.len());
        for op in batch {
            let (step, waiter) = op.split();
            steps.push(step);
            waiters.extend(waiter);
        }
        self.commit(steps)
    }

    fn commit(&mut self, steps: Vec<Step>) -> io::Result<Option<u64>> {
        let mut transaction = self.database.begin_write().map_err(broken)?;
        if !self.force {
            transaction
                .set_durability(redb::Durability::None)
                .map_err(broken)?;
        }
        let flushed = self.steps(&transaction, steps)?;
        transaction.commit().map_err(broken)?;
        if let Some(mark) = &mut self.mark {
            mark.advance()?;
        }
        Ok(flushed)
    }

    fn steps(
        &mut self,
        transaction: &WriteTransaction,
        steps: Vec<Step>,
    ) -> io::Result<Option<u64>> {
        let mut log = transaction.open_table(LOG).map_err(broken)?;
        let mut meta = transaction.open_table(META).map_err(broken)?;
        if let Some(mark) = &self.mark {
            let count = postcard::to_vec(&mark.next_count()).map_err(broken)?;
            meta.insert(TRANSACTIONS, count.as_slice())
                .map_err(broken)?;
        }
        let mut flushed = None;
        for step in steps {
            match step {
                Step::Append(entries) => {
                    for (index, bytes) in entries {
                        log.insert(index, bytes.as_slice()).map_err(broken)?;
                        flushed = Some(index);
                    }
                }
                Step::Vote(bytes) => {
                    meta.insert(VOTE, bytes.as_slice()).map_err(broken)?;
                }
                Step::Origin(bytes) => {
                    meta.insert(ORIGIN, bytes.as_slice()).map_err(broken)?;
                }
                Step::Readers(bytes) => {
                    meta.insert(READERS, bytes.as_slice()).map_err(broken)?;
                }
                Step::Committed(bytes) => self.committed = Some(bytes),
                Step::Truncate(from) => {
                    // Removes all entries in one transaction, so that no reader sees a gap.
                    log.retain_in(from.., |_, _| false).map_err(broken)?;
                    flushed = flushed.filter(|index| *index < from);
                }
                Step::Purge(upto, bytes) => {
                    let first = log.first().map_err(broken)?.map(|(index, _)| index.value());
                    if let Some(first) = first.filter(|first| *first <= upto) {
                        log.retain_in(first..=upto, |_, _| false).map_err(broken)?;
                    }
                    meta.insert(PURGED, bytes.as_slice()).map_err(broken)?;
                }
            }
        }
        // Written last, so that the committed log id never precedes the entries that were appended before it.
        match self.committed.take() {
            Some(Some(bytes)) => {
                meta.insert(COMMITTED, bytes.as_slice()).map_err(broken)?;
            }
            Some(None) => {
                meta.remove(COMMITTED).map_err(broken)?;
            }
            None => {}
        }
        Ok(flushed)
    }
}

enum Step {
    Append(Vec<(u64, Vec<u8>)>),
    Vote(Vec<u8>),
    Committed(Option<Vec<u8>>),
    Truncate(u64),
    Purge(u64, Vec<u8>),
    Origin(Vec<u8>),
    Readers(Vec<u8>),
}

impl<C: RaftTypeConfig> Op<C> {
    fn split(self) -> (Step, Option<Waiter<C>>) {
        match self {
            Self::Append {
                entries,
                done,
                room,
            } => (Step::Append(entries), Some(Waiter::Append(done, room))),
            Self::Vote(bytes, done) => (Step::Vote(bytes), Some(Waiter::Other(done))),
            Self::Readers(bytes) => (Step::Readers(bytes), None),
            Self::Committed(bytes) => (Step::Committed(bytes), None),
            Self::Truncate(from, done) => (Step::Truncate(from), Some(Waiter::Other(done))),
            Self::Purge(upto, bytes, done) => (Step::Purge(upto, bytes), Some(Waiter::Other(done))),
            Self::Origin(bytes, done) => (Step::Origin(bytes), Some(Waiter::Other(done))),
        }
    }

    fn into_waiter(self) -> Option<Waiter<C>> {
        self.split().1
    }

    fn len_bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(|(_, bytes)| bytes.len()).sum(),
            _ => 0,
        }
    }
}

/// Maximum size and maximum number of operations of one transaction.
const BATCH_BYTES: usize = 16 * 1024 * 1024;
const BATCH_OPS: usize = 4096;
