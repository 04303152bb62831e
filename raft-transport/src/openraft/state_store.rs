//! [`StateStore`]: the engine's state machine on redb. It applies commands through a [`Machine`], and builds and installs snapshots.
//!
//! Applied entries are not synced individually. After a crash, the engine applies the missing entries from the log again. It would first
//! install the newest snapshot if that were newer than the database, which takes long, so the database is synced with every snapshot, and
//! otherwise every [`FLUSH_ENTRIES`] entries or [`FLUSH_BYTES`] bytes.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use blixard_services::private_files;
use futures_util::{Stream, StreamExt};
use openraft::{
    EntryPayload, RaftSnapshotBuilder, StoredMembership,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf},
};
use redb::{Database, ReadableDatabase, ReadableTable};

use crate::{platform::spawn_blocking, state::lock};

use super::{
    applied::{Applied, META, stored_progress},
    disk::{Space, is_full},
    format::{Part, engine},
    log_entry::Refused,
    machine::{Machine, Types},
    snapshot_file::{SnapshotFile, SnapshotWriter, put_in_place},
    state::{STATE, State, View, broken, existing_table},
    state_export::StateExport,
};

/// State machine of one member. [`open`](super::open) creates it.
pub struct StateStore<M: Machine> {
    inner: Arc<Inner<M>>,
}

/// Reads the replicated map of a member concurrently with the engine.
///
/// The data can be outdated. For a linearizable read, call `Raft::ensure_linearizable` first.
pub struct StateReader<M: Machine> {
    inner: Arc<Inner<M>>,
}

impl<M: Machine> StateReader<M> {
    /// Returns a consistent view of the current map.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn view(&self) -> io::Result<View> {
        View::new(&self.inner.database)
    }

    /// Returns a consistent copy of the current map in the format of a snapshot, for example for a backup.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn export(&self) -> io::Result<StateExport> {
        StateExport::new(&self.inner.database)
    }
}

impl<M: Machine> Clone for StateReader<M> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

/// Builds a snapshot of the state machine.
#[derive(Debug)]
pub struct SnapshotBuilder<M: Machine> {
    store: StateStore<M>,
}

