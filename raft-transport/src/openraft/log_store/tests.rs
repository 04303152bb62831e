//! Tests of the log store, with simulated disks and power failures.

use std::{
    fmt,
    sync::{Mutex, atomic::AtomicU64},
    thread,
    time::Duration,
};

use openraft::{EntryPayload, Vote, impls, storage::RaftLogStorageExt, vote::RaftLeaderIdExt};
use redb::{BackendError, StorageBackend};

use super::*;
use crate::openraft::Types;
use crate::openraft::machine::Nothing;

type C = Types<Nothing>;
type LeaderId = impls::leader_id_std::LeaderId<u64, u64>;

fn new_store(database: Database) -> io::Result<LogStore<C>> {
    LogStore::new(
        database,
        Identity::in_memory(None),
        None,
        &Space::default(),
        true,
    )
}

fn log_id(term: u64, index: u64) -> LogIdOf<C> {
    openraft::LogId::new(LeaderId::new_committed(term, 1), index)
}

fn entry(term: u64, index: u64, text: &str) -> <C as RaftTypeConfig>::Entry {
    impls::Entry::new(log_id(term, index), EntryPayload::Normal(text.to_owned()))
}

/// Simulated disk that keeps only synced data when the power fails.
#[derive(Clone, Default)]
struct Disk(Arc<Mutex<Contents>>);

#[derive(Default)]
struct Contents {
    now: Vec<u8>,
    synced: Vec<u8>,
    syncs: u64,
    /// Makes syncs wait.
    is_stalled: bool,
}

impl Disk {
    /// Returns the content of the disk after a power failure.
    fn after_power_loss(&self) -> Self {
        let contents = self.0.lock().unwrap();
        Self(Arc::new(Mutex::new(Contents {
            now: contents.synced.clone(),
            synced: contents.synced.clone(),
            ..Contents::default()
        })))
    }

    fn store(&self) -> LogStore<C> {
        let database = Database::builder()
            .create_with_backend(self.clone())
            .unwrap();
        new_store(database).unwrap()
    }
}

impl Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Disk")
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().unwrap().now.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let contents = self.0.lock().unwrap();
        out.copy_from_slice(&contents.now[offset as usize..offset as usize + out.len()]);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.0.lock().unwrap().now.resize(length as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        while self.0.lock().unwrap().is_stalled {
            thread::sleep(Duration::from_millis(1));
        }
        let mut contents = self.0.lock().unwrap();
        contents.synced = contents.now.clone();
        contents.syncs += 1;
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut contents = self.0.lock().unwrap();
        contents.now[offset as usize..offset as usize + data.len()].copy_from_slice(data);
        Ok(())
    }
}

#[tokio::test]
async fn what_was_acknowledged_survives_a_loss_of_power() {
    let mut disk = Disk::default();
    let mut next = 0;
    let mut lost_something = false;
    for term in 1..=8 {
        let mut store = disk.store();
        let state = store.get_log_state().await.unwrap();
        assert!(
            state.last_log_id.map_or(0, |it| it.index + 1) >= next,
            "what was acknowledged is there"
        );
        // Removes entries that were written but not acknowledged, as a new leader with other entries would.
        let keep = next
            .checked_sub(1)
            .map(|index| state.last_log_id.filter(|it| it.index <= index));
        if keep.is_none_or(|it| it.is_none()) && state.last_log_id.is_some() {
            let index = next - 1;
            let last = store
                .reader
                .clone()
                .read(index..index + 1, usize::MAX)
                .await
                .unwrap();
            store.truncate_after(Some(last[0].log_id())).await.unwrap();
        }
        store.save_vote(&Vote::new(term, 1)).await.unwrap();
        for _ in 0..20 {
            let batch = 1 + next % 7;
            let entries =
                (next..next + batch).map(|index| entry(term, index, &format!("{term}/{index}")));
            store
                .blocking_append(entries.collect::<Vec<_>>())
                .await
                .unwrap();
            next += batch;
        }
        // These appends are not awaited, so only some of them may be on the disk.
        let acknowledged = Arc::new(AtomicU64::new(0));
        for _ in 0..20 {
            let at = store
                .get_log_state()
                .await
                .unwrap()
                .last_log_id
                .unwrap()
                .index
                + 1;
            store
                .append([entry(term, at, "hurried")], IOFlushed::noop())
                .await
                .unwrap();
        }
        acknowledged.store(next, Ordering::Relaxed);
        let after = disk.after_power_loss();
        let end = store
            .get_log_state()
            .await
            .unwrap()
            .last_log_id
            .unwrap()
            .index
            + 1;
        drop(store);

        let mut again = after.store();
        let there = again
            .get_log_state()
            .await
            .unwrap()
            .last_log_id
            .unwrap()
            .index
            + 1;
        assert!(
            there >= next && there <= end,
            "term {term}: {next} <= {there} <= {end}"
        );
        lost_something |= there < end;
        assert_eq!(
            again.reader.read_vote().await.unwrap(),
            Some(Vote::new(term, 1))
        );
        let entries = again.reader.read(0..there, usize::MAX).await.unwrap();
        assert_eq!(entries.len() as u64, there, "no holes");
        for (index, entry) in entries.iter().enumerate() {
            assert_eq!(entry.log_id.index, index as u64);
        }
        drop(again);
        disk = after;
    }
    assert!(
        lost_something,
        "the power never failed while something was being written"
    );
}

