//! [`DataFolder`]: the identity of a node's data folder, in text that a person can read, and a lock that keeps other processes out.

use std::{
    ffi::OsStr,
    fs::{self, File, TryLockError},
    hash::{BuildHasher as _, RandomState},
    io::{self, Read as _, Write as _},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use crate::private_files;

/// Repeats an attempt to take a lock, for two seconds.
///
/// The locks of a killed daemon outlive it in a child that has not executed its program yet.
pub(crate) fn patiently<T, E>(
    attempt: impl Fn() -> Result<T, E>,
    is_locked: impl Fn(&E) -> bool,
) -> Result<T, E> {
    for _ in 0..100 {
        match attempt() {
            Err(error) if is_locked(&error) => thread::sleep(Duration::from_millis(20)),
            result => return result,
        }
    }
    attempt()
}

/// Data folder of a member of a cluster. Other processes cannot open the folder until this value is dropped.
///
/// The file `identity` in the folder contains the cluster, the member and a random id. The records of machines and images contain the same
/// id, so that a file from another folder is refused.
#[derive(Debug)]
pub struct DataFolder {
    path: PathBuf,
    id: String,
    /// The file `identity`, which is locked.
    _identity: File,
}

impl DataFolder {
    /// Opens the data folder of a member. The folder and its identity are created if they do not exist. The folder of a release without
    /// identities gets one.
    ///
    /// # Errors
    ///
    /// Returns an error with the path, the problem and the remedy, and changes nothing, if
    ///
    /// - the folder belongs to another member or cluster, or its identity is damaged or has a newer format (`InvalidData`),
    /// - another process uses the folder (`ResourceBusy`),
    /// - the path begins or ends with white space (`InvalidInput`),
    /// - the folder cannot be read or written.
    pub fn open(path: impl AsRef<Path>, cluster: &str, member: u64) -> io::Result<Self> {
        let path = path.as_ref();
        check_path(path)?;
        let failed = |error: io::Error| {
            let why = format!("the data folder {} cannot be used: {error}", path.display());
            io::Error::new(error.kind(), why)
        };
        private_files::create_folder(path).map_err(failed)?;
        let (identity, new) = (path.join(IDENTITY), path.join(NEW));
        loop {
            let is_new = !identity.try_exists().map_err(failed)?;
            let mut file = open(if is_new { &new } else { &identity }, is_new).map_err(failed)?;
            match patiently(
                || file.try_lock(),
                |it| matches!(it, TryLockError::WouldBlock),
            ) {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => {
                    let why = format!(
                        "the data folder {} is used by another process: stop that process, or use another folder",
                        path.display()
                    );
                    return Err(io::Error::new(io::ErrorKind::ResourceBusy, why));
                }
                Err(TryLockError::Error(error)) => return Err(failed(error)),
            }
            let id = if !is_new {
                let found = read(&identity)?;
                found.check(&identity, cluster, member)?;
                found.id
            } else if identity.exists() {
                // Another process has created the identity and has ended since.
                let _ = fs::remove_file(&new);
                continue;
            } else {
                // The lock stays with the file when it is renamed, so only one process creates the identity, and it is always complete.
                let id = random_id();
                let created = file
                    .set_len(0)
                    .and_then(|()| file.write_all(text(cluster, member, &id).as_bytes()))
                    .and_then(|()| file.sync_all())
                    .and_then(|()| fs::rename(&new, &identity))
                    .and_then(|()| File::open(path)?.sync_all());
                created.map_err(failed)?;
                id
            };
            return Ok(Self {
                path: path.to_owned(),
                id,
                _identity: file,
            });
        }
    }

    /// Returns the path of the folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the random id of the folder. A copy of the folder has the same id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }
}

/// Returns a text that identifies a file or a folder within its file system. It survives a renaming and a reboot, but no copy.
#[cfg(unix)]
#[doc(hidden)]
#[must_use]
pub fn file_identity(file: &fs::Metadata) -> String {
    // File systems give the inode of a deleted file to the next one.
    let born = file
        .created()
        .ok()
        .and_then(|it| it.duration_since(std::time::UNIX_EPOCH).ok());
    format!(
        "{}-{}",
        std::os::unix::fs::MetadataExt::ino(file),
        born.unwrap_or_default().as_nanos()
    )
}

/// Returns the id of the data folder that contains a file, directly or in a subfolder, or `None` if the folder has no identity.
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
pub(crate) fn id_of(file: &Path) -> io::Result<Option<String>> {
    let folders = file.ancestors().skip(1).take(2);
    let mut identities = folders.map(|folder| folder.join(IDENTITY));
    let identity = identities.find(|identity| identity.exists());
    identity.map(|it| Ok(read(&it)?.id)).transpose()
}

/// Content of the file `identity`.
#[derive(Debug, PartialEq, Eq)]
struct Identity {
    /// Name of the cluster, as [`quoted`] writes it.
    cluster: String,
    member: u64,
    id: String,
}

impl Identity {
    fn check(&self, path: &Path, cluster: &str, member: u64) -> io::Result<()> {
        let cluster = quoted(cluster);
        if self.cluster == cluster && self.member == member {
            return Ok(());
        }
        Err(refused(format!(
            "{} says that this data folder belongs to member {} of the cluster {}, but this node is member {member} of the cluster {cluster}: mount the disk of this node, or correct the path of its data folder; nothing was changed",
            path.display(),
            self.member,
            self.cluster
        )))
    }
}

fn text(cluster: &str, member: u64, id: &str) -> String {
    let cluster = quoted(cluster);
    format!(
        "# This data folder belongs to one member of a cluster. Do not change this file.\n\
         format = {FORMAT}\n\
         release = \"{RELEASE}\"\n\
         cluster = {cluster}\n\
         member = {member}\n\
         id = \"{id}\"\n"
    )
}

fn read(path: &Path) -> io::Result<Identity> {
    let shown = path.display();
    let mut text = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_BYTES).read_to_end(&mut text));
    read.map_err(|error| io::Error::new(error.kind(), format!("{shown}: {error}")))?;
    let text = String::from_utf8(text).unwrap_or_default();
    let field = |name: &str| {
        let mut lines = text.lines().filter_map(|line| line.split_once(" = "));
        lines.find_map(|(found, value)| (found == name).then_some(value))
    };
    let string = |name| field(name)?.strip_prefix('"')?.strip_suffix('"');
    let format: Option<u32> = field("format").and_then(|it| it.parse().ok());
    if let Some(format) = format.filter(|format| *format > FORMAT) {
        return Err(refused(format!(
            "{shown} has the format {format}, and this release reads formats up to {FORMAT}: install release {} or later; nothing was changed",
            string("release").unwrap_or("of the node that wrote the file")
        )));
    }
    let identity = || {
        let id = string("id")?;
        let is_id = id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        // The last line is complete only with its end.
        (format.is_some() && is_id && text.ends_with('\n')).then_some(Identity {
            cluster: field("cluster")?.to_owned(),
            member: field("member")?.parse().ok()?,
            id: id.to_owned(),
        })
    };
    identity().ok_or_else(|| {
        refused(format!(
            "{shown} is damaged, so it is unknown to which node this data folder belongs: restore the file from a backup of the whole folder; nothing was changed"
        ))
    })
}

