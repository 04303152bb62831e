//! [`DatabaseFile`]: storage of a redb database in a file.

use std::{
    fs::File,
    io,
    ops::Bound,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use blixard_rpc::status::OneLine;
use blixard_services::{paced_file::PacedFile, private_files};
use redb::{BackendError, StorageBackend, backends::FileBackend};

use super::{page_sums::PageSums, simulated::SimulatedFile, space::Space};
use crate::{platform::Program, state::lock};

/// Storage of a redb database in a file.
///
/// redb changes a file as soon as it opens it. This storage keeps all changes in memory until [`accept`](Self::accept), so that a file can be
/// checked, and refused, without being changed. Afterwards, writes wait while the disk is full, because redb gives up after the first failure.
#[derive(Clone, Debug)]
pub(crate) struct DatabaseFile(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    file: Box<dyn StorageBackend>,
    space: Space,
    is_accepted: AtomicBool,
    /// Number of bytes written since the last sync.
    unsynced_bytes: AtomicUsize,
    /// Changes in their original order. They take effect in this order too, so that the file is valid after a crash at any time.
    changes: Mutex<Vec<Change>>,
    sums: Mutex<PageSums>,
}

#[derive(Debug)]
enum Change {
    Write(u64, Vec<u8>),
    Length(u64),
    Sync,
}

impl DatabaseFile {
    /// Opens the file, and creates it if it does not exist. If `is_new`, its content is replaced.
    pub(crate) fn open(path: &Path, is_new: bool, space: &Space) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true);
        if is_new {
            // Creates the file with the right permissions.
            private_files::create_missing_file(path)?;
        }
        let file = options.open(path)?;
        let changes = if is_new {
            vec![Change::Length(0)]
        } else {
            Vec::new()
        };
        Ok(Self(Arc::new(Inner {
            path: path.to_owned(),
            file: match Program::current() {
                Some(program) => Box::new(SimulatedFile::new(program, file)?),
                None => Box::new(FileBackend::new(file)),
            },
            space: space.clone(),
            is_accepted: AtomicBool::new(false),
            unsynced_bytes: AtomicUsize::new(0),
            changes: Mutex::new(changes),
            sums: Mutex::default(),
        })))
    }

    /// Writes all changes to the file. Later changes are written immediately.
    pub(crate) fn accept(&self) -> io::Result<()> {
        let mut changes = lock(&self.0.changes);
        for change in changes.drain(..) {
            match change {
                Change::Write(offset, data) => self.0.write(offset, &data)?,
                Change::Length(length) => self.0.set_len(length)?,
                Change::Sync => self.0.sync()?,
            }
        }
        self.0.is_accepted.store(true, Ordering::Release);
        Ok(())
    }

    /// Reads from the file, as it will be after the changes in memory.
    fn read_unchecked(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let Some(changes) = self.changes() else {
            return self
                .0
                .space
                .watch(&self.0.path, || Ok(self.0.file.read(offset, out)?));
        };
        let in_file = self.0.file.len()?.saturating_sub(offset);
        let in_file = usize::try_from(in_file)
            .unwrap_or(usize::MAX)
            .min(out.len());
        self.0.file.read(offset, &mut out[..in_file])?;
        out[in_file..].fill(0);
        for change in &*changes {
            match change {
                Change::Write(start, data) => overlay(out, offset, *start, data),
                Change::Length(length) => {
                    let rest = length.saturating_sub(offset);
                    if let Ok(rest) = usize::try_from(rest)
                        && rest < out.len()
                    {
                        out[rest..].fill(0);
                    }
                }
                Change::Sync => {}
            }
        }
        Ok(())
    }

    /// Returns the changes that are kept in memory, or `None` if changes are written immediately.
    fn changes(&self) -> Option<MutexGuard<'_, Vec<Change>>> {
        if self.0.is_accepted.load(Ordering::Acquire) {
            return None;
        }
        let changes = lock(&self.0.changes);
        (!self.0.is_accepted.load(Ordering::Acquire)).then_some(changes)
    }
}

impl Inner {
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.space
            .write(&self.path, || Ok(self.file.write(offset, data)?))?;
        // A large transaction is synced at short intervals, as in `PacedFile`.
        let before = self.unsynced_bytes.fetch_add(data.len(), Ordering::Relaxed);
        if before + data.len() >= PacedFile::SYNC_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    /// Syncs the file. A failed sync must not be repeated: the system may have dropped the unwritten data.
    fn sync(&self) -> io::Result<()> {
        self.unsynced_bytes.store(0, Ordering::Relaxed);
        self.space.watch(&self.path, || Ok(self.file.sync_data()?))
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.space
            .write(&self.path, || Ok(self.file.set_len(length)?))
    }
}