#[tokio::test]
async fn many_appends_share_one_sync() {
    let disk = Disk::default();
    let mut store = disk.store();
    store.blocking_append([entry(1, 0, "first")]).await.unwrap();
    let before = disk.0.lock().unwrap().syncs;
    // The simulated disk blocks while this lock is held, so the appends queue up.
    let mut answers = Vec::new();
    {
        let held = disk.0.lock().unwrap();
        for index in 1..=1000 {
            let (tx, rx) = <C as openraft::type_config::TypeConfigExt>::oneshot();
            futures_util::FutureExt::now_or_never(tokio::task::unconstrained(
                store.append([entry(1, index, "more")], IOFlushed::signal(tx)),
            ))
            .expect("appending does not wait for the disk")
            .unwrap();
            answers.push(rx);
        }
        drop(held);
    }
    for answer in answers {
        answer.await.unwrap().unwrap();
    }
    let trips = disk.0.lock().unwrap().syncs - before;
    assert!((1..=20).contains(&trips), "{trips} trips for 1000 appends");
}

#[tokio::test]
async fn the_committed_log_id_never_exceeds_the_last_entry() {
    let disk = Disk::default();
    let mut store = disk.store();
    for index in 0..200 {
        store
            .append([entry(1, index, "x")], IOFlushed::noop())
            .await
            .unwrap();
        store.save_committed(Some(log_id(1, index))).await.unwrap();
        let mut after = disk.after_power_loss().store();
        let last = after.get_log_state().await.unwrap().last_log_id;
        let committed = after.read_committed().await.unwrap();
        assert!(committed <= last, "{committed:?} {last:?}");
    }
    drop(store);
    assert_eq!(
        disk.store().read_committed().await.unwrap(),
        Some(log_id(1, 199)),
        "the last goes with the end"
    );
}

#[tokio::test]
async fn all_waiting_operations_receive_a_disk_error_and_later_ones_fail() {
    #[derive(Debug)]
    struct Failing(Disk, Arc<AtomicU64>);

    impl StorageBackend for Failing {
        fn len(&self) -> Result<u64, BackendError> {
            self.0.len()
        }
        fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
            self.0.read(offset, out)
        }
        fn set_len(&self, length: u64) -> Result<(), BackendError> {
            self.0.set_len(length)
        }
        fn sync_data(&self) -> Result<(), BackendError> {
            if self.1.load(Ordering::Relaxed) == 1 {
                return Err(io::Error::other("no space left").into());
            }
            self.0.sync_data()
        }
        fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
            self.0.write(offset, data)
        }
    }

    let fails = Arc::new(AtomicU64::new(0));
    let database = Database::builder()
        .create_with_backend(Failing(Disk::default(), Arc::clone(&fails)))
        .unwrap();
    let mut store = new_store(database).unwrap();
    store.blocking_append([entry(1, 0, "well")]).await.unwrap();
    fails.store(1, Ordering::Relaxed);
    let error = store
        .blocking_append([entry(1, 1, "not")])
        .await
        .unwrap_err();
    assert!(error.to_string().contains("no space left"), "{error}");
    // The disk works again, but its content is unknown.
    fails.store(0, Ordering::Relaxed);
    store.save_vote(&Vote::new(9, 1)).await.unwrap_err();
    assert_eq!(store.reader.read_vote().await.unwrap(), None);
}

