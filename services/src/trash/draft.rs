//! [`Draft`]: an item that is being written.

use std::{
    fs::{self, File},
    hash::{BuildHasher as _, RandomState},
    io::{self, Write as _},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use crate::private_files::sync_name;
use blixard_rpc::{Result, Status};
use rustix::fs::{AtFlags, CWD, linkat};

use super::item::{LABEL, Label, delete};
use crate::{
    database,
    disk::{self, BESIDE},
    disk_space, private_files,
};

/// An item that is deleted on drop, unless it was committed. All methods block.
#[derive(Debug)]
pub(crate) struct Draft {
    folder: PathBuf,
    id: String,
}

impl Draft {
    pub(super) fn create(trash: &Path, label: &Label) -> Result<Self> {
        let id = random_id();
        let draft = Self {
            folder: trash.join(format!("{id}{}", *ENDING)),
            id,
        };
        let content = database::encode(label)?;
        let created = private_files::create_folder(&draft.folder).and_then(|()| {
            private_files::create_file(&draft.folder.join(LABEL))?.write_all(&content)
        });
        created.map_err(not_kept).map(|()| draft)
    }

    /// Returns the folder, into which the caller may write copies.
    #[cfg(all(feature = "vm-host", target_os = "linux"))]
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Gives `file` a second name in the item, or beside `origin`, which is on the file system of `file`.
    pub(super) fn link(&self, name: &str, file: &Path, origin: &Path) -> io::Result<()> {
        link(file, &self.folder.join(name)).or_else(|_| link(file, &self.beside(name, origin)?))
    }

    /// Adds a file like [`link`](Self::link), or else a copy of it.
    pub(crate) fn add(&self, name: &str, file: &Path, origin: &Path) -> Result<()> {
        if self.link(name, file, origin).is_ok() {
            return Ok(());
        }
        let entry = self.folder.join(name);
        // The file system of the original is the most likely one to have room for the copy.
        if disk::copy(file, &entry, || true).is_ok() {
            return Ok(());
        }
        if let Ok(beside) = fs::read_link(&entry) {
            let _ = fs::remove_file(beside);
        }
        let _ = fs::remove_file(&entry);
        disk::copy(file, &entry, || true)
    }

    /// Returns a path beside `origin`, to which the entry `name` of the item leads from now on.
    fn beside(&self, name: &str, origin: &Path) -> io::Result<PathBuf> {
        let path = origin.with_file_name(format!("{BESIDE}{}-{name}", self.id));
        symlink(&path, self.folder.join(name)).map(|()| path)
    }

    /// Makes the item appear. Afterwards it survives a power failure.
    pub(crate) fn commit(self) -> Result<String> {
        let trash = self.folder.with_file_name("");
        self.commit_in(&trash, true).map_err(not_kept)?;
        Ok(self.id.clone())
    }

    /// Moves the item into a folder. The data of its files is synced only if `is_resting`.
    pub(super) fn commit_in(&self, parent: &Path, is_resting: bool) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)? {
            let path = entry?.path();
            if is_resting || path.ends_with(LABEL) {
                File::open(&path)?.sync_all()?;
            }
            if let Ok(beside) = fs::read_link(path) {
                sync_name(&beside)?;
            }
        }
        File::open(&self.folder)?.sync_all()?;
        private_files::create_folder(parent)?;
        let place = parent.join(&self.id);
        fs::rename(&self.folder, &place)?;
        // The parents may be new too.
        place.ancestors().take(3).try_for_each(sync_name)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // The next process deletes what remains.
        let _ = delete(&self.folder);
    }
}

/// Makes the content of `file` appear at a path that must be free, by a second name or by a copy.
pub(crate) fn place_new(file: &Path, path: &Path) -> Result<()> {
    let failed = |error: io::Error| {
        disk_space::failed(format_args!("{} cannot be created", path.display()), &error)
    };
    private_files::create_folder(&path.with_file_name("")).map_err(failed)?;
    if link(file, path).is_err() {
        let new = path.with_file_name(format!(".blixard-{}.new", random_id()));
        let copied = disk::copy(file, &new, || true).and_then(|()| {
            File::open(&new)
                .and_then(|it| it.sync_all())
                .map_err(failed)?;
            match path.symlink_metadata() {
                Ok(_) => Err(failed(io::ErrorKind::AlreadyExists.into())),
                Err(_) => fs::rename(&new, path).map_err(failed),
            }
        });
        copied.inspect_err(|_| drop(fs::remove_file(new)))?;
    }
    sync_name(path).map_err(failed)
}

/// Creates a hard link. A symbolic link, such as one in `/proc`, stands for its target.
fn link(file: &Path, name: &Path) -> io::Result<()> {
    Ok(linkat(CWD, file, CWD, name, AtFlags::SYMLINK_FOLLOW)?)
}

pub(super) fn not_kept(error: io::Error) -> Status {
    disk_space::failed("the data cannot be set aside in the trash", &error)
}

fn random_id() -> String {
    format!("{:012x}", RandomState::new().hash_one(0_u8) >> 16)
}

/// End of the names of this process's drafts.
pub(super) static ENDING: LazyLock<String> = LazyLock::new(|| format!(".{}.new", random_id()));
