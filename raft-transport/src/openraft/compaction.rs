//! [`compact`]: builds snapshots and deletes old log entries, depending on their size.

use std::{collections::VecDeque, io, time::Duration};

use blixard_rpc::status::OneLine;
use openraft::{Raft, async_runtime::watch::WatchReceiver};
use tokio::time::timeout;

use super::{
    log_store::LogStore,
    machine::{Machine, Types},
    state_store::StateStore,
};

/// Keeps the log of a member small until the engine stops. Call this function once for each engine, in a task of its own.
///
/// In the engine's configuration, set `snapshot_policy` to `SnapshotPolicy::Never` and `max_in_snapshot_log_to_keep` to `u64::MAX`. The engine's
/// own policy only counts entries. With a large state, it would write the whole state again after few small entries. With large entries, the log
/// would fill the disk.
///
/// - A snapshot is built when the log since the last one contains 200,000 entries, or 64 MiB and half the size of that snapshot.
/// - Then the entries up to the previous snapshot are deleted. The others remain for members that install a snapshot in the meantime. If a
///   member still needs the old entries, they are kept until the log has reached four times these limits.
pub async fn compact<M: Machine>(raft: Raft<Types<M>, StateStore<M>>, log: LogStore<Types<M>>) {
    // The metrics are empty until the task of the engine has started.
    if raft.is_initialized().await.is_err() {
        return;
    }
    let first = raft.metrics().borrow_watched().snapshot;
    let first = first.map_or(0, |it| it.index);
    let mut compaction = Compaction::new(first, log.bytes_after(first).await.unwrap_or_default());
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        if metrics.running_state.is_err() {
            return;
        }
        let last = metrics.last_log_index.unwrap_or_default();
        compaction.appended(last, log.appended_bytes());
        let snapshot = metrics.snapshot.map_or(0, |it| it.index);
        if snapshot != compaction.snapshot || compaction.snapshot_bytes.is_none() {
            let bytes = snapshot_bytes(&raft).await.unwrap_or_else(|error| {
                tracing::warn!(error = %OneLine(&error), "the size of the snapshot cannot be read");
                0
            });
            compaction.built(snapshot, bytes);
        }
        let purged = metrics.purged.map_or(0, |it| it.index);
        let slowest = metrics.replication.iter().flat_map(|it| it.values());
        let slowest = slowest.map(|it| it.as_ref().map_or(0, |it| it.index)).min();
        let mut triggered = Ok(());
        if compaction.is_snapshot_due() {
            triggered = raft.trigger().snapshot().await;
        }
        if let Some(end) = compaction.purge_end(purged, slowest) {
            // In steps, because new entries wait while old ones are deleted.
            let mut upto = purged;
            while upto < end && triggered.is_ok() {
                upto = end.min(upto + PURGE_ENTRIES);
                triggered = raft.trigger().purge_log(upto).await;
            }
        }
        if triggered.is_err() {
            return;
        }
        // The folder cannot be opened again while this task has the log.
        let mut changes = raft.server_metrics();
        if timeout(INTERVAL, async { while changes.changed().await.is_ok() {} })
            .await
            .is_ok()
        {
            return;
        }
    }
}

/// Returns the size of the newest snapshot.
async fn snapshot_bytes<M: Machine>(raft: &Raft<Types<M>, StateStore<M>>) -> io::Result<u64> {
    let found = raft.get_snapshot().await.map_err(io::Error::other)?;
    found.map_or(Ok(0), |it| it.snapshot.len_bytes())
}

/// Sizes of the log and of the snapshots.
struct Compaction {
    /// Positions in the log with the number of bytes before them, in ascending order.
    marks: VecDeque<(u64, u64)>,
    /// Size of the entries that the log had at the beginning.
    first_bytes: u64,
    /// Last entry of the newest snapshot, and of the one before.
    snapshot: u64,
    previous: u64,
    /// Size of the newest snapshot, if it is known.
    snapshot_bytes: Option<u64>,
}

impl Compaction {
    /// Creates the state for a log with `bytes` bytes after the newest snapshot.
    fn new(snapshot: u64, bytes: u64) -> Self {
        Self {
            marks: [(snapshot, 0)].into(),
            first_bytes: bytes,
            snapshot,
            previous: snapshot,
            snapshot_bytes: None,
        }
    }

    /// Records the last entry, and the size of all entries that were appended since the beginning.
    fn appended(&mut self, last: u64, bytes: u64) {
        let bytes = self.first_bytes + bytes;
        let (marked, marked_bytes) = self.marks.back().copied().unwrap_or_default();
        if last.saturating_sub(marked) >= MARK_ENTRIES || bytes - marked_bytes >= MARK_BYTES {
            self.marks.push_back((last, bytes));
        }
    }

