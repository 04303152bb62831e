//! [`open`]: opens the log and the state machine of a member.

use std::{
    io,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use blixard_services::{private_files, redb_stamp::Stamp};
use redb::{Database, backends::InMemoryBackend};

use super::{
    data_folder::{DataFolder, Identity},
    disk::Space,
    log_entry::migrate,
    log_store::LogStore,
    machine::{Machine, Types},
    readers::executable,
    state::broken,
    state_store::StateStore,
};

/// Time at which log entries are written to the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Before they are acknowledged, so that they survive a power failure. Raft requires this. The other values are for measurements only.
    #[default]
    Fsync,
    /// At some later time. A member that crashes loses acknowledged entries.
    Lazy,
    /// Never. Only snapshots are written to files.
    Memory,
}

/// Options for the storage of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreOptions {
    /// Time at which log entries are written to the disk. The default is [`Durability::Fsync`].
    pub durability: Durability,
    /// Size of the cache of each of the two databases, in bytes. The default is 64 MiB.
    pub cache_bytes: usize,
    /// Name of the cluster and id of the member to which the folder belongs.
    pub member: Option<(String, u64)>,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            durability: Durability::default(),
            cache_bytes: 64 * 1024 * 1024,
            member: None,
        }
    }
}

impl StoreOptions {
    /// Sets the durability.
    #[must_use]
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = durability;
        self
    }

    /// Sets the name of the cluster and the id of the member. A new folder records them, and the folder of another member is refused.
    #[must_use]
    pub fn member(mut self, cluster: impl Into<String>, id: u64) -> Self {
        self.member = Some((cluster.into(), id));
        self
    }
}

/// Opens the log and the state machine of a member in `folder`, and creates the files if the folder is new.
///
/// The folder contains `log.redb`, `log-*.mark`, `state.redb`, `snapshots/` and `incoming/`, and belongs to a
/// single member. It can be opened again after a crash at any time. The function reads all data to
/// verify its checksums. Other users lose their access to the folder.
///
/// A log of the first format is converted, which needs space for a second copy.
///
/// # Errors
///
/// Returns an error with the path, the problem and the remedy if a file is missing, damaged, in use by another process, of a later release, or
/// belongs to another member. No file is changed in this case.
pub fn open<M: Machine>(
    folder: impl AsRef<Path>,
    machine: M,
    options: &StoreOptions,
) -> io::Result<(LogStore<Types<M>>, StateStore<M>)> {
    open_within(folder.as_ref(), machine, options, Duration::ZERO)
}

