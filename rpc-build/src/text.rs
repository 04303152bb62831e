//! Converts the bytes of a `.proto` file to text.

use encoding_rs::{Encoding, UTF_8};

/// Reads UTF-8, Latin-1, or UTF-16 with a byte order mark, which Windows PowerShell writes.
pub(crate) fn source(name: &str, bytes: &[u8]) -> Result<String, String> {
    let mut text = match Encoding::for_bom(bytes) {
        Some((encoding, mark_bytes)) if encoding != UTF_8 => {
            let text = encoding.decode_without_bom_handling(&bytes[mark_bytes..]).0;
            // Invalid sequences become NUL, which also marks a binary file.
            text.replace(char::REPLACEMENT_CHARACTER, "\0")
        }
        // As in protoc, the literals and comments of such a file may have any bytes.
        _ => utf8_or_latin1(&escape_literals(bytes)),
    };
    // With the line ends of classic Mac OS, the first comment would hide the rest of the file.
    if !text.trim_end().contains('\n') {
        text = text.replace('\r', "\n");
    }
    match (1..).zip(text.lines()).find(|(_, it)| it.contains('\0')) {
        Some((line, _)) => Err(format!(
            "{name}:{line}: the file is binary, or not UTF-8; save it as UTF-8"
        )),
        None => Ok(text.trim_start_matches('\u{feff}').to_owned()),
    }
}

/// Refuses brackets and dotted names beyond [`MAX_DEPTH`]. The compiler reads options recursively, and has no limit of its own.
pub(crate) fn check_depth(name: &str, source: &str) -> Result<(), String> {
    let (mut at, mut brackets, mut dots) = (0, 0_usize, 0);
    while let rest @ [first, ..] = &source.as_bytes()[at..] {
        match first {
            b'{' | b'<' => brackets += 1,
            b'}' | b'>' => brackets = brackets.saturating_sub(1),
            b'.' => dots += 1,
            _ => {}
        }
        if b";,:{<".contains(first) {
            dots = 0;
        }
        if brackets + dots > MAX_DEPTH {
            let line = source[..=at].lines().count();
            return Err(format!(
                "{name}:{line}: a name or an option has more than {MAX_DEPTH} levels"
            ));
        }
        at += token_length(rest).unwrap_or(rest.len());
    }
    Ok(())
}

/// Reads the bytes that are not UTF-8 as Latin-1.
pub(crate) fn utf8_or_latin1(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text.extend(chunk.invalid().iter().map(|byte| match byte {
            // Latin-1 has only control characters in this range.
            ..0xa0 => char::REPLACEMENT_CHARACTER,
            _ => char::from(*byte),
        }));
    }
    text
}

/// Escapes the bytes in string literals that are not UTF-8. They keep their values, as in protoc.
fn escape_literals(mut rest: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest).unwrap_or(rest.len()));
        if !matches!(token, [b'"' | b'\'', ..]) {
            escaped.extend(token);
            continue;
        }
        for chunk in token.utf8_chunks() {
            escaped.extend(chunk.valid().bytes());
            escaped.extend(chunk.invalid().escape_ascii());
        }
    }
    escaped
}

/// Returns the length of the first comment, literal or other byte, or `None` if its end is missing.
fn token_length(source: &[u8]) -> Option<usize> {
    match source {
        [b'/', b'/', ..] => source.iter().position(|it| *it == b'\n'),
        [b'/', b'*', rest @ ..] => Some(rest.windows(2).position(|it| it == b"*/")? + 4),
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            while source.get(at)? != quote {
                at += if source[at] == b'\\' { 2 } else { 1 };
            }
            Some(at + 1)
        }
        _ => Some(1),
    }
}

/// Maximum number of nested levels, as in the decoders of protobuf.
const MAX_DEPTH: usize = 100;
