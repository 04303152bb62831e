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
    blixard_rpc::internal::small_file::text(&read_bytes(reader)?)
}

/// Replaces each word of a message that looks like a ticket, also a damaged one. Errors repeat arguments, and any of them can be a
/// ticket in the wrong place.
pub(crate) fn without_tickets(message: &str) -> String {
    let is_gap = |c: char| !c.is_ascii_alphanumeric();
    let shown = message.split_inclusive(is_gap).flat_map(|part| {
        let (word, gap) = part.split_at(part.find(is_gap).unwrap_or(part.len()));
        [if is_ticket(word) { "<ticket>" } else { word }, gap]
    });
    shown.collect()
}

fn is_ticket(word: &str) -> bool {
    let count = |is_meant: fn(&u8) -> bool| word.bytes().filter(is_meant).count();
    // Names of types and Base64 mix the cases. Keys and hashes are hexadecimal.
    let is_base32 = count(u8::is_ascii_lowercase).min(count(u8::is_ascii_uppercase)) <= 2
        && count(u8::is_ascii_hexdigit) < word.len();
    let has_prefix = word.to_ascii_lowercase().contains("endpoint");
    is_base32 && word.len() > if has_prefix { 32 } else { 64 }
}

/// Removes the white space, quotes and invisible characters around pasted text.
pub(crate) fn pasted(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || "\u{feff}\u{200b}\"'`“”‘’".contains(c))
}