fn check_path(path: &Path) -> io::Result<()> {
    let is_trimmed = |part: &OsStr| {
        let part = part.to_string_lossy();
        part.trim() == part
    };
    if is_trimmed(path.as_os_str()) && path.file_name().is_none_or(is_trimmed) {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidInput,
        format!(
            "the path {path:?} of the data folder begins or ends with white space: correct the path, and rename the folder if its name has white space at an end"
        ),
    ))
}

/// Opens a file for reading and writing, which only the current user can access if it is created.
fn open(path: &Path, create: bool) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(create);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Returns a text in quotes and on one line.
fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for char in text.chars() {
        match char {
            '"' | '\\' => quoted.extend(['\\', char]),
            _ if char.is_control() => quoted.extend(char.escape_unicode()),
            _ => quoted.push(char),
        }
    }
    quoted.push('"');
    quoted
}

fn random_id() -> String {
    let random = || RandomState::new().hash_one(0_u8);
    format!("{:016x}{:016x}", random(), random())
}

fn refused(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

const IDENTITY: &str = "identity";
/// Name of the identity until it is complete.
const NEW: &str = "identity.new";
const FORMAT: u32 = 1;
/// First release that reads the format.
const RELEASE: &str = "0.1.0";
const ID_DIGITS: usize = 32;
const MAX_BYTES: u64 = 64 << 10;

#[cfg(test)]
mod tests {
    use std::{env, process};

    use super::*;

    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str) -> Self {
            let name = format!("blixard-identity-{name}-{}", process::id());
            let path = env::temp_dir().join(name);
            let _ = fs::remove_dir_all(&path);
            Self(path)
        }

        #[track_caller]
        fn check_refused(&self, cluster: &str, member: u64, kind: io::ErrorKind, says: &str) {
            let before = fs::read(self.0.join(IDENTITY)).ok();
            let error = DataFolder::open(&self.0, cluster, member).unwrap_err();
            assert_eq!(error.kind(), kind, "{error}");
            let error = error.to_string();
            assert!(error.contains(self.0.to_str().unwrap()), "{error}");
            assert!(error.contains(says), "{error} does not say {says:?}");
            assert_eq!(fs::read(self.0.join(IDENTITY)).ok(), before);
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn a_folder_belongs_to_one_member_and_is_used_by_one_process() {
        let folder = Folder::new("member");
        // A release without identities has created the folder. A later one was killed while it wrote the identity.
        fs::create_dir_all(&folder.0).unwrap();
        fs::write(folder.0.join(NEW), "# This data").unwrap();
        let cluster = "a \"b\"\nmember = 7";
        let opened = DataFolder::open(&folder.0, cluster, 1).unwrap();
        folder.check_refused(cluster, 1, io::ErrorKind::ResourceBusy, "stop that process");
        let id = opened.id().to_owned();
        drop(opened);
        for (cluster, member) in [(cluster, 7), ("a", 1)] {
            let says = "mount the disk of this node";
            folder.check_refused(cluster, member, io::ErrorKind::InvalidData, says);
        }
        let opened = DataFolder::open(&folder.0, cluster, 1).unwrap();
        assert_eq!((opened.id(), opened.path()), (&*id, &*folder.0));
        let text = fs::read_to_string(folder.0.join(IDENTITY)).unwrap();
        assert!(text.contains("\nmember = 1\n"), "{text}");
        assert!(!folder.0.join(NEW).exists());
    }

    #[test]
    fn a_damaged_identity_is_refused() {
        let folder = Folder::new("damaged");
        drop(DataFolder::open(&folder.0, "a", 1).unwrap());
        let path = folder.0.join(IDENTITY);
        let whole = fs::read(&path).unwrap();
        for length in 0..whole.len() {
            for damaged in [&whole[..length], &vec![0; length]] {
                fs::write(&path, damaged).unwrap();
                folder.check_refused("a", 1, io::ErrorKind::InvalidData, "from a backup");
            }
        }
        let newer = "format = 2\nrelease = \"0.9.0\"\n";
        fs::write(&path, newer).unwrap();
        let says = "install release 0.9.0 or later";
        folder.check_refused("a", 1, io::ErrorKind::InvalidData, says);
        fs::write(&path, &whole).unwrap();
        drop(DataFolder::open(&folder.0, "a", 1).unwrap());
    }

    #[test]
    fn white_space_at_the_ends_of_a_path_is_refused() {
        for path in [
            "/tmp/blixard ",
            " blixard",
            "/tmp/blixard\n",
            "/tmp/blixard /",
        ] {
            let error = DataFolder::open(path, "a", 1).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{error}");
            assert!(!Path::new(path).exists());
        }
    }
}
