//! [`SnapshotFile`]: file format of snapshots. A file is written under a temporary name and then renamed. Its checksum is verified before
//! its content is used.
//!
//! ```text
//!  8 bytes    "BLXSNAP1"
//!  4          length of the meta, big endian
//!  ..         the meta, in postcard
//!  repeated   4 length of key, key, 4 length of value, value
//!  4          0xffff_ffff: no more pairs
//!  32         BLAKE3 of all before
//! ```

use std::{
    fmt,
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use blixard_services::{paced_file::PacedFile, private_files};
use serde::{Serialize, de::DeserializeOwned};

use super::format::postcard;

/// Snapshot in a file. The file stays readable as long as a clone of this value exists, even after a newer snapshot has replaced it.
///
/// The snapshot of an application's own state machine can have any content. [`id`](Self::id), [`meta`](Self::meta) and
/// [`verify`](Self::verify) apply only to the snapshots of [`StateStore`](super::StateStore).
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    path: Arc<Path>,
    /// Kept open, so that deleting the file does not interrupt readers.
    file: Arc<Content>,
}

enum Content {
    File(File),
    Memory(Vec<u8>),
}

impl Content {
    fn read_once(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        match self {
            Self::File(file) => read_once(file, buffer, offset),
            Self::Memory(bytes) => (&bytes[offset.min(bytes.len() as u64) as usize..]).read(buffer),
        }
    }
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) => file.fmt(f),
            Self::Memory(bytes) => write!(f, "{} bytes", bytes.len()),
        }
    }
}

impl SnapshotFile {
    /// Opens a snapshot without verifying its content.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be opened.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path.as_ref();
        Ok(Self {
            path: path.into(),
            file: Arc::new(Content::File(File::open(path)?)),
        })
    }

    pub(super) fn of_file(file: File) -> Self {
        Self {
            path: Path::new("").into(),
            file: Arc::new(Content::File(file)),
        }
    }

    pub(super) fn of_bytes(bytes: Vec<u8>) -> Self {
        Self {
            path: Path::new("").into(),
            file: Arc::new(Content::Memory(bytes)),
        }
    }

    pub(super) fn has_our_format(&self) -> io::Result<bool> {
        let mut start = [0; MAGIC.len()];
        self.read_at(&mut start, 0)?;
        Ok(start == MAGIC)
    }

    /// Returns the path at which the file was opened. The file may be deleted by now: read it with [`read_at`](Self::read_at).
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the size of the file, in bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if the size cannot be determined.
    pub fn len_bytes(&self) -> io::Result<u64> {
        Ok(match &*self.file {
            Content::File(file) => file.metadata()?.len(),
            Content::Memory(bytes) => bytes.len() as u64,
        })
    }

    /// Reads up to `buffer.len()` bytes at an offset. Returns fewer bytes only at the end of the file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self
                .file
                .read_once(&mut buffer[filled..], offset + filled as u64)
            {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    /// Copies the file to `path`, with a hard link if possible, and syncs the copy.
    pub(super) fn copy_to(&self, path: &Path) -> io::Result<()> {
        if fs::hard_link(&self.path, path).is_ok() {
            let linked = File::open(path)?;
            // The path may refer to another file by now.
            if linked.metadata()?.len() == self.len_bytes()?
                && Self::open(path)?.id()? == self.id()?
            {
                return linked.sync_all();
            }
            fs::remove_file(path)?;
        }
        let mut copy = PacedFile::new(private_files::create_file(path)?);
        let mut buffer = vec![0; BUFFER_BYTES];
        let mut offset = 0;
        loop {
            let read = self.read_at(&mut buffer, offset)?;
            copy.write_all(&buffer[..read])?;
            offset += read as u64;
            if read < buffer.len() {
                return copy.get_ref().sync_all();
            }
        }
    }

    /// Returns the id of the snapshot, which is the checksum at the end of the file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be read.
    pub fn id(&self) -> io::Result<String> {
        let mut checksum = [0; blake3::OUT_LEN];
        let end = self.len_bytes()?.saturating_sub(blake3::OUT_LEN as u64);
        self.read_at(&mut checksum, end)?;
        Ok(blake3::Hash::from_bytes(checksum).to_hex().to_string())
    }

    /// Reads the metadata without verifying the checksum.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is not a snapshot.
    pub fn meta<T: DeserializeOwned>(&self) -> io::Result<T> {
        postcard::from_bytes(&Reader::new(self)?.head()?).map_err(invalid)
    }

    /// Reads the whole file and verifies the checksum.
    ///
    /// # Errors
    ///
    /// Returns `InvalidData` if the file is damaged.
    pub fn verify(&self) -> io::Result<()> {
        self.read(|_, _| Ok(()))
    }

    /// Calls `each` for every pair. The pairs are valid only if this method succeeds, because the checksum is verified at the end.
    ///
    /// # Errors
    ///
    /// Returns `InvalidData` if the file is damaged, and the errors of `each`.
    pub(super) fn read(
        &self,
        mut each: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut reader = Reader::new(self)?;
        reader.head()?;
        while let Some((key, value)) = reader.pair()? {
            each(&key, &value)?;
        }
        reader.finish()
    }
}

