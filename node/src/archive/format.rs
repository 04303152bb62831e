//! Format of backups: a tar archive, which `tar` and `b3sum --check` can read as well.
//!
//! ```text
//! backup.toml        format of the backup, first release that reads it, name of the cluster, and time
//! state.snapshot     replicated data
//! nodes/ID/machines.redb          records of a node's machines
//! nodes/ID/run/UUID/              overlays (`diskN.qcow2`) and writable files (`fileN`) of a machine
//! nodes/ID/files/NAME             kernels, initrds and read-only disks
//! nodes/ID/images/HASH/content    base images, with their names and readers in `item`
//! omitted.txt        nodes, machines and snapshots that were left out; earlier releases lack it
//! BLAKE3SUMS         checksum and path of each file before
//! ```

use std::{
    fmt::Write as _,
    fs::File,
    io::{self, BufReader, Read, Seek as _, SeekFrom},
    path::{Component, Path},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rcgen::date_time_ymd;
use serde::Deserialize;
use tar::{Archive, EntryType, Header};

use super::sink::Sink;
use crate::quoted::quoted;

/// Description of a backup: its first file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Description {
    /// Name of the cluster.
    pub cluster: String,
    /// Time at which the backup began, in the format of RFC 3339.
    pub created: toml::value::Datetime,
}

/// Returns the text of [`DESCRIPTION`] for a backup that begins now.
#[must_use]
pub(crate) fn describe(cluster: &str) -> String {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let seconds = since.unwrap_or_default().as_secs();
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    format!(
        "format = {FORMAT}\nrelease = \"{RELEASE}\"\ncluster = {}\ncreated = {:04}-{:02}-{:02}T{:02}:{:02}:{:02}Z\n",
        quoted(cluster),
        now.year(),
        u8::from(now.month()),
        now.day(),
        now.hour(),
        now.minute(),
        now.second()
    )
}

/// Writes an archive. The file appears under its name when it is complete.
#[derive(Debug)]
pub(crate) struct ArchiveWriter {
    out: Sink,
    /// Content of [`SUMS`].
    sums: String,
    current: Option<Current>,
}

/// File that is being written to an archive.
#[derive(Debug)]
struct Current {
    path: String,
    /// Written again when the size is known.
    header: Header,
    /// Position of the header in the archive.
    offset: u64,
    hasher: blake3::Hasher,
}

impl ArchiveWriter {
    /// Creates an archive, which only the current user can read. The path `-` is standard output.
    ///
    /// # Errors
    ///
    /// Returns an error if the file exists or cannot be written.
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        Ok(Self {
            out: Sink::create(path)?,
            sums: String::new(),
            current: None,
        })
    }

    /// Begins a file. Its data follows.
    ///
    /// # Errors
    ///
    /// Returns an error if the data of the previous file is incomplete, if the path is invalid, or if the disk is full.
    pub(crate) fn begin(&mut self, path: &str) -> io::Result<()> {
        if let Some(Current { path, .. }) = &self.current {
            return Err(damaged(&format!(
                "the node has sent only a part of {path:?}"
            )));
        }
        check_path(Path::new(path))?;
        let mut header = Header::new_gnu();
        header.set_path(path)?;
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o600);
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        header.set_mtime(since.unwrap_or_default().as_secs());
        let offset = self.out.size_bytes();
        self.out.write_all(header.as_bytes())?;
        self.current = Some(Current {
            path: path.to_owned(),
            header,
            offset,
            hasher: blake3::Hasher::new(),
        });
        Ok(())
    }

    /// Writes data of the current file.
    ///
    /// # Errors
    ///
    /// Returns an error if no file has begun, or if the disk is full.
    pub(crate) fn data(&mut self, data: &[u8]) -> io::Result<()> {
        let current = self.current.as_mut().ok_or_else(no_file)?;
        current.hasher.update(data);
        self.out.write_all(data)
    }

    /// Completes the current file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file has another size than `size_bytes`, or if the disk is full.
    pub(crate) fn end(&mut self, size_bytes: u64) -> io::Result<()> {
        let mut current = self.current.take().ok_or_else(no_file)?;
        let received = current.hasher.count();
        if received != size_bytes {
            return Err(damaged(&format!(
                "{:?} has {size_bytes} bytes, but the node has sent {received}",
                current.path
            )));
        }
        let padding = size_bytes.next_multiple_of(BLOCK_BYTES) - size_bytes;
        self.out
            .write_all(&[0; BLOCK_BYTES as usize][..padding as usize])?;
        current.header.set_size(size_bytes);
        current.header.set_cksum();
        self.out
            .end_file(current.offset, current.header.as_bytes())?;
        let hash = current.hasher.finalize().to_hex();
        let _ = writeln!(self.sums, "{hash}  {}", current.path);
        Ok(())
    }

    /// Completes the archive, and syncs it to the disk. Returns its size in bytes.
    ///
    /// # Errors
    ///
    /// Returns an error if the last file is incomplete or if the disk is full.
    pub(crate) fn finish(mut self) -> io::Result<u64> {
        let sums = std::mem::take(&mut self.sums);
        self.begin(SUMS)?;
        self.data(sums.as_bytes())?;
        self.end(sums.len() as u64)?;
        self.out.write_all(&[0; END_BYTES as usize])?;
        self.out.finish()?;

        Ok(self.out.size_bytes())
    }
}

