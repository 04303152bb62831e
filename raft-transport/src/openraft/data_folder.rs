//! [`DataFolder`]: opens the databases of a member, after checking that they are complete and belong together.

use std::{
    any::Any,
    fs, io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use blixard_services::{
    private_files,
    redb_stamp::{Format, Stamp},
};
use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable, StorageError};
use serde::{Serialize, de::DeserializeOwned};

use super::format::postcard;
use super::{
    applied::stored_progress,
    disk::{DatabaseFile, Mark, Origin, Space},
    format::{Part, engine},
    log_entry::SECOND_FORMAT,
    log_writer::{LOG, MEMBER, META, ORIGIN, PURGED, STORE, TRANSACTIONS, VOTE},
    snapshot_file::{SnapshotFile, sync_folder_of},
    state::{broken, existing_table},
    state_store::SNAPSHOT,
    store_id::StoreId,
};

/// Databases of a data folder. No file is changed before [`accept`](Self::accept).
pub(super) struct DataFolder {
    pub(super) log: Database,
    pub(super) state: Database,
    pub(super) identity: Identity,
    /// Newest complete snapshot, with the position of its last entry.
    pub(super) snapshot: Option<FoundSnapshot>,
    /// Files of the log and of the state, in the order in which they are written.
    pub(super) files: [(PathBuf, DatabaseFile); 2],
    /// Damaged snapshots that the member does not need, because its state is newer.
    damaged: Vec<PathBuf>,
    path: PathBuf,
    space: Space,
}

/// Identity of a data folder, which `log.redb` contains.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) store: StoreId,
    /// Name of the cluster and id of the member, if they are known.
    pub(super) member: Option<(String, u64)>,
    /// Number of transactions that the log had counted when it was opened.
    transactions: u64,
    pub(super) origin: Option<Origin>,
    /// Whether the log may lack acknowledged data, because it was copied or damaged.
    pub(super) is_copy: bool,
}

impl Identity {
    /// Creates the identity of a folder whose databases are kept in memory.
    pub(super) fn in_memory(member: Option<(String, u64)>) -> Self {
        Self {
            store: StoreId::new(),
            member,
            transactions: 0,
            origin: None,
            is_copy: false,
        }
    }
}

impl DataFolder {
    /// Opens the databases in `folder`, and creates them if the folder is new.
    ///
    /// # Errors
    ///
    /// Returns an error with the path, the problem and the remedy if a file is missing, damaged, in use, or belongs to another member.
    pub(super) fn open(
        folder: &Path,
        member: Option<&(String, u64)>,
        cache_bytes: usize,
        space: &Space,
    ) -> io::Result<Self> {
        let (log_path, state_path) = (folder.join("log.redb"), folder.join("state.redb"));
        let remedy = Remedy {
            folder,
            member: member.map(|(_, id)| *id),
        };
        let snapshots = Snapshots::find(&folder.join("snapshots"))?;

        let log_found = Found::at(&log_path)?;
        if log_found != Found::Complete
            // The first start creates both files before it writes to them, and can be interrupted in between.
            && (Found::at(&state_path)? == Found::Complete || !snapshots.0.is_empty())
        {
            return Err(remedy.refuse(&log_path, log_found.problem()));
        }
        let log_file = DatabaseFile::open(&log_path, log_found != Found::Complete, space)?;
        let log = remedy.database(&log_path, log_file.clone(), cache_bytes)?;
        // Checked first, because another format may have another content.
        let format = if Stamp(&log).has_first_format()? {
            FORMAT
        } else {
            SECOND_FORMAT
        };
        Stamp(&log).write(&log_path, format, None)?;
        let identity = remedy.checked(&log_path, || identify(&log, &log_path, folder, member))?;
        let owner = identity.store.to_string();
        Stamp(&log).write(&log_path, format, Some(&owner))?;
        let (purged, is_used) = remedy.checked(&log_path, || read_log(&log))?;

        let state_found = Found::at(&state_path)?;
        if state_found != Found::Complete && (is_used || !snapshots.0.is_empty()) {
            return Err(remedy.refuse(&state_path, state_found.problem()));
        }
        let state_file = DatabaseFile::open(&state_path, state_found != Found::Complete, space)?;
        let state = remedy.database(&state_path, state_file.clone(), cache_bytes)?;
        Stamp(&state).write(&state_path, FORMAT, None)?;
        if let Some(other) = Stamp(&state).owner()?
            && other != owner
        {
            let problem = format!("and {} belong to different members", log_path.display());
            return Err(remedy.refuse(&state_path, &problem));
        }
        Stamp(&state).write(&state_path, FORMAT, Some(&owner))?;
        let (applied, _) = remedy.checked(&state_path, || stored_progress(&state))?;

        let (snapshot, damaged) = snapshots.check(applied, &remedy)?;
        let reached = applied.max(snapshot.as_ref().map(|(last, _)| *last));
        if let Some(purged) = purged
            && reached.is_none_or(|reached| reached.index < purged.index)
        {
            let problem = format!(
                "contains the entries up to {}, but the log starts after entry {}",
                reached.map_or(0, |reached| reached.index),
                purged.index
            );
            return Err(remedy.refuse(&state_path, &problem));
        }
        Ok(Self {
            log,
            state,
            identity,
            snapshot,
            files: [(log_path, log_file), (state_path, state_file)],
            damaged,
            path: folder.to_owned(),
            space: space.clone(),
        })
    }