/// Writes a snapshot to a temporary file. [`finish`](Self::finish) renames the file. Dropping the writer earlier deletes it.
pub(super) struct SnapshotWriter {
    encoder: SnapshotEncoder<BufWriter<PacedFile>>,
    temporary: TemporaryFile,
}

impl SnapshotWriter {
    pub(super) fn create(temporary: PathBuf, meta: &impl Serialize) -> io::Result<Self> {
        let file = PacedFile::new(private_files::create_file(&temporary)?);
        let temporary = TemporaryFile(Some(temporary));
        let out = BufWriter::with_capacity(BUFFER_BYTES, file);
        Ok(Self {
            encoder: SnapshotEncoder::new(out, meta)?,
            temporary,
        })
    }

    pub(super) fn pair(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.encoder.pair(key, value)
    }

    /// Completes the file and renames it to `place`. File and name are synced to the disk.
    pub(super) fn finish(mut self, place: &Path) -> io::Result<SnapshotFile> {
        self.encoder.end()?;
        self.encoder.out.flush()?;
        self.encoder.out.get_ref().get_ref().sync_all()?;
        let Some(temporary) = self.temporary.0.take() else {
            return Err(io::Error::other("the snapshot is already finished"));
        };
        put_in_place(&temporary, place)?;
        SnapshotFile::open(place)
    }
}

/// Encodes a snapshot in the format of the file.
pub(super) struct SnapshotEncoder<W> {
    pub(super) out: W,
    hasher: blake3::Hasher,
}

impl<W: Write> SnapshotEncoder<W> {
    pub(super) fn new(out: W, meta: &impl Serialize) -> io::Result<Self> {
        let mut this = Self {
            out,
            hasher: blake3::Hasher::new(),
        };
        this.write(MAGIC)?;
        this.block(&postcard::to_vec(meta).map_err(invalid)?)?;
        Ok(this)
    }

    pub(super) fn pair(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.block(key)?;
        self.block(value)
    }

    /// Writes the end marker and the checksum.
    pub(super) fn end(&mut self) -> io::Result<()> {
        self.write(&END.to_be_bytes())?;
        let checksum = self.hasher.finalize();
        self.out.write_all(checksum.as_bytes())
    }

    fn block(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = u32::try_from(bytes.len())
            .ok()
            .filter(|length| *length != END)
            .ok_or_else(|| invalid("a key or value of 4 GiB or more"))?;
        self.write(&length.to_be_bytes())?;
        self.write(bytes)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.out.write_all(bytes)
    }
}

/// Renames a file that is already synced, and syncs the new name.
pub(super) fn put_in_place(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_folder_of(to)
}

/// Syncs the folder of a file, which makes its name durable.
pub(super) fn sync_folder_of(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    if let Some(folder) = path.parent() {
        File::open(folder)?.sync_all()?;
    }
    #[cfg(not(unix))]
    let _ = path;
    Ok(())
}

/// File that is deleted on drop, unless its path was taken out.
struct TemporaryFile(Option<PathBuf>);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            let _ = fs::remove_file(path);
        }
    }
}

struct Reader {
    input: BufReader<FileCursor>,
    hasher: blake3::Hasher,
    /// Number of unread bytes, which limits all lengths in the file.
    remaining_bytes: u64,
}

impl Reader {
    fn new(file: &SnapshotFile) -> io::Result<Self> {
        let remaining_bytes = file.len_bytes()?;
        let input = FileCursor {
            file: Arc::clone(&file.file),
            at: 0,
        };
        Ok(Self {
            input: BufReader::with_capacity(BUFFER_BYTES, input),
            hasher: blake3::Hasher::new(),
            remaining_bytes,
        })
    }

    fn head(&mut self) -> io::Result<Vec<u8>> {
        if self.take(MAGIC.len())? != MAGIC {
            return Err(invalid(
                "the file is not a snapshot, or has an unsupported version",
            ));
        }
        let length = self.length()?;
        self.take(length as usize)
    }