#[tokio::test]
async fn a_read_is_limited_and_has_no_gaps() {
    let disk = Disk::default();
    let mut store = disk.store();
    let large = "x".repeat(300_000);
    for index in 0..40 {
        store
            .blocking_append([entry(1, index, &large)])
            .await
            .unwrap();
    }
    let check = |store: &LogStore<C>| {
        let mut reader = store.reader.clone();
        async move {
            for start in 0..39 {
                let entries = reader.limited_get_log_entries(start, 40).await.unwrap();
                let expected = (start..40).take(3).collect::<Vec<_>>();
                let found = entries.iter().map(|it| it.log_id.index).collect::<Vec<_>>();
                assert_eq!(found, expected, "three of 300 kB are within 1 MiB");
            }
            // A single entry is returned even if it exceeds the limit.
            assert_eq!(reader.read(5..9, 10).await.unwrap().len(), 1);
        }
    };
    check(&store).await;
    drop(store);
    // Reads from the disk first, and then from the disk followed by entries in memory.
    let mut store = disk.store();
    check(&store).await;
    store
        .blocking_append([entry(2, 40, "small")])
        .await
        .unwrap();
    let entries = store.reader.read(38..41, usize::MAX).await.unwrap();
    assert_eq!(
        entries.iter().map(|it| it.log_id.index).collect::<Vec<_>>(),
        [38, 39, 40]
    );
    for index in 41..60 {
        let entry = entry(2, index, &large);
        store.blocking_append([entry]).await.unwrap();
    }
    let entries = store.reader.limited_get_log_entries(39, 60).await.unwrap();
    assert!(
        (1..=3).contains(&entries.len()),
        "{} of 300 kB are not within 1 MiB",
        entries.len()
    );
    let entries = store.reader.read(30..41, 1_000_000).await.unwrap();
    assert_eq!(
        entries.iter().map(|it| it.log_id.index).collect::<Vec<_>>(),
        [30, 31, 32],
        "no hole after a cut"
    );
}

#[tokio::test]
async fn a_snapshot_is_acknowledged_only_when_its_entries_are_on_the_disk() {
    use openraft::{Config, Raft, raft::AppendEntriesRequest};

    use crate::{
        Engine as _, Network, ReceivedSnapshot, Transport, TransportConfig,
        openraft::{
            Clients, OpenRaft, StoreOptions, codec, format::engine, open,
            snapshot_file::SnapshotWriter,
        },
        snapshot::TemporaryFile,
    };

    let (folder, disk) = (
        blixard_harness::folder::Folder::new("flush"),
        Disk::default(),
    );
    let (_, state) = open(folder.path(), Nothing, &StoreOptions::default()).unwrap();
    let mut config = TransportConfig::new("flush", 2);
    config.snapshot.directory = folder.path().join("incoming");
    let network = Network::new().custom(|_, _| unreachable!("a learner calls no member"));
    let clients = Clients::new(Transport::new(config, network).unwrap());
    let config = Arc::new(Config::default().validate().unwrap());
    let raft = Raft::new(2, config, clients, disk.store(), state)
        .await
        .unwrap();
    let inbound = OpenRaft::new();
    inbound.set(raft.clone());

    let (vote, last) = (Vote::new_committed(1, 1), Some(log_id(1, 1)));
    let append = |index: u64| AppendEntriesRequest::<C> {
        vote,
        prev_log_id: index.checked_sub(1).map(|index| log_id(1, index)),
        entries: vec![entry(1, index, "x")],
        leader_commit: Some(log_id(1, index)),
    };
    let meta = engine::SnapshotMeta {
        last_log_id: last,
        last_membership: engine::StoredMembership::default(),
    };
    let writer = SnapshotWriter::create(folder.path().join("tmp"), &Part(&meta)).unwrap();
    let snapshot = writer.finish(&folder.path().join("received")).unwrap();
    let (id, length) = (snapshot.id().unwrap(), snapshot.len_bytes().unwrap());
    let file = TemporaryFile::open_unused(snapshot.path().to_owned()).unwrap();
    let head = codec::encode(1, &(&vote, &meta)).unwrap();
    let received = ReceivedSnapshot::new(id, 1, head.payload, length, file);

    raft.append_entries(append(0)).await.unwrap().unwrap();
    disk.0.lock().unwrap().is_stalled = true;
    let (appended, is_early) = tokio::join!(raft.append_entries(append(1)), async {
        let wait = raft.wait(None);
        wait.metrics(|it| it.local_committed == last, "committed")
            .await
            .unwrap();
        let mut answer = Box::pin(inbound.snapshot(1, received));
        let early = tokio::time::timeout(Duration::from_secs(1), &mut answer).await;
        disk.0.lock().unwrap().is_stalled = false;
        if early.is_err() {
            answer.await.unwrap();
        }
        early.is_ok()
    });
    appended.unwrap().unwrap();
    assert!(!is_early, "the snapshot was acknowledged before the sync");
    raft.shutdown().await.unwrap();
}
