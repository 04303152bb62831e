//! Reads files and arguments that people have saved or pasted.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

/// Maximum size of a file that is read as a whole.
const MAX_FILE_BYTES: u64 = 64 << 20;

pub(crate) const NOT_TEXT: &str = "it is binary, or not UTF-8; check the name, or save it as UTF-8";

pub(crate) fn read_bytes(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if reader.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!(
            "it has more than {} MiB; check the name",
            MAX_FILE_BYTES >> 20
        )));
    }
    Ok(bytes)
}

pub(crate) fn read_file(path: &Path) -> io::Result<String> {
    read(File::open(path)?)
}

/// Reads UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes.
pub(crate) fn read(reader: impl Read) -> io::Result<String> {
    let bytes = read_bytes(reader)?;
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        char::decode_utf16(bytes.as_chunks().0.iter().copied().map(unit))
            .map(Result::ok)
            .collect()
    };
    let text: Option<String> = match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    };
    let text = text
        .filter(|text| !text.contains('\0'))
        .ok_or_else(|| io::Error::other(NOT_TEXT))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Removes the white space, quotes and invisible characters around pasted text.
pub(crate) fn pasted(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || "\u{feff}\u{200b}\"'`“”‘’".contains(c))
}
