//! [`OneLine`]: formats text of a peer on one line, for logs.

use std::fmt::{self, Write as _};

/// Formats a value on one line, for logs and terminals.
///
/// Line breaks, control characters (which include terminal sequences) and characters that change the direction of the text are escaped,
/// such as `\n`, `\u{1b}` and `\u{202e}`. All other characters stay as they are. Text from peers and users can then neither add lines to a
/// log nor hide a part of its own line.
///
/// ```
/// use blixard_rpc::status::OneLine;
///
/// let name = "web\nERROR the disk is full";
/// assert_eq!(OneLine(name).to_string(), r"web\nERROR the disk is full");
/// ```
///
/// In an event of `tracing`, write `name = %OneLine(&name)`. Fields that are strings, and fields with `?`, are escaped without it.
#[derive(Clone, Copy, Debug)]
pub struct OneLine<T>(pub T);

impl<T: fmt::Display> fmt::Display for OneLine<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escape(f), "{}", self.0)
    }
}

/// Writer that escapes what [`OneLine`] does not print.
struct Escape<'a, 'f>(&'a mut fmt::Formatter<'f>);

impl fmt::Write for Escape<'_, '_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut written = 0;
        for (at, found) in text.match_indices(is_escaped) {
            self.0.write_str(&text[written..at])?;
            found
                .chars()
                .try_for_each(|c| write!(self.0, "{}", c.escape_debug()))?;
            written = at + found.len();
        }
        self.0.write_str(&text[written..])
    }
}

/// Returns whether a character can break a line or reorder its text: control characters, the line and paragraph separators, and the marks,
/// embeddings, overrides and isolates of bidirectional text.
fn is_escaped(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status;

    #[test]
    fn text_of_a_peer_stays_on_one_line() {
        for (text, shown) in [
            ("a\nb\r\nc\td", r"a\nb\r\nc\td"),
            (
                "\u{1b}[2K\u{9b}1A\u{7f}\0\u{85}",
                r"\u{1b}[2K\u{9b}1A\u{7f}\0\u{85}",
            ),
            (
                "\u{2028}\u{2029}\u{202e}\u{2066}\u{61c}\u{200f}",
                r"\u{2028}\u{2029}\u{202e}\u{2066}\u{61c}\u{200f}",
            ),
            (
                r#"zwei "Zeilen": C:\new, 世界 👩‍🚀"#,
                r#"zwei "Zeilen": C:\new, 世界 👩‍🚀"#,
            ),
            ("", ""),
        ] {
            assert_eq!(OneLine(text).to_string(), shown);
            // Escaped text can be escaped again without a change.
            assert_eq!(OneLine(shown).to_string(), shown);
            let status = Status::internal(text);
            assert_eq!(status.message(), text);
            let source = Status::unknown("failed").with_source(std::io::Error::other(text));
            let wrapped = Status::unknown("failed").with_source(status.clone());
            for line in [
                format!("{status}"),
                format!("{status:?}"),
                format!("{source:?}"),
                format!("{wrapped:?}"),
            ] {
                assert!(line.ends_with(shown), "{line}");
                assert!(!line.contains(is_escaped), "{line}");
            }
        }
    }
}
