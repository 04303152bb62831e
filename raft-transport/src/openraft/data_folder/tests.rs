//! Tests with damaged, foreign and copied files.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU32, Ordering},
};

use futures_util::stream;
use openraft::{
    EntryPayload, RaftSnapshotBuilder,
    storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt, RaftStateMachine},
};

use super::*;
use crate::openraft::{LogStore, Machine, State, StateStore, StoreOptions, Types, open};

/// Stores each text as a key.
struct Texts;

impl Machine for Texts {
    type Command = String;
    type Answer = ();

    fn apply(&self, state: &mut State<'_>, text: String) -> io::Result<()> {
        state.put(text.as_bytes(), b"")
    }
}

type Stores = (LogStore<Types<Texts>>, StateStore<Texts>);

struct Folder(PathBuf);

impl Folder {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let next = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("blixard-data-folder-{}-{next}", std::process::id());
        Self(std::env::temp_dir().join(name))
    }

    fn open(&self) -> io::Result<Stores> {
        self.open_as("a", 2)
    }

    fn open_as(&self, cluster: &str, id: u64) -> io::Result<Stores> {
        let options = StoreOptions::default().member(cluster, id);
        open(&self.0, Texts, &options)
    }

    /// Opens the folder, which must fail without changing a file, and returns the error.
    fn refusal(&self) -> String {
        let before = self.content();
        let error = self.open().unwrap_err().to_string();
        assert!(self.content() == before, "a file was changed: {error}");
        error
    }

    fn content(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for folder in [self.0.clone(), self.0.join("snapshots")] {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_file() {
                    files.insert(path.clone(), fs::read(path).unwrap());
                }
            }
        }
        files
    }

    fn mark(&self) -> PathBuf {
        let is_mark = |path: &PathBuf| path.extension().is_some_and(|it| it == "mark");
        self.content().into_keys().find(is_mark).unwrap()
    }

    fn is_in_doubt(&self) -> bool {
        self.open().unwrap().0.is_copy()
    }

    /// Closes the stores, and leaves the files as a crash would.
    fn crash(&self, stores: Stores) {
        let files = self.content();
        drop(stores);
        overwrite(&files);
    }

    fn restore(&self, files: &BTreeMap<PathBuf, Vec<u8>>) {
        for path in self.content().keys() {
            fs::remove_file(path).unwrap();
        }
        for (path, content) in files {
            fs::write(path, content).unwrap();
        }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn overwrite(files: &BTreeMap<PathBuf, Vec<u8>>) {
    for (path, content) in files {
        fs::write(path, content).unwrap();
    }
}

fn flip(path: &Path, at: usize) {
    let mut content = fs::read(path).unwrap();
    content[at] ^= 1;
    fs::write(path, content).unwrap();
}

fn log_id(index: u64) -> engine::LogId {
    engine::LogId::new(engine::Committed::new(1), index)
}

/// Appends an entry, and applies it.
async fn write(stores: &mut Stores, index: u64) {
    let entry = engine::Entry {
        log_id: log_id(index),
        payload: EntryPayload::Normal(format!("{index}: {}", "x".repeat(3000))),
    };
    stores.0.blocking_append([entry.clone()]).await.unwrap();
    let entries = stream::iter([Ok((entry, None))]);
    stores.1.apply(entries).await.unwrap();
}

async fn used_folder() -> Folder {
    let folder = Folder::new();
    let mut stores = folder.open().unwrap();
    stores
        .0
        .save_vote(&engine::Vote::new_committed(1, 2))
        .await
        .unwrap();
    for index in 0..30 {
        write(&mut stores, index).await;
    }
    let mut builder = stores.1.get_snapshot_builder().await;
    builder.build_snapshot().await.unwrap();
    stores.0.purge(log_id(9)).await.unwrap();
    folder
}

#[tokio::test]
async fn damaged_and_foreign_files_are_refused_and_stay_unchanged() {
    let (folder, other) = (used_folder().await, used_folder().await);
    let whole = folder.content();
    for name in ["log.redb", "state.redb"] {
        let path = folder.0.join(name);
        let content = &whole[&path];
        let mut without_start = content.clone();
        without_start[..9].fill(0);
        let damages = [
            ("missing", None),
            ("empty", Some(Vec::new())),
            ("cut", Some(content[..content.len() / 2].to_vec())),
            ("cut at a page", Some(content[..16 * 4096].to_vec())),
            ("cut after the start", Some(content[..100].to_vec())),
            ("zero", Some(vec![0; content.len()])),
            ("zero at the start", Some(without_start)),
            ("foreign", Some(fs::read(other.0.join(name)).unwrap())),
        ];
        for (damage, content) in damages {
            match content {
                Some(content) => fs::write(&path, content).unwrap(),
                None => fs::remove_file(&path).unwrap(),
            }
            let error = folder.refusal();
            let names_path = error.contains(path.to_str().unwrap());
            assert!(
                names_path && error.contains("`blixard member replace 2`"),
                "{name} is {damage}: {error}"
            );
            folder.restore(&whole);
        }
    }
    folder.open().unwrap();
}

#[tokio::test]
async fn the_folder_of_another_member_or_of_a_later_release_is_refused() {
    let folder = used_folder().await;
    for (cluster, id) in [("a", 1), ("b", 2)] {
        let before = folder.content();
        let error = folder.open_as(cluster, id).unwrap_err().to_string();
        assert!(
            error.contains("belongs to member 2 of the cluster \"a\""),
            "{error}"
        );
        assert!(folder.content() == before, "a file was changed");
    }
    for (name, version) in [("state.redb", 2), ("log.redb", 3)] {
        let path = folder.0.join(name);
        let later = Format {
            version,
            release: "0.7.0",
        };
        let file = Database::open(&path).unwrap();
        Stamp(&file).write(&path, later, None).unwrap();
        drop(file);
        let error = folder.refusal();
        assert!(
            error.contains(name) && error.contains("install release 0.7.0"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_damaged_snapshot_is_refused_only_if_it_is_needed() {
    let folder = used_folder().await;
    let snapshot = folder.content().into_keys().find(|path| {
        path.extension()
            .is_some_and(|extension| extension == SNAPSHOT)
    });
    let snapshot = snapshot.unwrap();
    let newer = folder
        .0
        .join("snapshots/00000000000000000050-00000000000000000001.snapshot");
    let content = fs::read(&snapshot).unwrap();
    fs::write(&newer, &content[..content.len() - 1]).unwrap();
    let error = folder.refusal();
    assert!(
        error.contains("is damaged, and newer than the state"),
        "{error}"
    );
    fs::remove_file(newer).unwrap();

    fs::write(&snapshot, &content[..content.len() - 1]).unwrap();
    let (_, mut state) = folder.open().unwrap();
    assert!(state.get_current_snapshot().await.unwrap().is_none());
    assert!(!snapshot.exists());
}

#[tokio::test]
async fn an_outdated_state_is_refused_if_the_log_has_no_entries_for_it() {
    let folder = Folder::new();
    let mut stores = folder.open().unwrap();
    write(&mut stores, 0).await;
    drop(stores);
    let state = folder.0.join("state.redb");
    let old = fs::read(&state).unwrap();
    let mut stores = folder.open().unwrap();
    for index in 1..10 {
        write(&mut stores, index).await;
    }
    stores.0.purge(log_id(5)).await.unwrap();
    drop(stores);
    fs::write(&state, old).unwrap();
    let error = folder.refusal();
    assert!(error.contains("the log starts after entry 5"), "{error}");
}

#[tokio::test]
async fn copies_are_recognized_until_they_are_confirmed() {
    let folder = used_folder().await;
    assert!(!folder.open().unwrap().0.is_copy());
    let content = folder.content();
    folder.restore(&content);
    assert!(folder.open().unwrap().0.is_copy());
    let (mut log, _state) = folder.open().unwrap();
    assert!(log.is_copy());
    // A leader must not continue without an election.
    let vote = log.get_log_reader().await.read_vote().await.unwrap();
    assert_eq!(vote, Some(engine::Vote::new(1, 2)));
    log.confirm().await.unwrap();
    assert!(!log.is_copy());
    drop((log, _state));
    assert!(!folder.open().unwrap().0.is_copy());
}

#[tokio::test]
async fn a_crash_requires_no_installation_of_the_snapshot() {
    let (folder, crashed) = (used_folder().await, Folder::new());
    let mut stores = folder.open().unwrap();
    for index in 30..40 {
        write(&mut stores, index).await;
    }
    let mut builder = stores.1.get_snapshot_builder().await;
    let snapshot = builder.build_snapshot().await.unwrap();
    write(&mut stores, 40).await;
    // The files have the same content as after a crash at this time.
    fs::create_dir_all(crashed.0.join("snapshots")).unwrap();
    for (path, content) in folder.content() {
        let path = path.strip_prefix(&folder.0).unwrap();
        fs::write(crashed.0.join(path), content).unwrap();
    }
    let state = Database::open(crashed.0.join("state.redb")).unwrap();
    let (applied, _) = stored_progress(&state).unwrap();
    assert!(applied >= snapshot.meta.last_log_id);
}

/// Returns the vote, the log and the applied commands.
async fn data(stores: &mut Stores) -> (String, Vec<(Vec<u8>, Vec<u8>)>) {
    let mut reader = stores.0.get_log_reader().await;
    let vote = reader.read_vote().await.unwrap();
    let entries = reader.try_get_log_entries(0..9).await.unwrap();
    let texts = entries.into_iter().map(|entry| match entry.payload {
        EntryPayload::Normal(text) => text,
        other => other.to_string(),
    });
    let view = stores.1.reader().view().unwrap();
    let state = view.scan(std::ops::Bound::Unbounded, 9).unwrap();
    (format!("{vote:?} {}", texts.collect::<String>()), state)
}

#[tokio::test]
async fn no_flipped_bit_changes_acknowledged_data_unnoticed() {
    let mut seed = blixard_harness::seed::Seed::of_this_run();
    for (name, ends_with_vote, crashes) in [
        ("log.redb", false, true),
        ("log.redb", true, true),
        ("log.redb", false, false),
        ("state.redb", false, false),
    ] {
        let (folder, aside) = (Folder::new(), Folder::new());
        let mut stores = folder.open().unwrap();
        for index in 0..3 {
            write(&mut stores, index).await;
        }
        if ends_with_vote {
            stores.0.save_vote(&engine::Vote::new(7, 3)).await.unwrap();
        }
        let (log, state) = data(&mut stores).await;
        if crashes {
            folder.crash(stores);
        } else {
            drop(stores);
        }
        // The link keeps the original mark, which a start in doubt replaces.
        let (whole, mark, link) = (folder.content(), folder.mark(), aside.0.join("mark"));
        fs::create_dir(&aside.0).unwrap();
        fs::hard_link(&mark, &link).unwrap();

        // The choice of the commit slot, both commit slots, and a random used byte of each page.
        let (path, mut places) = (folder.0.join(name), vec![9, 80, 208]);
        for (number, page) in whole[&path].chunks(4096).enumerate() {
            let used: Vec<usize> = (0..page.len())
                .filter(|at| !matches!(page[*at], 0 | 0xff))
                .collect();
            if !used.is_empty() {
                places.push(number * 4096 + used[seed.below(used.len() as u64) as usize]);
            }
        }
        let (mut refused, mut doubted) = (0, 0);
        for at in places {
            flip(&path, at);
            match folder.open() {
                Err(error) => {
                    assert!(error.to_string().contains(name), "{error}");
                    refused += 1;
                }
                Ok(stores) if stores.0.is_copy() => {
                    folder.crash(stores);
                    assert!(folder.is_in_doubt(), "a restart has ended the doubt");
                    doubted += 1;
                }
                Ok(mut stores) => {
                    let found = data(&mut stores).await;
                    // The engine applies the remaining entries again.
                    assert!(
                        found.0 == log && state.starts_with(&found.1),
                        "{name} at {at}"
                    );
                }
            }
            fs::remove_file(folder.mark()).unwrap();
            fs::hard_link(&link, &mark).unwrap();
            overwrite(&whole);
        }
        assert!(
            refused > 0 && (doubted > 0 || !crashes),
            "{name}: {refused}, {doubted}"
        );
        assert!(!folder.is_in_doubt());
    }
}

#[tokio::test]
async fn a_power_failure_causes_no_doubt_but_a_lost_transaction_does() {
    #[derive(Clone, Copy, Debug)]
    enum Left {
        Old,
        Torn,
        New,
        Empty,
        Missing,
    }
    use Left::*;

    // The condition of the log and of the mark after the second transaction.
    for (log, mark, is_in_doubt) in [
        (Old, Old, false),
        (Torn, Old, false),
        (New, Old, false),
        (New, Torn, false),
        (New, New, false),
        (Old, New, true),
        (Torn, New, true),
        (Torn, Torn, true),
        (Torn, Missing, true),
        (New, Empty, true),
        (New, Missing, true),
    ] {
        let folder = Folder::new();
        let paths = || [folder.0.join("log.redb"), folder.mark()];
        let mut stores = folder.open().unwrap();
        write(&mut stores, 0).await;
        let old = paths().map(|path| fs::read(path).unwrap());
        write(&mut stores, 1).await;
        folder.crash(stores);
        for ((path, old), left) in paths().iter().zip(&old).zip([log, mark]) {
            let new = fs::read(path).unwrap();
            match left {
                Old => fs::write(path, old).unwrap(),
                // The text of the entry, or the even slot of the mark.
                Torn => flip(
                    path,
                    new.windows(6).position(|it| it == b"1: xxx").unwrap_or(0),
                ),
                New => {}
                Empty => fs::write(path, "").unwrap(),
                Missing => fs::remove_file(path).unwrap(),
            }
        }
        assert_eq!(folder.is_in_doubt(), is_in_doubt, "{log:?}, {mark:?}");
        if matches!(log, New) {
            // The member may have acknowledged the entry since it has started.
            fs::write(&paths()[0], &old[0]).unwrap();
            assert!(folder.is_in_doubt(), "{log:?}, {mark:?}");
        }
    }
}

#[tokio::test]
async fn a_copy_that_is_written_over_the_files_is_recognized() {
    for deletes_other_files in [false, true] {
        let folder = used_folder().await;
        let copy = folder.content();
        write(&mut folder.open().unwrap(), 30).await;
        let newer = folder.mark();
        overwrite(&copy);
        if deletes_other_files {
            fs::remove_file(newer).unwrap();
        }
        assert!(folder.is_in_doubt());
        folder.open().unwrap().0.confirm().await.unwrap();
        assert!(!folder.is_in_doubt());
    }
}

#[tokio::test]
async fn a_log_of_commit_aaa05ce_is_in_doubt_beside_a_later_mark() {
    for has_mark in [false, true] {
        let folder = used_folder().await;
        let log = Database::open(folder.0.join("log.redb")).unwrap();
        let writing = log.begin_write().unwrap();
        for key in [STORE, ORIGIN, TRANSACTIONS] {
            writing.open_table(META).unwrap().remove(key).unwrap();
        }
        writing.commit().unwrap();
        drop(log);
        let stamp = redb::TableDefinition::<(), ()>::new("blixard");
        for file in ["log.redb", "state.redb"] {
            let database = Database::open(folder.0.join(file)).unwrap();
            let writing = database.begin_write().unwrap();
            writing.delete_table(stamp).unwrap();
            writing.commit().unwrap();
        }
        if !has_mark {
            fs::remove_file(folder.mark()).unwrap();
        }
        assert_eq!(folder.is_in_doubt(), has_mark);
    }
}