    /// Records a new snapshot.
    fn built(&mut self, snapshot: u64, bytes: u64) {
        if snapshot != self.snapshot {
            self.previous = self.snapshot;
            self.snapshot = snapshot;
        }
        self.snapshot_bytes = Some(bytes);
    }

    fn is_snapshot_due(&self) -> bool {
        self.exceeds(self.snapshot, 1)
    }

    /// Returns the last entry that can be deleted. `purged` is the last one that was deleted, and `slowest` the last one that all members have,
    /// if this member is the leader.
    fn purge_end(&mut self, purged: u64, slowest: Option<u64>) -> Option<u64> {
        while self.marks.get(1).is_some_and(|(index, _)| *index <= purged) {
            self.marks.pop_front();
        }
        let is_needed = slowest.is_some_and(|slowest| slowest < self.previous);
        let may_delete = !is_needed || self.exceeds(purged, PATIENCE);
        (self.previous > purged && may_delete).then_some(self.previous)
    }

    /// Returns whether the log after an entry exceeds a multiple of the limits.
    fn exceeds(&self, index: u64, times: u64) -> bool {
        let (last, end_bytes) = self.marks.back().copied().unwrap_or_default();
        let before = self.marks.iter().rev().find(|(mark, _)| *mark <= index);
        let bytes = end_bytes - before.map_or(0, |(_, bytes)| *bytes);
        let max_bytes = LOG_BYTES.max(self.snapshot_bytes.unwrap_or_default() / 2);
        last.saturating_sub(index) >= times * LOG_ENTRIES || bytes >= times * max_bytes
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
/// Number and size of entries after which a snapshot is built.
const LOG_ENTRIES: u64 = 200_000;
const LOG_BYTES: u64 = 64 << 20;
/// Multiple of these limits up to which entries are kept for a slow member.
const PATIENCE: u64 = 4;
/// Number of entries that are deleted together.
const PURGE_ENTRIES: u64 = 20_000;
/// Accuracy of the sizes.
const MARK_ENTRIES: u64 = 1000;
const MARK_BYTES: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_the_log_decides() {
        // One million entries of 100 bytes, with a state of 10 MiB, and then of 10 GiB.
        for (state_bytes, snapshots) in [(10 << 20, 4), (10 << 30, 4)] {
            assert_eq!(run(100, 1_000_000, state_bytes), snapshots);
        }
        // 2 GiB in entries of 1 MiB, with the same states.
        for (state_bytes, snapshots) in [(10 << 20, 32), (1 << 30, 4)] {
            assert_eq!(run(1 << 20, 2048, state_bytes), snapshots);
        }
    }

    /// Appends entries, and returns how many snapshots were built.
    fn run(entry_bytes: u64, entries: u64, state_bytes: u64) -> u64 {
        let mut compaction = Compaction::new(0, 0);
        let (mut snapshots, mut purged) = (0, 0);
        for last in (0..=entries).step_by((entries as usize / 1024).max(1)) {
            compaction.appended(last, last * entry_bytes);
            if compaction.is_snapshot_due() {
                snapshots += 1;
                compaction.built(last, state_bytes);
            }
            if let Some(end) = compaction.purge_end(purged, None) {
                assert!(end > purged && end < compaction.snapshot);
                purged = end;
            }
        }
        snapshots
    }

    #[test]
    fn entries_are_kept_for_slow_members_within_limits() {
        let mut compaction = Compaction::new(1000, 0);
        let bytes = |index: u64| (index - 1000) * 10;
        for (snapshot, slowest, end) in [
            (201_000, None, Some(1000)),
            (401_000, Some(400_000), Some(201_000)),
            // A member installs the snapshot that ends with 1000.
            (401_000, Some(1000), None),
            (601_000, Some(0), None),
            (801_000, Some(0), Some(601_000)),
        ] {
            compaction.appended(snapshot, bytes(snapshot));
            compaction.built(snapshot, 1 << 20);
            assert_eq!(
                compaction.purge_end(0, slowest),
                end,
                "{snapshot} {slowest:?}"
            );
        }
    }

    #[test]
    fn entries_of_an_earlier_run_count() {
        let mut compaction = Compaction::new(50, LOG_BYTES - MARK_BYTES);
        compaction.appended(60, 0);
        assert!(!compaction.is_snapshot_due());
        compaction.appended(61, MARK_BYTES);
        assert!(compaction.is_snapshot_due());
    }
}