impl<M: Machine> StateStore<M> {
    pub(super) fn new(
        database: Database,
        snapshots: PathBuf,
        machine: M,
        space: &Space,
        refused: Refused<engine::LogId>,
    ) -> io::Result<Self> {
        private_files::own_folder(&snapshots)?;
        // Deletes incomplete snapshots of an earlier run.
        for entry in fs::read_dir(&snapshots)? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == TEMPORARY) {
                fs::remove_file(path)?;
            }
        }
        let inner = Inner {
            database,
            snapshots,
            files: Mutex::default(),
            machine,
            temporaries: AtomicU64::new(0),
            unsynced: AtomicU64::new(0),
            unsynced_bytes: AtomicU64::new(0),
            space: space.clone(),
            refused,
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Returns a reader for the replicated map.
    pub fn reader(&self) -> StateReader<M> {
        StateReader {
            inner: Arc::clone(&self.inner),
        }
    }

    /// Replaces the state by that of a snapshot, which the engine does not know yet.
    pub(super) fn import(&self, snapshot: &SnapshotFile) -> io::Result<()> {
        let Part(meta) = snapshot.meta()?;
        self.inner.install(&meta, snapshot)
    }

    /// Runs a blocking function on a thread for blocking tasks.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner<M>) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let inner = Arc::clone(&self.inner);
        spawn_blocking(move || work(&inner)).await.map_err(broken)?
    }

    fn share(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

impl<M: Machine> RaftStateMachine<Types<M>> for StateStore<M> {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder<M>;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types<M>>>, StoredMembershipOf<Types<M>>)> {
        self.blocking(|inner| stored_progress(&inner.database))
            .await
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<Types<M>>>> + Unpin + Send,
    {
        let mut batches = entries.ready_chunks(BATCH);
        while let Some(batch) = batches.next().await {
            let mut entries = Vec::with_capacity(batch.len());
            let mut responders = Vec::with_capacity(batch.len());
            for item in batch {
                let (entry, responder) = item?;
                let is_refused = matches!(entry.payload, EntryPayload::Blank)
                    && lock(&self.inner.refused).remove(&entry.log_id);
                entries.push(entry);
                responders.push(responder.filter(|_| !is_refused));
            }
            let answers = self.blocking(move |inner| inner.apply(entries)).await?;
            for (responder, answer) in responders.into_iter().zip(answers) {
                if let Some(responder) = responder {
                    responder.send(answer);
                }
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<M> {
        SnapshotBuilder {
            store: self.share(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types<M>>,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let meta = meta.clone();
        self.blocking(move |inner| inner.install(&meta, &snapshot))
            .await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types<M>, SnapshotFile>>> {
        self.blocking(|inner| {
            let Some(snapshot) = inner.current()? else {
                return Ok(None);
            };
            let Part(meta) = snapshot.meta()?;
            Ok(Some(SnapshotOf::<Types<M>, SnapshotFile> {
                meta,
                snapshot,
            }))
        })
        .await
    }
}

impl<M: Machine> RaftSnapshotBuilder<Types<M>> for SnapshotBuilder<M> {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types<M>, SnapshotFile>> {
        let (meta, snapshot) = self
            .store
            .blocking(|inner| inner.until_space(|| inner.build()))
            .await?;
        Ok(SnapshotOf::<Types<M>, SnapshotFile> { meta, snapshot })
    }
}

impl<M: Machine> fmt::Debug for StateStore<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateStore")
            .field("snapshots", &self.inner.snapshots)
            .finish_non_exhaustive()
    }
}

impl<M: Machine> fmt::Debug for StateReader<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateReader")
    }
}

struct Inner<M> {
    database: Database,
    snapshots: PathBuf,
    /// Held while snapshots are renamed, listed or deleted. The engine builds a snapshot concurrently with these operations, and treats a
    /// missing file as a disk failure.
    files: Mutex<()>,
    machine: M,
    temporaries: AtomicU64,
    /// Number of entries applied since the last sync.
    unsynced: AtomicU64,
    /// Size of the values written since the last sync.
    unsynced_bytes: AtomicU64,
    space: Space,
    refused: Refused<engine::LogId>,
}

impl<M: Machine> Inner<M> {
    fn apply(&self, entries: Vec<EntryOf<Types<M>>>) -> io::Result<Vec<M::Answer>> {
        let count = entries.len() as u64;
        let mut transaction = self.database.begin_write().map_err(broken)?;
        let sync = self.unsynced.load(Ordering::Relaxed) + count >= FLUSH_ENTRIES
            || self.unsynced_bytes.load(Ordering::Relaxed) >= FLUSH_BYTES;
        if !sync {
            transaction
                .set_durability(redb::Durability::None)
                .map_err(broken)?;
        }
        let mut answers = Vec::with_capacity(entries.len());
        let written_bytes;
        {
            let mut meta = transaction.open_table(META).map_err(broken)?;
            let mut applied = Applied::read(&meta)?;
            let mut state = State::new(transaction.open_table(STATE).map_err(broken)?);
            for entry in entries {
                let log_id = entry.log_id;
                answers.push(match entry.payload {
                    EntryPayload::Blank => M::Answer::default(),
                    EntryPayload::Normal(command) => self.machine.apply(&mut state, command)?,
                    EntryPayload::Membership(members) => {
                        applied.members = StoredMembership::new(Some(log_id), members);
                        M::Answer::default()
                    }
                });
                applied.last = Some(log_id);
            }
            applied.write(&mut meta)?;
            written_bytes = state.written_bytes;
        }
        transaction.commit().map_err(broken)?;
        if sync {
            self.synced();
        } else {
            self.unsynced.fetch_add(count, Ordering::Relaxed);
            self.unsynced_bytes
                .fetch_add(written_bytes, Ordering::Relaxed);
        }
        Ok(answers)
    }

    fn synced(&self) {
        self.unsynced.store(0, Ordering::Relaxed);
        self.unsynced_bytes.store(0, Ordering::Relaxed);
    }

    /// Syncs all applied entries to the disk.
    fn sync(&self) -> io::Result<()> {
        let transaction = self.database.begin_write().map_err(broken)?;
        transaction.commit().map_err(broken)?;
        self.synced();
        Ok(())
    }

    /// Repeats an operation that creates a file in the folder of snapshots until the disk has space for it.
    fn until_space<T>(&self, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match work() {
                Err(error)
                    if is_full(&error) && self.space.wait_for_snapshot(&self.snapshots, &error) => {
                }
                result => return result,
            }
        }
    }

    fn build(&self) -> io::Result<(engine::SnapshotMeta, SnapshotFile)> {
        let transaction = self.database.begin_read().map_err(broken)?;
        let meta = Applied::of(&transaction)?.into_meta();
        let mut writer = SnapshotWriter::create(self.temporary(), &Part(&meta))?;
        if let Some(table) = existing_table(&transaction, STATE)? {
            for pair in table.iter().map_err(broken)? {
                let (key, value) = pair.map_err(broken)?;
                writer.pair(key.value(), value.value())?;
            }
        }
        // A snapshot that is newer than the database would be installed after a crash.
        self.sync()?;
        let _files = lock(&self.files);
        let snapshot = writer.finish(&self.place(&meta))?;
        self.remove_before(snapshot.path())?;
        Ok((meta, snapshot))
    }

    /// Installs a snapshot. The file is in place before the map is replaced. After a crash between both steps, the engine installs the
    /// snapshot again.
    fn install(&self, meta: &engine::SnapshotMeta, snapshot: &SnapshotFile) -> io::Result<()> {
        let place = self.place(meta);
        let transaction = self.database.begin_write().map_err(broken)?;
        transaction.delete_table(STATE).map_err(broken)?;
        {
            let mut state = transaction.open_table(STATE).map_err(broken)?;
            snapshot.read(|key, value| {
                state.insert(key, value).map_err(broken)?;
                Ok(())
            })?;
            let mut table = transaction.open_table(META).map_err(broken)?;
            let applied = Applied {
                last: meta.last_log_id,
                members: meta.last_membership.clone(),
            };
            applied.write(&mut table)?;
        }
        let _files = lock(&self.files);
        if snapshot.path() != place {
            let temporary = self.temporary();
            self.until_space(|| snapshot.copy_to(&temporary))?;
            put_in_place(&temporary, &place)?;
        }
        transaction.commit().map_err(broken)?;
        self.synced();
        self.remove_before(&place)
    }

    /// Returns the newest snapshot.
    fn current(&self) -> io::Result<Option<SnapshotFile>> {
        let _files = lock(&self.files);
        let mut names: Vec<PathBuf> = self.files()?;
        names.sort();
        names.pop().map(SnapshotFile::open).transpose()
    }

    /// Deletes the snapshots that are older than the one at `place`.
    fn remove_before(&self, place: &Path) -> io::Result<()> {
        for path in self.files()? {
            if path < *place {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    fn files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.snapshots)? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == SNAPSHOT) {
                files.push(path);
            }
        }
        Ok(files)
    }

    /// Returns the path for a snapshot. The names sort by log position, and snapshots with the same name have the same state.
    fn place(&self, meta: &engine::SnapshotMeta) -> PathBuf {
        let (term, index) = meta
            .last_log_id
            .map_or((0, 0), |it| (it.committed_leader_id().term, it.index));
        self.snapshots
            .join(format!("{index:020}-{term:020}.{SNAPSHOT}"))
    }

    fn temporary(&self) -> PathBuf {
        let number = self.temporaries.fetch_add(1, Ordering::Relaxed);
        self.snapshots.join(format!("{number}.{TEMPORARY}"))
    }
}

/// Start of the name of the type [`StateStore`], by which generic code recognizes it.
pub(super) const MODULE: &str = module_path!();
/// Extension of snapshots. Their names consist of the index and the term of their last entry.
pub(super) const SNAPSHOT: &str = "snapshot";
const TEMPORARY: &str = "tmp";
/// Maximum number of entries that are applied in one transaction.
const BATCH: usize = 512;
/// Number of applied entries, and size of the written values, after which the database is synced. They limit the work after a crash.
const FLUSH_ENTRIES: u64 = 8192;
const FLUSH_BYTES: u64 = 32 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;
    use crate::openraft::machine::Nothing;
    use crate::openraft::{Durability, StoreOptions, open};

    #[test]
    fn an_export_equals_a_snapshot() {
        let folder = std::env::temp_dir().join(format!("blixard-export-{}", std::process::id()));
        let options = StoreOptions::default().durability(Durability::Memory);
        let (_log, store) = open(folder.clone(), Nothing, &options).unwrap();
        store.inner.apply(Vec::new()).unwrap();
        for pairs in [0, 1, 500] {
            let writing = store.inner.database.begin_write().unwrap();
            let mut state = writing.open_table(STATE).unwrap();
            for number in 0..pairs {
                let (key, value) = (format!("key {number}"), vec![7; number * 100]);
                state.insert(key.as_bytes(), value.as_slice()).unwrap();
            }
            drop(state);
            writing.commit().unwrap();
            let (_, snapshot) = store.inner.build().unwrap();
            let mut export = store.reader().export().unwrap();
            let mut read = Vec::new();
            export.read_to_end(&mut read).unwrap();
            assert!(read == fs::read(snapshot.path()).unwrap(), "{pairs} pairs");
        }
        fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn snapshots_can_be_built_listed_and_installed_concurrently() {
        let folder = std::env::temp_dir().join(format!("blixard-installed-{}", std::process::id()));
        let options = StoreOptions::default().durability(Durability::Memory);
        let (_log, store) = open(folder.clone(), Nothing, &options).unwrap();
        let inner = &*store.inner;
        let leader = engine::Committed::new(1);
        std::thread::scope(|scope| {
            scope.spawn(|| (0..100).for_each(|_| drop(inner.build().unwrap())));
            scope.spawn(|| (0..2000).for_each(|_| drop(inner.current().unwrap())));
            for index in 1..=100 {
                let meta = engine::SnapshotMeta {
                    last_log_id: Some(engine::LogId::new(leader, index)),
                    last_membership: engine::StoredMembership::default(),
                };
                let writer = SnapshotWriter::create(folder.join("coming"), &Part(&meta)).unwrap();
                let received = writer.finish(&folder.join("received")).unwrap();
                inner.install(&meta, &received).unwrap();
            }
        });
        fs::remove_dir_all(folder).unwrap();
    }
}