/// Same as [`open`], but waits while the folder is in use.
pub(super) fn open_within<M: Machine>(
    folder: &Path,
    machine: M,
    options: &StoreOptions,
    patience: Duration,
) -> io::Result<(LogStore<Types<M>>, StateStore<M>)> {
    private_files::own_folder(folder)?;
    let space = Space::default();
    let mut snapshot = None;
    let (log, state, identity, mark) = if options.durability == Durability::Memory {
        let database = || {
            let mut builder = Database::builder();
            builder.set_cache_size(options.cache_bytes);
            builder.create_with_backend(InMemoryBackend::new())
        };
        let (log, state) = (database().map_err(broken)?, database().map_err(broken)?);
        (
            log,
            state,
            Identity::in_memory(options.member.clone()),
            None,
        )
    } else {
        let member = options.member.as_ref();
        let began = Instant::now();
        let opened = loop {
            match DataFolder::open(folder, member, options.cache_bytes, &space) {
                Err(error)
                    if error.kind() == io::ErrorKind::ResourceBusy
                        && began.elapsed() < patience =>
                {
                    thread::sleep(patience / 100)
                }
                opened => break opened?,
            }
        };
        let mark = opened.accept()?;
        snapshot = opened.snapshot.map(|(last, _)| last.index);
        (opened.log, opened.state, opened.identity, Some(mark))
    };
    let force = options.durability == Durability::Fsync;
    if Stamp(&log).has_first_format()? {
        migrate::<Types<M>>(&log, &folder.join("log.redb"), snapshot)?;
    }
    let mut log = LogStore::new(log, identity, mark, &space, force)?;
    log.folder = Some(folder.to_owned());
    // Reads the executable on this thread, which may block, so that the start of the engine need not.
    executable();
    let state = StateStore::new(
        state,
        folder.join("snapshots"),
        machine,
        &space,
        log.refused.clone(),
    )?;
    Ok((log, state))
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        path::PathBuf,
        sync::atomic::{AtomicU32, Ordering},
    };

    use openraft::{
        StorageError,
        testing::log::{StoreBuilder, Suite},
    };

    use super::*;
    use crate::openraft::machine::Nothing;

    struct Folder(PathBuf);

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    struct Builder(Durability);

    impl StoreBuilder<Types<Nothing>, LogStore<Types<Nothing>>, StateStore<Nothing>, Folder>
        for Builder
    {
        async fn build(
            &self,
        ) -> Result<
            (Folder, LogStore<Types<Nothing>>, StateStore<Nothing>),
            StorageError<Types<Nothing>>,
        > {
            static NEXT: AtomicU32 = AtomicU32::new(0);
            let next = NEXT.fetch_add(1, Ordering::Relaxed);
            let folder =
                std::env::temp_dir().join(format!("blixard-store-{}-{next}", std::process::id()));
            let (log, state) = open(
                &folder,
                Nothing,
                &StoreOptions::default().durability(self.0),
            )
            .unwrap();
            Ok((Folder(folder), log, state))
        }
    }

    #[tokio::test]
    async fn files_pass_the_suite_of_openraft() {
        Suite::test_all(Builder(Durability::Fsync)).await.unwrap();
    }

    #[tokio::test]
    async fn memory_passes_the_suite_of_openraft() {
        Suite::test_all(Builder(Durability::Memory)).await.unwrap();
    }

    #[test]
    fn incomplete_files_are_replaced_at_the_start() {
        let name = format!("blixard-half-made-{}", std::process::id());
        let folder = Folder(std::env::temp_dir().join(name));
        fs::create_dir(&folder.0).unwrap();
        // The first start creates the log, and then the state.
        for name in ["log.redb", "state.redb"] {
            let _ = fs::remove_file(folder.0.join("state.redb"));
            fs::write(folder.0.join(name), [0; 8192]).unwrap();
            let (log, _) = open(&folder.0, Nothing, &StoreOptions::default()).unwrap();
            let id = log.store_id();
            drop(log);
            // The second call must not replace the new files.
            let (log, _) = open(&folder.0, Nothing, &StoreOptions::default()).unwrap();
            assert_eq!(log.store_id(), id);
        }
        // The first start was interrupted before it has written to one of the files.
        for name in ["log.redb", "state.redb"] {
            fs::write(folder.0.join(name), "").unwrap();
        }
        open(&folder.0, Nothing, &StoreOptions::default()).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn other_users_cannot_access_the_files() {
        use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

        let name = format!("blixard-private-store-{}", std::process::id());
        let folder = Folder(std::env::temp_dir().join(name));
        // An earlier release has created the folder and a file.
        fs::create_dir(&folder.0).unwrap();
        fs::set_permissions(&folder.0, fs::Permissions::from_mode(0o755)).unwrap();
        let log = folder.0.join("log.redb");
        fs::write(&log, "").unwrap();
        fs::set_permissions(&log, fs::Permissions::from_mode(0o644)).unwrap();
        open(&folder.0, Nothing, &StoreOptions::default()).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
        assert_eq!(mode(&folder.0), 0o700);
        for (name, expected) in [
            ("log.redb", 0o600),
            ("state.redb", 0o600),
            ("snapshots", 0o700),
        ] {
            assert_eq!(mode(&folder.0.join(name)), expected, "{name}");
        }
    }

    #[test]
    fn a_folder_has_one_owner() {
        let folder =
            Folder(std::env::temp_dir().join(format!("blixard-owner-{}", std::process::id())));
        let first = open(&folder.0, Nothing, &StoreOptions::default()).unwrap();
        let error = open(&folder.0, Nothing, &StoreOptions::default()).unwrap_err();
        assert!(
            error.to_string().contains("log.redb cannot be opened"),
            "{error}"
        );
        // Dropping the stores closes the files immediately.
        drop(first);
        open(&folder.0, Nothing, &StoreOptions::default()).unwrap();
    }
}