impl StorageBackend for DatabaseFile {
    fn len(&self) -> Result<u64, BackendError> {
        let changes = self.changes();
        let length = changes.iter().flat_map(|changes| changes.iter().rev());
        let mut length = length.filter_map(|change| match change {
            Change::Length(length) => Some(*length),
            _ => None,
        });
        let of_file = || self.0.space.watch(&self.0.path, || Ok(self.0.file.len()?));
        Ok(length.next().map_or_else(of_file, io::Result::Ok)?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.read_unchecked(offset, out)?;
        let sums = PageSums::of(offset, out);
        let checked = lock(&self.0.sums).check_read(sums);
        checked.map_err(|error| {
            tracing::error!(file = ?self.0.path, error = %OneLine(&error), "a file of the store has changed on the disk");
            io::Error::new(error.kind(), format!("{} {error}", self.0.path.display())).into()
        })
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        lock(&self.0.sums).truncate(length);
        match self.changes() {
            Some(mut changes) => changes.push(Change::Length(length)),
            None => self.0.set_len(length)?,
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        match self.changes() {
            Some(mut changes) => changes.push(Change::Sync),
            None => self.0.sync()?,
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let sums = PageSums::of(offset, data);
        lock(&self.0.sums).note_written(sums);
        match self.changes() {
            Some(mut changes) => changes.push(Change::Write(offset, data.to_vec())),
            None => self.0.write(offset, data)?,
        }
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.0.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.file.query_lock_range(start, end)
    }
}

/// Copies the part of `data`, which starts at `start`, that overlaps `out`, which starts at `offset`.
fn overlay(out: &mut [u8], offset: u64, start: u64, data: &[u8]) {
    let end = (start + data.len() as u64).min(offset + out.len() as u64);
    let begin = start.max(offset);
    if begin < end {
        let length = (end - begin) as usize;
        let (to, from) = ((begin - offset) as usize, (begin - start) as usize);
        out[to..to + length].copy_from_slice(&data[from..from + length]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_reach_the_file_when_they_are_accepted() {
        let path = std::env::temp_dir().join(format!("blixard-held-{}", std::process::id()));
        std::fs::write(&path, b"0123456789").unwrap();
        let file = DatabaseFile::open(&path, false, &Space::default()).unwrap();
        let content = || {
            let mut content = vec![0; file.len().unwrap() as usize];
            file.read(0, &mut content).unwrap();
            content
        };
        file.write(3, b"abc").unwrap();
        file.set_len(5).unwrap();
        file.set_len(8).unwrap();
        file.write(7, b"z").unwrap();
        file.sync_data().unwrap();
        assert_eq!(content(), b"012ab\0\0z");
        let mut part = [0; 2];
        file.read(4, &mut part).unwrap();
        assert_eq!(&part, b"b\0");
        assert_eq!(std::fs::read(&path).unwrap(), b"0123456789");
        file.accept().unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"012ab\0\0z");
        assert_eq!(content(), b"012ab\0\0z");
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_value_that_changes_on_the_disk_is_not_returned() {
        use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};
        const TABLE: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("values");
        let folder = blixard_harness::folder::Folder::new("page-sums");
        let path = folder.path().join("damaged.redb");
        let open = |is_new| {
            let file = DatabaseFile::open(&path, is_new, &Space::default()).unwrap();
            file.accept().unwrap();
            redb::Database::builder()
                .set_cache_size(0)
                .set_check_integrity_on_open(true)
                .create_with_backend(file)
                .unwrap()
        };
        for is_reopened in [false, true] {
            let mut database = open(true);
            let writing = database.begin_write().unwrap();
            writing
                .open_table(TABLE)
                .unwrap()
                .insert(1, &b"balance: 100"[..])
                .unwrap();
            writing.commit().unwrap();
            if is_reopened {
                drop(database);
                database = open(false);
            }
            let mut content = std::fs::read(&path).unwrap();
            let at = content
                .windows(12)
                .position(|it| it == b"balance: 100")
                .unwrap();
            content[at + 9] = b'9';
            std::fs::write(&path, content).unwrap();
            let read = || {
                Ok::<_, redb::Error>(
                    database
                        .begin_read()?
                        .open_table(TABLE)?
                        .get(1)?
                        .map(|it| it.value().to_vec()),
                )
            };
            let error = read().unwrap_err().to_string();
            assert!(error.contains("is damaged at byte"), "{error}");
        }
    }
}