    /// Writes the changes that were made to the databases. Later changes are written immediately.
    pub(super) fn accept(&self) -> io::Result<Mark> {
        for (path, file) in &self.files {
            // Fails if the file belongs to another user. That user has then chosen who can access it.
            let _ = private_files::restrict(path);
            file.accept()?;
            // Makes the names of new files durable.
            sync_folder_of(path)?;
        }
        for path in &self.damaged {
            tracing::warn!(
                ?path,
                "deleted a damaged snapshot, which the member does not need"
            );
            fs::remove_file(path)?;
        }
        let mark = Mark::open(&self.path, self.identity.transactions, &self.space)?;
        sync_folder_of(&self.files[0].0)?;
        Ok(mark)
    }
}

/// Reads the identity of a folder, checks it, and records what is missing.
fn identify(
    log: &Database,
    path: &Path,
    folder: &Path,
    member: Option<&(String, u64)>,
) -> io::Result<Identity> {
    let current = Origin::of(path)?;
    let writing = log.begin_write().map_err(broken)?;
    let mut meta = writing.open_table(META).map_err(broken)?;
    let store: Option<[u8; 16]> = read(&meta, STORE)?;
    let recorded: Option<(String, u64)> = read(&meta, MEMBER)?;
    let origin: Option<Origin> = read(&meta, ORIGIN)?;
    if let (Some((found, found_id)), Some((cluster, id))) = (&recorded, member)
        && (found, found_id) != (cluster, id)
    {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "{} belongs to member {found_id} of the cluster {found:?}, and not to member {id} of the cluster {cluster:?}: correct the \
                 path of the data folder; nothing was changed",
                path.display()
            ),
        ));
    }
    let mut transactions = read(&meta, TRANSACTIONS)?.unwrap_or(0);
    // An empty log gets a new id, by which the cluster recognizes a lost folder. A log of commit
    // `aaa05ce` has a vote, but no id.
    let was_used = store.is_some() || meta.get(VOTE).map_err(broken)?.is_some();
    let is_behind = was_used && !Mark::confirms(folder, transactions)?;
    if is_behind {
        // The mark is replaced, so the log keeps the doubt. The new mark covers this transaction.
        transactions += 1;
        write(&mut meta, TRANSACTIONS, &transactions)?;
        write(&mut meta, ORIGIN, &Origin::NOWHERE)?;
    } else if origin.is_none() {
        write(&mut meta, ORIGIN, &current)?;
    }
    let identity = Identity {
        store: store.map_or_else(StoreId::new, StoreId::from),
        member: recorded.clone().or_else(|| member.cloned()),
        transactions,
        origin: Some(current),
        is_copy: is_behind || origin.is_some_and(|origin| !origin.is_same(&current)),
    };
    let is_current =
        !is_behind && store.is_some() && origin.is_some() && recorded == identity.member;
    if !is_current {
        write(&mut meta, STORE, identity.store.as_bytes())?;
        if let Some(member) = &identity.member {
            write(&mut meta, MEMBER, member)?;
        }
    }
    drop(meta);
    if is_current {
        writing.abort().map_err(broken)?;
    } else {
        writing.commit().map_err(broken)?;
    }
    Ok(identity)
}

/// Returns the last purged log id, and whether the log was ever used.
fn read_log(log: &Database) -> io::Result<(Option<engine::LogId>, bool)> {
    let reading = log.begin_read().map_err(broken)?;
    let meta = reading.open_table(META).map_err(broken)?;
    let purged: Option<Part<engine::LogId>> = read(&meta, PURGED)?;
    let has_entries = match existing_table(&reading, LOG)? {
        Some(log) => log.first().map_err(broken)?.is_some(),
        None => false,
    };
    let has_vote = meta.get(VOTE).map_err(broken)?.is_some();
    let is_used = has_entries || has_vote || purged.is_some();
    Ok((purged.map(|Part(purged)| purged), is_used))
}

pub(super) fn read<T: DeserializeOwned>(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &str,
) -> io::Result<Option<T>> {
    let bytes = meta.get(key).map_err(broken)?;
    let value = bytes.map(|bytes| postcard::from_bytes(bytes.value()));
    value.transpose().map_err(broken)
}

pub(super) fn write(
    meta: &mut redb::Table<'_, &'static str, &'static [u8]>,
    key: &'static str,
    value: &impl Serialize,
) -> io::Result<()> {
    let bytes = postcard::to_vec(value).map_err(broken)?;
    meta.insert(key, bytes.as_slice()).map_err(broken)?;
    Ok(())
}

