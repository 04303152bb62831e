//! Stores the secret key of a program in a file.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::Path,
};

use data_encoding::HEXLOWER;
use iroh::SecretKey;

use crate::{
    message::{Result, Status},
    platform::{key_file, random_u64, small_file},
};

/// Reads a secret key from a file. If the file does not exist, creates it with a new key.
///
/// The file contains 64 hexadecimal digits. On Unix, only its owner can read it. Its folder must exist, so that a disk that is not mounted
/// does not result in a new key.
///
/// # Errors
/// Returns `FAILED_PRECONDITION` if the file cannot be read or created, contains no key, or is readable by other users. An existing file is
/// never changed.
pub fn load_or_create_key(path: impl AsRef<Path>) -> Result<SecretKey> {
    let path = path.as_ref();
    let failed = |why: &str| {
        Status::failed_precondition(format!("cannot use the key file {}: {why}", path.display()))
    };
    let content = match small_file::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            create(path).and_then(|()| small_file::read(path))
        }
        content => content,
    };
    let content = content.map_err(|error| match error.kind() {
        ErrorKind::NotFound if path.is_symlink() => {
            failed("it is a link to a file that does not exist")
        }
        ErrorKind::NotFound => failed("its folder does not exist; create the folder"),
        _ => failed(&error.to_string()),
    })?;
    let key = key_file::parse(&content).map_err(failed)?;
    key_file::check(path).map_err(|why| failed(&why))?;
    Ok(key)
}

/// Gives the server of this key file another ticket, from its next start. A running server uses
/// [`Serving::replace_ticket`](crate::setup::Serving::replace_ticket).
///
/// # Errors
/// Returns `FAILED_PRECONDITION` if the key file does not exist or cannot be used, or if the new ticket cannot be stored.
pub fn replace_ticket(key_file: impl AsRef<Path>) -> Result<()> {
    let path = key_file.as_ref();
    if !path.exists() {
        return Err(Status::failed_precondition(format!(
            "the key file {} does not exist",
            path.display()
        )));
    }
    crate::transport::iroh::replace_stored(&load_or_create_key(path)?, path)
}

/// Creates the file with a new key, unless another process does so first. A crash leaves a complete file or none.
fn create(path: &Path) -> io::Result<()> {
    let draft = path.with_added_extension(format!("{:x}.new", random_u64()));
    // Unlike a rename, a link does not replace a file. Some file systems have no links.
    let created =
        write_new(&draft).and_then(|()| fs::hard_link(&draft, path).or_else(|_| write_new(path)));
    let _ = fs::remove_file(draft);
    match created {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
        Err(_) => {}
        Ok(()) => tracing::info!(?path, "created a new secret key"),
    }
    #[cfg(unix)]
    File::open(path.with_file_name("."))?.sync_all()?;
    Ok(())
}

fn write_new(path: &Path) -> io::Result<()> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(path)?;
    let digits = HEXLOWER.encode(&SecretKey::generate().to_bytes());
    writeln!(file, "{digits}")?;
    file.sync_all()
}