    fn pair(&mut self) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let length = self.length()?;
        if length == END {
            return Ok(None);
        }
        let key = self.take(length as usize)?;
        let length = self.length()?;
        Ok(Some((key, self.take(length as usize)?)))
    }

    fn finish(mut self) -> io::Result<()> {
        let expected = self.hasher.finalize();
        if self.remaining_bytes != blake3::OUT_LEN as u64
            || self.take(blake3::OUT_LEN)? != expected.as_bytes()
        {
            return Err(invalid(
                "the snapshot is damaged: its checksum does not match",
            ));
        }
        Ok(())
    }

    fn length(&mut self) -> io::Result<u32> {
        let bytes = self.take(4)?;
        Ok(u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    fn take(&mut self, length: usize) -> io::Result<Vec<u8>> {
        self.remaining_bytes = self
            .remaining_bytes
            .checked_sub(length as u64)
            .ok_or_else(|| invalid("the snapshot is damaged: it ends too early"))?;
        let mut bytes = vec![0; length];
        self.input.read_exact(&mut bytes)?;
        self.hasher.update(&bytes);
        Ok(bytes)
    }
}

/// Reader with its own position, so that several readers can share the file.
struct FileCursor {
    file: Arc<Content>,
    at: u64,
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_once(buffer, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

#[cfg(unix)]
fn read_once(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    std::os::unix::fs::FileExt::read_at(file, buffer, offset)
}

#[cfg(windows)]
fn read_once(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    std::os::windows::fs::FileExt::seek_read(file, buffer, offset)
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

const MAGIC: &[u8] = b"BLXSNAP1";
/// End marker in place of the length of a key.
const END: u32 = u32::MAX;
const BUFFER_BYTES: usize = 256 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn folder() -> PathBuf {
        static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
        let next = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let folder =
            std::env::temp_dir().join(format!("blixard-snapshot-{}-{next}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        folder
    }

    fn written(folder: &Path) -> SnapshotFile {
        let mut writer = SnapshotWriter::create(folder.join("tmp"), &(7_u64, "meta")).unwrap();
        writer.pair(b"a", b"1").unwrap();
        writer.pair(b"", &vec![3; 300_000]).unwrap();
        writer.finish(&folder.join("snapshot")).unwrap()
    }

    #[test]
    fn a_written_snapshot_can_be_read() {
        let folder = folder();
        let file = written(&folder);
        assert!(!folder.join("tmp").exists());
        assert_eq!(
            file.meta::<(u64, String)>().unwrap(),
            (7, "meta".to_owned())
        );
        let mut pairs = Vec::new();
        // The file is deleted while it is read, as when a newer snapshot replaces it.
        fs::remove_file(file.path()).unwrap();
        file.read(|key, value| {
            pairs.push((key.to_vec(), value.len()));
            Ok(())
        })
        .unwrap();
        assert_eq!(pairs, [(b"a".to_vec(), 1), (Vec::new(), 300_000)]);
    }

    #[test]
    fn all_damage_is_detected() {
        let folder = folder();
        let whole = fs::read(written(&folder).path()).unwrap();
        let check = |name: &str, bytes: &[u8]| {
            let path = folder.join("damaged");
            fs::write(&path, bytes).unwrap();
            let error = SnapshotFile::open(&path).unwrap().verify().unwrap_err();
            assert!(
                matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                ),
                "{name}: {error}"
            );
        };
        for at in (0..whole.len())
            .step_by(997)
            .chain(0..40)
            .chain(whole.len() - 40..whole.len())
        {
            let mut flipped = whole.clone();
            flipped[at] ^= 1;
            check(&format!("bit {at}"), &flipped);
            check(&format!("cut at {at}"), &whole[..at]);
        }
        for damaged in [
            &whole[..whole.len() - 1],
            &whole[..20],
            &[],
            &vec![0; whole.len()],
        ] {
            let path = folder.join("damaged");
            fs::write(&path, damaged).unwrap();
            let snapshot = SnapshotFile::open(&path).unwrap();
            snapshot.verify().unwrap_err();
        }
        SnapshotFile::open(folder.join("snapshot"))
            .unwrap()
            .verify()
            .unwrap();
        let mut longer = whole.clone();
        longer.push(0);
        check("longer", &longer);
    }

    #[test]
    fn an_unfinished_snapshot_is_deleted() {
        let folder = folder();
        let mut writer = SnapshotWriter::create(folder.join("tmp"), &0_u8).unwrap();
        writer.pair(b"a", b"1").unwrap();
        drop(writer);
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
    }
}
