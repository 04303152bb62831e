//! Reads files that are held in memory completely: settings, keys, certificates and roles.
//!
//! A path in a setting can name a disk image or a device by mistake, so each read has a limit.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// Maximum size of a configuration file.
#[cfg(feature = "config")]
pub(crate) const MAX_SETTINGS_BYTES: u64 = 1 << 20;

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
/// Returns the errors of [`read`] and of [`text`].
pub fn read_to_string(path: impl AsRef<Path>) -> io::Result<String> {
    text(&read(path)?)
}

/// Decodes UTF-8, or the UTF-16 with a byte order mark that Windows PowerShell writes. The mark is not a part of the text.
///
/// # Errors
/// Returns `InvalidData` for other encodings and for binary data.
pub fn text(bytes: &[u8]) -> io::Result<String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed || text.contains('\0') {
        let why = "it is binary, or not UTF-8; check the name, or save it as UTF-8";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(text.into_owned())
}

/// Reads a file with another limit.
///
/// # Errors
/// Returns the errors of [`read`].
pub(crate) fn read_at_most(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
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

/// Returns a hint for a syntax error at this byte of a text, if its line has characters that come from
/// a word processor or a web page. Returns an empty text otherwise.
#[must_use]
pub fn pasted_characters(text: &str, at: usize) -> &'static str {
    let index = text.bytes().take(at).filter(|byte| *byte == b'\n').count();
    match text.lines().nth(index).unwrap_or_default() {
        line if line.contains(['“', '”', '„', '‘', '’']) => {
            "; replace the curly quotes with \""
        }
        line if line.contains('\u{a0}') => "; replace the no-break spaces with normal spaces",
        _ => "",
    }
}
