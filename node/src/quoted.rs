//! [`quoted`]: a text as a string for TOML and JSON.

use std::fmt::Write as _;

/// Returns the text as a string that is valid in TOML and in JSON. Rust escapes some characters in a different way.
pub(crate) fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            it if it.is_control() => {
                let _ = write!(quoted, "\\u{:04X}", u32::from(it));
            }
            it => quoted.push(it),
        }
    }
    quoted.push('"');
    quoted
}