fn no_file() -> io::Error {
    damaged("the node has sent data without the name of a file")
}

/// Reads a whole archive, and calls `each` for its files, with their paths and sizes. The content is valid only if this function succeeds,
/// because the checksums are at the end.
///
/// # Errors
///
/// Returns `InvalidData` with the problem if the archive is incomplete, was changed, or has a newer format, and the errors of `each`.
pub(crate) fn read(
    path: &Path,
    mut each: impl FnMut(&Path, u64, &mut dyn Read) -> io::Result<()>,
) -> io::Result<Description> {
    let failed =
        |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    read_all(path, &mut each).map_err(failed)
}

fn read_all(
    path: &Path,
    each: &mut dyn FnMut(&Path, u64, &mut dyn Read) -> io::Result<()>,
) -> io::Result<Description> {
    let file = File::open(path)?;
    let mut archive = Archive::new(BufReader::with_capacity(BUFFER_BYTES, &file));
    let (mut sums, mut description, mut complete) = (String::new(), None, None);
    for entry in archive.entries()? {
        let entry = entry.map_err(|error| match description {
            Some(_) => incomplete(&error),
            None => damaged("the file is not a backup, or its beginning is damaged"),
        })?;
        if complete.is_some() {
            return Err(damaged("files were added to the backup"));
        }
        let name = entry.path()?.into_owned();
        check_path(&name)?;
        if entry.header().entry_type() != EntryType::Regular {
            return Err(damaged(
                "the file is not a backup: it contains more than files",
            ));
        }
        let (size_bytes, begin) = (entry.size(), entry.raw_file_position());
        let mut entry = Hashing {
            inner: entry,
            hasher: blake3::Hasher::new(),
        };
        if name == Path::new(SUMS) {
            let mut found = String::new();
            entry
                .read_to_string(&mut found)
                .map_err(|error| incomplete(&error))?;
            check_sums(&sums, &found)?;
            complete = Some(begin + size_bytes.next_multiple_of(BLOCK_BYTES));
            continue;
        }
        if description.is_none() {
            if name != Path::new(DESCRIPTION) {
                return Err(damaged("the file is not a backup of a cluster"));
            }
            let mut text = String::new();
            let mut limited = (&mut entry).take(MAX_DESCRIPTION_BYTES);
            limited
                .read_to_string(&mut text)
                .map_err(|error| incomplete(&error))?;
            description = Some(parse(&text)?);
        } else {
            each(&name, size_bytes, &mut entry)?;
        }
        let rest = io::copy(&mut entry, &mut io::sink());
        rest.map_err(|error| incomplete(&error))?;
        let _ = writeln!(
            sums,
            "{}  {}",
            entry.hasher.finalize().to_hex(),
            name.display()
        );
    }
    let (Some(description), Some(end)) = (description, complete) else {
        return Err(damaged("the backup is incomplete: its end is missing"));
    };
    // The archive ends with zeros. `tar` may have written more of them.
    let (mut file, mut rest) = (&file, Vec::new());
    file.seek(SeekFrom::Start(end))?;
    file.take(MAX_END_BYTES).read_to_end(&mut rest)?;
    if rest.len() < END_BYTES as usize {
        return Err(damaged("the backup is incomplete: its end is missing"));
    }
    if rest.iter().any(|byte| *byte != 0) {
        return Err(damaged("data was added to the backup"));
    }
    Ok(description)
}

