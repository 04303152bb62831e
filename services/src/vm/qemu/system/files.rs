//! Folders and files of machines. Only their owner can access them, from their creation and with any umask.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    process::Command,
};

use blixard_rpc::Status;

use super::privileges::unprivileged;
use crate::private_files;

/// Creates an error for an operation in the folder of a machine.
pub(crate) fn failed_in(folder: &Path, what: &str) -> impl Fn(io::Error) -> Status {
    move |error| Status::unavailable(format!("{what} {}: {error}", folder.display()))
}

/// Creates a file that only its owner can access. An existing file is truncated, and gets the same permissions.
pub(crate) fn create_file(path: &Path) -> io::Result<File> {
    let file = private_files::create_file(path)?;
    private_files::restrict(path)?;
    Ok(file)
}

/// Writes a file that only its owner can access. An existing file is replaced.
pub(crate) fn write_file(path: &Path, content: &[u8]) -> io::Result<()> {
    create_file(path)?.write_all(content)
}

/// Opens a file to append to it, or creates a file that only its owner can access.
pub(crate) fn append_to_file(path: &Path) -> io::Result<File> {
    File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
}

/// Returns a command for a program that creates files and sockets, which only their owner can access.
///
/// A shell sets the umask and then becomes the program, with the same process number. The umask of this process belongs to all its threads,
/// and only unsafe code could set the umask between `fork` and `exec`.
pub(crate) fn private_command(program: &Path) -> Command {
    let mut command = unprivileged(SHELL);
    command.args(["-c", "umask 177 && exec \"$0\" \"$@\""]);
    command.arg(program);
    command
}

pub(crate) fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Name of a file that exists in the folder of a machine while the memory of its paused guest may be incomplete.
pub(crate) const LOADING: &str = "loading";
/// Shell of every system that follows POSIX.
pub(crate) const SHELL: &str = "/bin/sh";

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt as _};

    use super::*;

    /// Older versions created files and folders that other users could read.
    #[test]
    fn existing_files_and_folders_are_restricted() {
        let name = format!("blixard-files-{}", std::process::id());
        let folder = std::env::temp_dir().join(name);
        let file = folder.join("file");
        fs::create_dir_all(&folder).unwrap();
        fs::write(&file, "old").unwrap();
        let mode = |path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        for (path, open) in [(&folder, 0o755), (&file, 0o644)] {
            fs::set_permissions(path, Permissions::from_mode(open)).unwrap();
        }
        write_file(&file, b"new").unwrap();
        private_files::restrict(&folder).unwrap();
        assert_eq!((mode(&folder), mode(&file)), (0o700, 0o600));
        assert_eq!(fs::read(&file).unwrap(), b"new");
        fs::remove_dir_all(folder).unwrap();
    }
}
