//! Files and folders that only the user of the daemon can access, and repair of redb files whose creation was interrupted, for example by a
//! crash during the first start of a daemon.
//!
//! Permissions are set when a file is created, so that no other user can open the file in between. Permissions of Windows are not changed.

#[cfg(unix)]
use std::fs;
use std::{
    fs::{DirBuilder, File, OpenOptions},
    io,
    io::Read as _,
    path::Path,
};

/// Creates a folder and its missing parents, which only the current user can access. The permissions of existing folders stay unchanged.
///
/// # Errors
///
/// Returns an error if the folder cannot be created.
pub fn create_folder(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// Creates a folder that belongs to the daemon alone, like [`create_folder`]. If the folder exists, other users lose their access to it.
///
/// # Errors
///
/// Returns an error if the folder cannot be created.
pub fn own_folder(path: &Path) -> io::Result<()> {
    create_folder(path)?;
    // Fails if the folder belongs to another user. That user has then chosen who can access it.
    let _ = restrict(path);
    Ok(())
}

/// Creates a file that only the current user can access, like [`File::create`]. The permissions of an existing file stay unchanged.
///
/// # Errors
///
/// Returns an error if the file cannot be created.
pub fn create_file(path: &Path) -> io::Result<File> {
    private().truncate(true).open(path)
}

/// Prepares a redb file, so that redb can create or open it: creates a missing file, removes the access of other users, and calls
/// [`clear`].
///
/// # Errors
///
/// Returns an error if the file cannot be truncated.
#[cfg(any(
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
pub(crate) fn prepare(path: &Path) -> io::Result<()> {
    // If the file cannot be created, redb reports the reason later.
    if private().open(path).is_ok() {
        // Fails if the file belongs to another user. That user has then chosen who can access it.
        let _ = restrict(path);
    }
    clear(path)
}

/// Creates a file that only the current user can access, unless it exists.
///
/// # Errors
///
/// Returns an error if the file cannot be created.
pub fn create_missing_file(path: &Path) -> io::Result<()> {
    private().open(path).map(drop)
}

/// Empties a redb file whose creation was interrupted, so that redb can create it again.
///
/// redb refuses such a file permanently. A file that is locked by another process is left unchanged.
///
/// # Errors
///
/// Returns an error if the file cannot be truncated.
#[cfg(any(
    test,
    all(feature = "image-host", unix),
    all(feature = "vm-host", target_os = "linux")
))]
fn clear(path: &Path) -> io::Result<()> {
    // If the file cannot be opened, redb reports the reason later.
    let Ok(file) = File::options().read(true).write(true).open(path) else {
        return Ok(());
    };
    if file.try_lock().is_ok() && is_incomplete(&file).unwrap_or(false) {
        file.set_len(0)?;
    }
    Ok(())
}

/// Returns whether the creation of a redb file was interrupted, so that the file has never contained a committed transaction.
///
/// redb writes the magic number at the start of the file last, after syncing the rest. Until then, the file has its initial size and contains
/// nothing after the header. A damaged file whose first bytes are zero is longer, or contains data after the header.
///
/// # Errors
///
/// Returns an error if the file cannot be read.
pub fn is_incomplete(mut file: &File) -> io::Result<bool> {
    if file.metadata()?.len() > MAX_INITIAL_BYTES {
        return Ok(false);
    }
    let mut content = Vec::new();
    file.read_to_end(&mut content)?;
    let (header, rest) = content.split_at(HEADER_BYTES.min(content.len()));
    let is_zero = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
    Ok(is_zero(&header[..MAGIC_BYTES.min(header.len())]) && is_zero(rest))
}

/// Syncs the folder that contains a file, so that the name of the file survives a power failure.
///
/// # Errors
///
/// Returns an error if the folder supports syncing, and cannot be synced.
pub fn sync_name(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied};

    match File::open(path.with_file_name(".")).and_then(|folder| folder.sync_all()) {
        // Some network file systems cannot sync folders, and a folder may be writable without being readable.
        Err(error) if matches!(error.kind(), InvalidInput | PermissionDenied) => Ok(()),
        synced => synced,
    }
}

/// Returns options that create a file with access for the current user only.
fn private() -> OpenOptions {
    let mut options = File::options();
    options.write(true).create(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Removes the access of other users to an existing file or folder, which an earlier release may have created.
///
/// # Errors
///
/// Returns an error if the permissions cannot be changed, for example because the file belongs to another user.
pub fn restrict(path: &Path) -> io::Result<()> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;

        const GROUP_AND_OTHERS: u32 = 0o077;
        /// This bit marks folders that users share, such as `/tmp`.
        const STICKY: u32 = 0o1000;

        let mode = fs::metadata(path)?.permissions().mode();
        if mode & GROUP_AND_OTHERS != 0 && mode & STICKY == 0 {
            fs::set_permissions(path, fs::Permissions::from_mode(mode & !GROUP_AND_OTHERS))?;
        }
    }
    #[cfg(not(unix))]
    let _ = path;
    Ok(())
}

const MAGIC_BYTES: usize = 9;
/// Size of the first page, which contains the header.
const HEADER_BYTES: usize = 4096;
/// Upper limit for the size of a new redb file.
const MAX_INITIAL_BYTES: u64 = 1 << 20;

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::{env, os::unix::fs::PermissionsExt as _, process};

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn other_users_cannot_access_files_and_folders() {
        let root = env::temp_dir().join(format!("blixard-private-{}", process::id()));
        let (folder, file) = (root.join("a/b"), root.join("a/b/c"));
        create_folder(&folder).unwrap();
        create_file(&file).unwrap();
        let modes = [&root, &folder, &file].map(|path| mode(path));
        assert_eq!(modes, [0o700, 0o700, 0o600]);

        // Existing folders stay as they are, unless they belong to the daemon alone.
        for (given, created, owned) in [
            (0o755, 0o755, 0o700),
            (0o2770, 0o2770, 0o2700),
            (0o500, 0o500, 0o500),
            (0o1777, 0o1777, 0o1777),
        ] {
            fs::set_permissions(&folder, fs::Permissions::from_mode(given)).unwrap();
            create_folder(&folder).unwrap();
            assert_eq!(mode(&folder), created);
            own_folder(&folder).unwrap();
            assert_eq!(mode(&folder), owned);
        }

        // An earlier release has created the database.
        fs::write(&file, "a database").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        prepare(&file).unwrap();
        assert_eq!(mode(&file), 0o600);
        assert_eq!(fs::read(&file).unwrap(), b"a database");
        fs::remove_dir_all(root).unwrap();
    }

    #[test]
    fn only_incomplete_files_are_emptied() {
        let path = env::temp_dir().join(format!("blixard-incomplete-{}", process::id()));
        let check = |content: &[u8], is_emptied: bool| {
            fs::write(&path, content).unwrap();
            clear(&path).unwrap();
            assert_eq!(fs::read(&path).unwrap().is_empty(), is_emptied);
        };
        let mut file = vec![0; 80_000];
        check(&file, true);
        // The header without the magic number.
        file[20] = 1;
        check(&file, true);
        // A page of a database whose first bytes were lost.
        file[70_000] = 1;
        check(&file, false);
        check(&vec![0; 2 << 20], false);
        fs::remove_file(path).unwrap();
    }
}