fn check_sums(computed: &str, found: &str) -> io::Result<()> {
    if computed == found {
        return Ok(());
    }
    let changed = computed
        .lines()
        .find(|line| !found.lines().any(|it| it == *line));
    let changed = changed.and_then(|line| line.split_once("  "));
    Err(damaged(&match changed {
        Some((_, file)) => format!("{file:?} was changed after the backup: use another backup"),
        None => "files are missing in the backup: use another backup".to_owned(),
    }))
}

fn parse(text: &str) -> io::Result<Description> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
        release: String,
    }
    let is_broken = |_| damaged("the backup is damaged: backup.toml cannot be read");
    let Format { format, release } = toml::from_str(text).map_err(is_broken)?;
    if format > FORMAT {
        return Err(damaged(&format!(
            "the backup has the format {format}, and this release reads formats up to {FORMAT}: install release {release} or later"
        )));
    }
    toml::from_str(text).map_err(is_broken)
}

/// Checks that a path stays below the folder to which an archive is extracted.
pub(crate) fn check_path(path: &Path) -> io::Result<()> {
    let is_normal = |part| matches!(part, Component::Normal(_));
    if path
        .to_str()
        .is_some_and(|it| !it.is_empty() && !it.contains('\n'))
        && path.components().all(is_normal)
    {
        return Ok(());
    }
    Err(damaged(&format!(
        "{path:?} is not a valid path in a backup"
    )))
}

fn incomplete(error: &io::Error) -> io::Error {
    damaged(&format!("the backup is incomplete or damaged: {error}"))
}

fn damaged(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// Computes the hash of everything that is read.
struct Hashing<R> {
    inner: R,
    hasher: blake3::Hasher,
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.hasher.update(&buffer[..read]);
        Ok(read)
    }
}

/// Returns the path of a base image in the folder of a node.
pub(crate) fn image_path(hash: &str) -> String {
    format!("{IMAGES}/{hash}/content")
}

/// Returns the path of a file that machines only read, in the folder of a node.
pub(crate) fn file_path(name: &str) -> String {
    // A header of tar holds a path of 100 bytes.
    match name.len() <= 64
        && name
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"._-+".contains(&it))
    {
        true => format!("files/{name}"),
        false => format!(
            "files/={:.32}",
            blake3::hash(name.as_bytes()).to_hex().as_str()
        ),
    }
}

/// Name of the folder with the base images, in the folder of a node. Each is an item of the trash.
pub(crate) const IMAGES: &str = "images";
/// Name of the first file.
pub(crate) const DESCRIPTION: &str = "backup.toml";
/// Name of the file with the replicated data.
pub(crate) const STATE: &str = "state.snapshot";
/// Name of the file with the records of the machines, in the folder of a node.
pub(crate) const RECORDS: &str = "machines.redb";
/// Name of the file with one line for each omission that the records do not show.
pub(crate) const OMITTED: &str = "omitted.txt";
/// File in a restored data folder, with the user and the archive. The node logs and deletes it.
pub(crate) const RESTORED: &str = "restored";

/// File in a data folder that has only a part of its backup.
pub(crate) const RESTORING: &str = "restoring";

