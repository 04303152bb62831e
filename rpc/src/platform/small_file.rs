//! Reads files that are held in memory completely: settings, keys, certificates and roles.
//!
//! A path in a setting can name a disk image or a device by mistake, so each read has a limit.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// Maximum size of a configuration file.
pub const MAX_SETTINGS_BYTES: u64 = 1 << 20;

/// Maximum size of the other files. A file with the roles of 100,000 peers fits.
const MAX_BYTES: u64 = 16 << 20;

/// Reads a file of at most 16 MiB.
///
/// # Errors
/// Returns `FileTooLarge` with the limit, or the error of the system.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_at_most(path.as_ref(), MAX_BYTES)
}

/// Reads a text of at most 16 MiB.
///
/// # Errors
/// Returns the errors of [`read`], and `InvalidData` if the text is not UTF-8.
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    io::read_to_string(&*read(path)?)
}

/// Reads a file with another limit.
///
/// # Errors
/// Returns the errors of [`read`].
pub fn read_at_most(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if File::open(path)?
        .take(max_bytes + 1)
        .read_to_end(&mut content)? as u64
        > max_bytes
    {
        let why = format!(
            "it is larger than the limit of {} MiB for such a file: check the path",
            max_bytes >> 20
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(content)
}
