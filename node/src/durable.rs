//! File operations whose results survive a power failure. The name of a file is stored in its
//! folder, so the folder is synced as well.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt as _, lchown},
    path::{Path, PathBuf},
};

use blixard_services::private_files::{self, sync_name};

use crate::layout;

/// Creates a folder and its missing parents, which only the current user can access.
pub(crate) fn create_folder(folder: &Path) -> io::Result<()> {
    let is_new = |it: &&Path| !it.as_os_str().is_empty() && !it.exists();
    let new: Vec<_> = folder.ancestors().take_while(is_new).collect();
    private_files::create_folder(folder)?;
    new.into_iter().try_for_each(sync)
}

/// Writes a file that only its owner can read.
pub(crate) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    layout::write_private(path, text)?;
    sync(path)
}

/// Replaces the content of a file atomically.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    let new = beside(path, &format!(".{}.new", std::process::id()));
    layout::write_private(&new, text)?;
    rename(&new, path)
}

/// Returns the path with a suffix after its whole name.
pub(crate) fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(suffix);
    path.with_file_name(name)
}

/// Syncs a file or a folder, and then gives it its final name. A replaced file keeps its owner.
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        own_like(from, to)?;
    }
    File::open(from)?.sync_all()?;
    fs::rename(from, to)?;
    sync_name(to)
}

/// Syncs a file or a folder, and its name.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()?;
    sync_name(path)
}

/// Writes a file that only its owner can read, like [`append_sparse`], and syncs it.
pub(crate) fn write_sparse(path: &Path, data: &mut dyn io::Read) -> io::Result<()> {
    let (file, mut part) = (private_files::create_file(path)?, Vec::new());
    while io::Read::read_to_end(&mut io::Read::take(&mut *data, 1 << 20), &mut part)? > 0 {
        append_sparse(&file, &part)?;
        part.clear();
    }
    sync(path)
}

/// Appends data to a file. Data that consists of zeros takes no space.
pub(crate) fn append_sparse(file: &File, data: &[u8]) -> io::Result<()> {
    static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
    let mut at = file.metadata()?.len();
    for block in data.chunks(ZEROS.len()) {
        if *block != ZEROS[..block.len()] {
            std::os::unix::fs::FileExt::write_all_at(file, block, at)?;
        }
        at += block.len() as u64;
    }
    file.set_len(at)
}

/// Folder that is deleted on drop.
pub(crate) struct Draft(pub(crate) PathBuf);

impl Draft {
    /// Creates an empty folder, in place of one that an interrupted operation has left.
    pub(crate) fn create(folder: PathBuf) -> io::Result<Self> {
        match fs::remove_dir_all(&folder) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => create_folder(&folder).map(|()| Self(folder)),
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// If this process is root, gives a folder with its content to the owner of `model`.
pub(crate) fn own_like(folder: &Path, model: &Path) -> io::Result<()> {
    let owner = fs::metadata(model)?;
    if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    // The folder comes last, and links are not followed.
    if fs::symlink_metadata(folder)?.is_dir() {
        fs::read_dir(folder)?.try_for_each(|entry| own_like(&entry?.path(), model))?;
    }
    lchown(folder, Some(owner.uid()), Some(owner.gid()))
}