/// Name of the last file.
const SUMS: &str = "BLAKE3SUMS";
const FORMAT: u32 = 1;
/// First release that reads the format.
const RELEASE: &str = "0.1.0";
const MAX_DESCRIPTION_BYTES: u64 = 64 << 10;
const BUFFER_BYTES: usize = 128 << 10;
const BLOCK_BYTES: u64 = 512;
/// Zeros at the end of an archive.
const END_BYTES: u64 = 2 * BLOCK_BYTES;
const MAX_END_BYTES: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, path::PathBuf};

    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str) -> Self {
            let name = format!("blixard-archive-{name}-{}", std::process::id());
            let path = std::env::temp_dir().join(name);
            let _ = fs::remove_dir_all(&path);
            fs::create_dir(&path).unwrap();
            Self(path)
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn written(path: &Path, description: &str) {
        let mut archive = ArchiveWriter::create(path).unwrap();
        archive.begin(DESCRIPTION).unwrap();
        archive.data(description.as_bytes()).unwrap();
        archive.end(description.len() as u64).unwrap();
        archive.begin(STATE).unwrap();
        archive.data(&[1; 300]).unwrap();
        archive.data(&[2; 400]).unwrap();
        archive.end(700).unwrap();
        archive.begin("nodes/1/machines.redb").unwrap();
        archive.end(0).unwrap();
        archive.finish().unwrap();
    }

    #[test]
    fn a_backup_can_be_read_and_all_damage_is_found() {
        let folder = Folder::new("damage");
        let path = folder.0.join("backup.tar");
        written(&path, &describe("a \"b\"\nformat = 7"));
        let mut files = Vec::new();
        let description = read(&path, |path, size, data| {
            let mut bytes = Vec::new();
            data.read_to_end(&mut bytes)?;
            assert_eq!(bytes.len() as u64, size);
            files.push((path.display().to_string(), size));
            Ok(())
        });
        assert_eq!(description.unwrap().cluster, "a \"b\"\nformat = 7");
        let expected = [
            (STATE.to_owned(), 700),
            ("nodes/1/machines.redb".to_owned(), 0),
        ];
        assert_eq!(files, expected);
        assert_eq!(fs::read_dir(&folder.0).unwrap().count(), 1);

        let whole = fs::read(&path).unwrap();
        let check = |what: &str, bytes: &[u8]| {
            let path = folder.0.join("damaged.tar");
            fs::write(&path, bytes).unwrap();
            let error = read(&path, |_, _, _| Ok(())).expect_err(what);
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{what}: {error}");
            assert!(error.to_string().contains("damaged.tar: "), "{error}");
        };
        for at in (0..whole.len())
            .step_by(61)
            .chain(whole.len() - 4..whole.len())
        {
            check(&format!("cut at {at}"), &whole[..at]);
            check(&format!("cut at {at} and filled"), &{
                let mut filled = whole[..at].to_vec();
                filled.resize(whole.len() + 512, 0xff);
                filled
            });
        }
        let state = whole.iter().position(|byte| *byte == 1).unwrap();
        let mut changed = whole.clone();
        changed[state + 5] = 9;
        check("a changed file", &changed);
        check("two backups", &[&whole[..], &whole].concat());
    }

    #[test]
    fn an_incomplete_file_leaves_no_archive() {
        let folder = Folder::new("incomplete");
        for announced in [None, Some(2), Some(4)] {
            let mut archive = ArchiveWriter::create(&folder.0.join("b.tar")).unwrap();
            archive.begin(STATE).unwrap();
            archive.data(&[1; 3]).unwrap();
            let ended = announced.map_or(Ok(()), |size_bytes| archive.end(size_bytes));
            let error = ended.and_then(|()| archive.finish()).unwrap_err();
            assert!(error.to_string().contains(STATE), "{error}");
            assert_eq!(fs::read_dir(&folder.0).unwrap().count(), 0);
        }
    }

    #[test]
    fn newer_and_foreign_archives_are_refused() {
        let folder = Folder::new("newer");
        let path = folder.0.join("newer.tar");
        written(&path, "format = 2\nrelease = \"0.9.0\"\n");
        let error = read(&path, |_, _, _| Ok(())).unwrap_err().to_string();
        assert!(error.contains("install release 0.9.0 or later"), "{error}");

        for path in ["../a", "/a", "", "a/../../b"] {
            let mut archive = ArchiveWriter::create(&folder.0.join("b.tar")).unwrap();
            archive.begin(path).unwrap_err();
        }
        let error = ArchiveWriter::create(&path).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        let first = ArchiveWriter::create(&folder.0.join("b.tar")).unwrap();
        let error = ArchiveWriter::create(&folder.0.join("b.tar")).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ResourceBusy);
        first.finish().unwrap();
        fs::remove_file(folder.0.join("b.tar")).unwrap();
        assert_eq!(fs::read_dir(&folder.0).unwrap().count(), 1);
    }
}
