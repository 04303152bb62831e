//! Shared code of the records of services: encoded messages in a redb file, which only one daemon can open at a time. The file states its
//! format and the data folder that it belongs to. This module does not know the content of the records.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use blixard_rpc::{Code, Message, Result, Status, codec::Codec};
use bytes::{Bytes, BytesMut};
use redb::{Database, WriteTransaction};

use crate::{
    data_folder::{id_of, patiently},
    disk_space::is_full,
    private_files,
    redb_stamp::{Format, Stamp},
};

/// Reason why records could not be read or written.
pub(crate) enum Failure {
    Redb(redb::Error),
    /// A record could not be encoded or decoded.
    Message(Status),
    /// The file has a newer format or belongs to another data folder. The message contains the path, the problem and the remedy.
    Refused(io::Error),
}

impl<E: Into<redb::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Redb(error.into())
    }
}

impl Failure {
    /// Returns the status for a failed operation on the file at `path`. `what` is the name of the operation, such as
    /// `open`.
    pub(crate) fn status(self, path: &Path, what: &str) -> Status {
        let path = path.display();
        let error = match self {
            Self::Message(status) if status.code() == Code::DataLoss => {
                let message = format!("{path}: {}{DAMAGED}", status.message());
                return Status::data_loss(message);
            }
            Self::Message(status) => return status,
            Self::Refused(error) => return Status::failed_precondition(error.to_string()),
            Self::Redb(error) => error,
        };
        let (code, hint) = match &error {
            redb::Error::DatabaseAlreadyOpen => {
                return Status::failed_precondition(format!(
                    "{path} is in use: another daemon runs with the same folder; stop it, or use another folder"
                ));
            }
            redb::Error::Io(io) if is_full(io) => (
                Code::ResourceExhausted,
                ": the disk is full; make room, for example with `blixard trash purge`, nothing was changed",
            ),
            redb::Error::Corrupted(_) => (Code::DataLoss, DAMAGED),
            redb::Error::Io(io) if is_damage(io) => (Code::DataLoss, DAMAGED),
            _ => (Code::Unavailable, ""),
        };
        let message = format!("cannot {what} the records in {path}: {error}{hint}");
        Status::new(code, message)
    }
}

/// Opens the database, and creates it if it does not exist. Only the current user can access the file. `tables` opens each table once, so
/// that all tables exist when they are read.
///
/// A damaged file, or a file of another data folder, is refused and stays unchanged.
pub(crate) fn open(
    path: &Path,
    tables: impl Fn(&WriteTransaction) -> Result<(), redb::TableError>,
) -> Result<Database> {
    let folder = id_of(path).map_err(|error| Failure::Refused(error).status(path, "open"))?;
    open_in(path, folder.as_deref(), tables)
}

/// Opens a database like [`open`], in the data folder with the id `folder`.
pub(crate) fn open_in(
    path: &Path,
    folder: Option<&str>,
    tables: impl Fn(&WriteTransaction) -> Result<(), redb::TableError>,
) -> Result<Database> {
    let opened = || {
        let mut builder = Database::builder();
        builder.set_cache_size(CACHE_BYTES);
        let prepare = |database: &Database| {
            Stamp(database)
                .write(path, FORMAT, folder)
                .map_err(|error| match error.kind() {
                    io::ErrorKind::InvalidData => Failure::Refused(error),
                    _ => error.into(),
                })?;
            let writing = database.begin_write()?;
            tables(&writing)?;
            writing.commit()?;
            Ok::<_, Failure>(())
        };
        if path.try_exists()? {
            // Fails if the file belongs to another user. That user has then chosen who can access it.
            let _ = private_files::restrict(path);
            // Without the check, redb panics when it reads some damaged files.
            let database = builder.set_check_integrity_on_open(true).open(path)?;
            prepare(&database)?;
            return Ok(database);
        }
        // The file gets its name when it is complete. So a file without content is always a damaged one, and is not created again.
        let new = path.with_extension("new");
        private_files::prepare(&new)?;
        let database = builder.create(&new)?;
        prepare(&database)?;
        fs::rename(&new, path)?;
        let folder = path.parent().filter(|it| !it.as_os_str().is_empty());
        File::open(folder.unwrap_or_else(|| Path::new(".")))?.sync_all()?;
        Ok(database)
    };
    patiently(opened, |it| {
        matches!(it, Failure::Redb(redb::Error::DatabaseAlreadyOpen))
    })
    .map_err(|failure| failure.status(path, "open"))
}

/// Encodes a message. Records are stored on disk and sent to other nodes in this form.
pub(crate) fn encode(message: &impl Message) -> Result<BytesMut> {
    let mut bytes = BytesMut::new();
    message.encode(Codec::Protobuf, &mut bytes)?;
    Ok(bytes)
}