/// Condition of a database file before it is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Missing,
    /// The file is empty, or its creation was interrupted.
    Incomplete,
    Complete,
}

impl Found {
    fn at(path: &Path) -> io::Result<Self> {
        match fs::File::open(path) {
            Ok(file) if private_files::is_incomplete(&file)? => Ok(Self::Incomplete),
            Ok(_) => Ok(Self::Complete),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::Missing),
            Err(error) => Err(io::Error::new(
                error.kind(),
                format!("{} cannot be opened: {error}", path.display()),
            )),
        }
    }

    const fn problem(self) -> &'static str {
        match self {
            Self::Missing => "is missing, although the member has used this folder before",
            _ => "is empty, although the member has used this folder before",
        }
    }
}

/// Log id of the last entry of a snapshot, and the path of the file.
type FoundSnapshot = (engine::LogId, PathBuf);

/// Snapshots of a folder, the newest one last, with the log position from their names.
struct Snapshots(Vec<FoundSnapshot>);

impl Snapshots {
    fn find(folder: &Path) -> io::Result<Self> {
        let entries = match fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self(Vec::new())),
            Err(error) => return Err(error),
        };
        let mut found = Vec::new();
        for entry in entries {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == SNAPSHOT) {
                let name = path.file_stem().and_then(|name| name.to_str());
                let position = name.and_then(|name| name.split_once('-'));
                let position = position
                    .and_then(|(index, term)| Some((index.parse().ok()?, term.parse().ok()?)));
                let (index, term) = position.unwrap_or_default();
                let last = engine::LogId::new(engine::Committed::new(term), index);
                found.push((last, path));
            }
        }
        found.sort_by(|(_, one), (_, other)| one.cmp(other));
        Ok(Self(found))
    }

    /// Checks the newest snapshot. The engine installs it if it is newer than the state. Otherwise, a damaged snapshot can be deleted, because
    /// the member can build another one.
    fn check(
        mut self,
        applied: Option<engine::LogId>,
        remedy: &Remedy,
    ) -> io::Result<(Option<FoundSnapshot>, Vec<PathBuf>)> {
        let mut damaged = Vec::new();
        while let Some((last, path)) = self.0.pop() {
            let snapshot = SnapshotFile::open(&path)?;
            let is_needed = Some(last) > applied;
            match snapshot.verify() {
                Ok(()) => return Ok((Some((last, path)), damaged)),
                Err(error) if is_needed => {
                    let problem = format!("is damaged, and newer than the state: {error}");
                    return Err(remedy.refuse(&path, &problem));
                }
                Err(_) => damaged.push(path),
            }
        }
        Ok((None, damaged))
    }
}

/// Adds the remedy to errors about damaged files.
struct Remedy<'a> {
    folder: &'a Path,
    member: Option<u64>,
}

impl Remedy<'_> {
    fn refuse(&self, path: &Path, problem: &str) -> io::Error {
        let id = self
            .member
            .map_or_else(|| "ID".to_owned(), |id| id.to_string());
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "{} {problem}: restore the file or the data folder, or replace the member: move {} away, start the node, \
                 and run `blixard member replace {id}` on another node; nothing was changed",
                path.display(),
                self.folder.display()
            ),
        )
    }

    fn database(
        &self,
        path: &Path,
        file: DatabaseFile,
        cache_bytes: usize,
    ) -> io::Result<Database> {
        let mut builder = Database::builder();
        builder.set_cache_size(cache_bytes);
        // redb verifies no checksum when it reads a page. The member would serve and replicate
        // damaged values.
        builder.set_check_integrity_on_open(true);
        let opened = catch(|| builder.create_with_backend(file));
        opened.flatten().map_err(|error| match error {
            DatabaseError::DatabaseAlreadyOpen => io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!(
                    "{} cannot be opened: another process uses it: stop that process, or use another data folder",
                    path.display()
                ),
            ),
            DatabaseError::Storage(StorageError::Io(error))
                if error.kind() != io::ErrorKind::InvalidData =>
            {
                io::Error::new(
                    error.kind(),
                    format!("{} cannot be opened: {error}", path.display()),
                )
            }
            error => self.refuse(path, &format!("is damaged: {error}")),
        })
    }

    /// Reads a database that may be damaged.
    fn checked<T>(&self, path: &Path, read: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let result = catch(read).map_err(broken).flatten();
        result.map_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                return error;
            }
            self.refuse(path, &format!("is damaged: {error}"))
        })
    }
}

/// redb panics if it finds some kinds of damage.
fn catch<T>(work: impl FnOnce() -> T) -> Result<T, DatabaseError> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic: Box<dyn Any + Send>| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        DatabaseError::Storage(StorageError::Corrupted(text.unwrap_or_default()))
    })
}

/// First format of `log.redb` and `state.redb`.
const FORMAT: Format = Format {
    version: 1,
    release: "0.1.0",
};

#[cfg(test)]
mod tests;
