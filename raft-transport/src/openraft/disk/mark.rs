//! [`Mark`]: a file that proves how many transactions the log had.
//!
//! redb discards a last transaction whose checksum is wrong. That is right if a crash has
//! interrupted the transaction, and loses acknowledged data if the disk has damaged it later. The
//! mark tells both cases apart. The log counts its transactions, and the writer syncs the count to
//! the mark after each commit and before the acknowledgement. A crash can thus leave the log ahead
//! of the mark, but never behind it.
//!
//! ```text
//! file: | slot for even counts (4096 bytes) | slot for odd counts (4096 bytes) |
//! slot: | BLAKE3 of the record (32 bytes) | record in postcard: count, origin of the file | zeros |
//! ```
//!
//! The file is named `log-RANDOM.mark`, and gets a new name from time to time. An old copy that is
//! written over the folder therefore leaves a second mark, or a mark with another origin.

use std::{
    fs::{self, File},
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use super::{origin::Origin, space::Space};
use crate::openraft::format::postcard;
use crate::random::random;

/// The open mark of a log.
pub(crate) struct Mark {
    path: PathBuf,
    file: File,
    origin: Origin,
    space: Space,
    transactions: u64,
    renamed: Option<Instant>,
}

impl Mark {
    /// Returns whether a log with this number of transactions contains all acknowledged ones.
    pub(crate) fn confirms(folder: &Path, transactions: u64) -> io::Result<bool> {
        Ok(match &find(folder)?[..] {
            // Earlier releases neither count transactions nor write a mark.
            [] => transactions == 0,
            [path] => acknowledged(path).is_some_and(|count| count <= transactions),
            _ => false,
        })
    }

    /// Opens the mark of a log whose transactions are on the disk. Replaces marks that do not
    /// confirm the log, so the log must have recorded that. The caller syncs the folder.
    pub(crate) fn open(folder: &Path, transactions: u64, space: &Space) -> io::Result<Self> {
        let found = find(folder)?;
        let kept = Self::confirms(folder, transactions)?.then(|| found.first());
        let kept = kept.flatten();
        let path = kept.cloned().unwrap_or_else(|| folder.join(DRAFT));
        if kept.is_none() {
            // An interrupted start may have left a draft.
            let _ = fs::remove_file(&path);
        }
        let mut options = File::options();
        options.write(true).create_new(kept.is_none());
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut mark = Self {
            file: space.write(&path, || options.open(&path))?,
            origin: Origin::of(&path)?,
            path,
            space: space.clone(),
            transactions,
            renamed: None,
        };
        if kept.is_none() {
            // If root recovers the folder, the user of the node must be able to open the mark.
            #[cfg(unix)]
            {
                use std::os::unix::fs::{MetadataExt as _, fchown};
                let _ = fchown(&mark.file, Some(fs::metadata(folder)?.uid()), None);
            }
            mark.write(transactions + 1, transactions.saturating_sub(1))?;
            mark.write(transactions, transactions)?;
            found.iter().try_for_each(fs::remove_file)?;
            mark.rename()?;
        } else if transactions > 0 {
            // After a crash, the member can acknowledge entries that the mark does not cover yet.
            mark.write(transactions, transactions)?;
        }
        Ok(mark)
    }

    /// Returns the count that the next transaction must store in the log.
    pub(crate) const fn next_count(&self) -> u64 {
        self.transactions + 1
    }

    /// Records that the next transaction is on the disk.
    pub(crate) fn advance(&mut self) -> io::Result<()> {
        self.transactions += 1;
        if self.renamed.is_none_or(|at| at.elapsed() >= NAME_LIFETIME) {
            // The mark is valid under both names. So the folder needs no sync, and a full disk,
            // on which renaming can fail, need not stop the log.
            self.renamed = self.rename().ok().map(|()| Instant::now());
        }
        self.write(self.transactions, self.transactions)
    }

    /// Writes a count to the even or the odd slot, and syncs the file.
    fn write(&self, slot: u64, count: u64) -> io::Result<()> {
        let mut bytes = [0; SLOT_BYTES];
        let (hash, record) = bytes.split_at_mut(blake3::OUT_LEN);
        let record = postcard::to_slice(&(count, self.origin), record).map_err(io::Error::other)?;
        hash.copy_from_slice(blake3::hash(record).as_bytes());
        let mut file = &self.file;
        self.space.write(&self.path, || {
            file.seek(SeekFrom::Start(slot % 2 * SLOT_BYTES as u64))?;
            file.write_all(&bytes)
        })?;
        self.space.watch(&self.path, || file.sync_data())
    }

    fn rename(&mut self) -> io::Result<()> {
        let name = format!("{PREFIX}{:016x}{SUFFIX}", random());
        let path = self.path.with_file_name(name);
        fs::rename(&self.path, &path)?;
        self.path = path;
        Ok(())
    }
}

fn find(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut marks = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        let text = name.to_string_lossy();
        if text.starts_with(PREFIX) && text.ends_with(SUFFIX) {
            marks.push(folder.join(name));
        }
    }
    Ok(marks)
}

/// Returns an upper bound for the number of acknowledged transactions, if the mark provides one.
fn acknowledged(path: &Path) -> Option<u64> {
    let current = Origin::of(path).ok()?;
    let mut slots = [[0; SLOT_BYTES]; 2];
    let mut file = File::open(path).ok()?;
    file.read_exact(slots.as_flattened_mut()).ok()?;
    let counts = slots.map(|slot| {
        let (hash, rest) = slot.split_at(blake3::OUT_LEN);
        let ((count, origin), zeros) = postcard::take_from_bytes::<(u64, Origin)>(rest).ok()?;
        let record = &rest[..rest.len() - zeros.len()];
        (blake3::hash(record) == *hash && origin.is_same(&current)).then_some(count)
    });
    match counts {
        [Some(even), Some(odd)] => Some(even.max(odd)),
        // The other slot may have had the next count. If a power failure has torn that slot, the
        // log contains the transaction.
        [Some(count), None] | [None, Some(count)] => count.checked_add(1),
        [None, None] => None,
    }
}

const PREFIX: &str = "log-";
const SUFFIX: &str = ".mark";
/// Name of a mark until it is complete.
const DRAFT: &str = "mark.new";
/// Each slot has a block of its own, so that a torn write cannot damage the other slot.
const SLOT_BYTES: usize = 4096;
/// Minimum time between two renames, which cost a commit of the file system's journal.
const NAME_LIFETIME: Duration = Duration::from_secs(1);
