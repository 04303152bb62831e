//! [`StateFile`]: a small file that a server keeps for as long as its key.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
};

use super::{random_u64, small_file};

/// A file that exists only after its first change, so that a server that changes nothing needs no writable folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StateFile {
    /// The place that follows from a path of the user. It is preferred.
    named: Option<PathBuf>,
    /// The place in the user's folder for the state of programs. It links to a file at the named place.
    common: Option<PathBuf>,
}

impl StateFile {
    pub(crate) fn at(path: PathBuf) -> Self {
        Self {
            named: Some(path),
            common: None,
        }
    }

    /// Returns the name that takes the place of the public key, for a server that is known by a path or an address.
    #[cfg(feature = "grpc")]
    pub(crate) fn name_of(place: impl AsRef<std::ffi::OsStr>) -> uuid::Uuid {
        uuid::Uuid::new_v5(
            &uuid::Uuid::NAMESPACE_URL,
            place.as_ref().as_encoded_bytes(),
        )
    }

    /// Returns the file with this extension for a public key. It lies beside the key file. Without a key file, or if its folder is
    /// read-only, as that of a mounted secret is, it lies in the user's folder for the state of programs.
    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(crate) fn of_key(
        key: impl std::fmt::Display,
        key_file: Option<&Path>,
        extension: &str,
    ) -> Self {
        let variable = |name| {
            std::env::var_os(name)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        let state = variable("XDG_STATE_HOME")
            .or_else(|| variable("LOCALAPPDATA"))
            .or_else(|| Some(variable("HOME")?.join(".local/state")));
        Self {
            named: key_file.map(|path| path.with_added_extension(extension)),
            common: state.map(|folder| folder.join(format!("blixard-rpc/{key}.{extension}"))),
        }
    }

    /// Returns the path and the text, or `None` if the file does not exist yet.
    pub(crate) fn read(&self) -> io::Result<Option<(&Path, String)>> {
        let Some(path) = self.existing() else {
            return Ok(None);
        };
        let text =
            small_file::read_at_most(path, MAX_BYTES).and_then(|bytes| io::read_to_string(&*bytes));
        let text = text.map_err(|error| of_path(path, &error))?;
        // Only UTF-8 is accepted, because `append` adds UTF-8.
        Ok(Some((path, text.trim_start_matches('\u{feff}').to_owned())))
    }

    /// Replaces the text. A crash leaves the old text or the new one.
    pub(crate) fn write(&self, text: &str) -> io::Result<()> {
        // A link stays a link, so that all places show the change.
        let existing = self.existing().map(fs::canonicalize).transpose()?;
        let places = if existing.is_some() {
            [&existing, &None]
        } else {
            [&self.named, &self.common]
        };
        let mut first_error = None;
        for path in places.into_iter().flatten() {
            match replace(path, text) {
                Ok(()) => {
                    self.link_to(path);
                    return Ok(());
                }
                Err(error) => _ = first_error.get_or_insert_with(|| of_path(path, &error)),
            }
        }
        Err(first_error.unwrap_or_else(|| {
            io::Error::new(
                ErrorKind::NotFound,
                "the server has no key file, and its user has no home folder",
            )
        }))
    }

    /// Adds text to a file that exists, and returns whether it does.
    pub(crate) fn append(&self, text: &str) -> io::Result<bool> {
        let Some(path) = self.existing() else {
            return Ok(false);
        };
        let append = || {
            let mut file = File::options().append(true).open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_data()
        };
        append()
            .map(|()| true)
            .map_err(|error| of_path(path, &error))
    }

    /// Lets a later program find the file if it gets the same key in another way than by the key file. A failure changes nothing for
    /// the programs that name the key file.
    fn link_to(&self, path: &Path) {
        #[cfg(unix)]
        use std::os::unix::fs::symlink;
        #[cfg(windows)]
        use std::os::windows::fs::symlink_file as symlink;

        #[cfg(any(unix, windows))]
        if let Some(link) = &self.common
            && !link.exists()
        {
            let _ = fs::create_dir_all(link.with_file_name(""));
            let _ = fs::remove_file(link);
            let _ = fs::canonicalize(path).and_then(|path| symlink(path, link));
        }
        #[cfg(not(any(unix, windows)))]
        let _ = path;
    }

    /// Returns the place that has the file. Our own link counts only while its file exists, but a broken link of the user is an error.
    pub(crate) fn existing(&self) -> Option<&PathBuf> {
        let named = self
            .named
            .as_ref()
            .filter(|path| path.symlink_metadata().is_ok());
        named.or_else(|| self.common.as_ref().filter(|path| path.exists()))
    }
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let folder = path.with_file_name(".");
    fs::create_dir_all(folder.components().as_path())?;
    let draft = path.with_added_extension(format!("{:x}.new", random_u64()));
    let write = || {
        let mut file = File::create_new(&draft)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&draft, path)
    };
    write().inspect_err(|_| _ = fs::remove_file(&draft))?;
    #[cfg(unix)]
    File::open(folder)?.sync_all()?;
    Ok(())
}

fn of_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Maximum size of a file. The revocations of a million keys fit.
const MAX_BYTES: u64 = 256 << 20;