/// Decodes a record from disk or from another node. `whose` describes the owner of the record in error messages.
pub(crate) fn decode<T: Message>(bytes: &[u8], whose: &str) -> Result<T> {
    // Earlier releases have stored records within this limit.
    let limits = blixard_rpc::SizeLimits::new().max_decoded_bytes(384 << 20);
    T::decode_within(Codec::Protobuf, Bytes::copy_from_slice(bytes), limits).map_err(|status| {
        Status::new(
            Code::DataLoss,
            format!("the record of {whose} cannot be read: {}", status.message()),
        )
    })
}

/// Returns whether redb refuses a file because of its content.
fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, UnexpectedEof};
    matches!(error.kind(), InvalidData | UnexpectedEof)
}

/// Hint for a damaged file.
const DAMAGED: &str =
    ": restore the file from a backup, or move it away to start without its records";
/// Format of the records of machines and images, and of the index of image contents.
const FORMAT: Format = Format {
    version: 1,
    release: "0.1.0",
};
/// Size of the redb cache. It is small, because all records are also kept in memory.
const CACHE_BYTES: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use std::{
        env,
        path::PathBuf,
        process,
        sync::atomic::{AtomicU32, Ordering},
    };

    use redb::{ReadableDatabase as _, ReadableTable as _, TableDefinition};

    use super::*;
    use crate::data_folder::DataFolder;

    const NUMBERS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("numbers");
    const PAGE: usize = 4096;

    struct Folder(PathBuf);

    impl Folder {
        fn new() -> Self {
            static NEXT: AtomicU32 = AtomicU32::new(0);
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let name = format!("blixard-database-{}-{number}", process::id());
            let path = env::temp_dir().join(name);
            let _ = fs::remove_dir_all(&path);
            fs::create_dir_all(&path).unwrap();
            Self(path)
        }

        fn file(&self) -> PathBuf {
            self.0.join("numbers.redb")
        }

        fn open(&self) -> Result<Database> {
            open(&self.file(), |writing| {
                writing.open_table(NUMBERS).map(drop)
            })
        }

        /// Opens the file, and returns the number of its records.
        fn count(&self) -> Result<usize> {
            let database = self.open()?;
            let reading = database.begin_read().unwrap();
            let numbers = reading.open_table(NUMBERS).unwrap();
            Ok(numbers.iter().unwrap().flatten().count())
        }

        fn fill(&self) {
            let database = self.open().unwrap();
            let writing = database.begin_write().unwrap();
            for number in 0..100 {
                let mut numbers = writing.open_table(NUMBERS).unwrap();
                numbers.insert(number, &[7; 1000][..]).unwrap();
            }
            writing.commit().unwrap();
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn a_damaged_file_is_refused_and_stays_unchanged() {
        let folder = Folder::new();
        folder.fill();
        let whole = fs::read(folder.file()).unwrap();
        let check = |damaged: &[u8], must_fail: bool| {
            fs::write(folder.file(), damaged).unwrap();
            match folder.count() {
                // The damage is in an unused part of the file.
                Ok(count) => assert!(!must_fail && count == 100, "{count}"),
                Err(status) => {
                    assert_eq!(status.code(), Code::DataLoss, "{status}");
                    let path = folder.file().display().to_string();
                    assert!(status.message().contains(&path), "{status}");
                    assert!(status.message().contains("from a backup"), "{status}");
                    assert!(fs::read(folder.file()).unwrap() == damaged, "{status}");
                }
            }
        };
        for length in [0, 1, 9, 100, PAGE, whole.len() / 2, whole.len() - 1] {
            check(&whole[..length], length <= PAGE);
            check(&vec![0; length], true);
        }
        let mut refused = 0;
        for at in (0..whole.len()).step_by(PAGE) {
            let mut damaged = whole.clone();
            damaged[at..at + PAGE].fill(0);
            if damaged != whole {
                check(&damaged, at == 0);
                refused += 1;
            }
        }
        assert!(refused > 25, "{refused}");
    }

    #[test]
    fn a_lock_that_ends_soon_is_awaited() {
        fn check<T: Send + 'static>(open: impl Fn() -> T) {
            let held = open();
            std::thread::spawn(|| {
                std::thread::sleep(std::time::Duration::from_millis(50));
                drop(held);
            });
            open();
        }
        let folder = Folder::new();
        check(|| DataFolder::open(&folder.0, "a", 1).unwrap());
        check(|| folder.open().unwrap());
    }

    #[test]
    fn a_file_of_another_data_folder_is_refused() {
        let (one, two) = (Folder::new(), Folder::new());
        // The records of a release without identities belong to the folder in which they are found.
        one.fill();
        for (folder, member) in [(&one, 1), (&two, 2)] {
            drop(DataFolder::open(&folder.0, "a", member).unwrap());
        }
        assert_eq!(one.count().unwrap(), 100);
        fs::rename(one.file(), two.file()).unwrap();
        let status = two.count().unwrap_err();
        assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
        let path = two.file().display().to_string();
        assert!(status.message().starts_with(&path), "{status}");
        assert!(status.message().contains("put the file of this node back"));
        fs::rename(two.file(), one.file()).unwrap();
        assert_eq!(one.count().unwrap(), 100);
        assert_eq!(two.count().unwrap(), 0);
    }
}
