//! [`Output`]: text for people or JSON for scripts. Both escape control characters, because peers choose much of the text.

use std::{
    fmt::{Display, Write as _},
    io::{self, ErrorKind, IsTerminal as _, Write as _},
};

use blixard_rpc::status::OneLine;
use serde_json::{Value, json};

use crate::{
    error::{Error, Exit, Result},
    text::without_tickets,
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    is_json: bool,
}

impl Output {
    pub(crate) const fn new(is_json: bool) -> Self {
        Self { is_json }
    }

    pub(crate) const fn is_json(self) -> bool {
        self.is_json
    }

    /// Returns whether a person reads the output.
    pub(crate) fn is_pretty(self) -> bool {
        !self.is_json && io::stdout().is_terminal()
    }

    /// Prints a result as JSON, or as lines of text.
    pub(crate) fn result(
        self,
        json: &Value,
        lines: impl IntoIterator<Item: Display>,
    ) -> Result<()> {
        if self.is_json {
            return self.json(&json.to_string());
        }
        let text: String = lines
            .into_iter()
            .map(|line| format!("{}\n", OneLine(line)))
            .collect();
        self.raw(text.as_bytes())
    }

    /// Prints valid JSON.
    pub(crate) fn json(self, json: &str) -> Result<()> {
        self.raw(json_line(json).as_bytes())
    }

    /// Prints bytes unchanged. They contain no text of a peer, unless the user has asked for exactly these bytes.
    pub(crate) fn raw(self, bytes: &[u8]) -> Result<()> {
        let mut stdout = io::stdout().lock();
        stdout
            .write_all(bytes)
            .and_then(|()| stdout.flush())
            .map_err(|error| match error.kind() {
                ErrorKind::BrokenPipe => Error::silent(Exit::OutputClosed),
                _ => Error::failed(format!("cannot write the output: {error}")),
            })
    }

    /// Prints a hint for people to standard error.
    pub(crate) fn hint(self, line: impl Display) {
        if !self.is_json {
            let _ = writeln!(io::stderr(), "{}", OneLine(line));
        }
    }

    /// Prints to standard error, as JSON or as lines of text.
    pub(crate) fn aside(self, json: &Value, lines: impl IntoIterator<Item: Display>) {
        if self.is_json {
            let _ = io::stderr().write_all(json_line(&json.to_string()).as_bytes());
        }
        lines.into_iter().for_each(|line| self.hint(line));
    }

    pub(crate) fn error(self, error: &Error) {
        let Error {
            message,
            code,
            details,
            ..
        } = error;
        let message = without_tickets(message);
        let line = match (code, message.is_empty()) {
            (None, true) => return,
            (None, false) => format!("error: {message}"),
            (Some(code), true) => format!("error: {code}"),
            (Some(code), false) => format!("error: {code}: {message}"),
        };
        let json = json!({ "error": { "code": code.map(|it| it.name()), "message": message, "details": details } });
        self.aside(
            &json,
            [line]
                .into_iter()
                .chain(details.iter().map(|detail| format!("detail: {detail}"))),
        );
    }
}

/// Aligns the cells of rows, and returns one line for each row.
pub(crate) fn table<const N: usize>(rows: impl IntoIterator<Item = [String; N]>) -> Vec<String> {
    let rows: Vec<_> = rows.into_iter().collect();
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(|column| width(column).min(MAX_COLUMN_WIDTH));
    let line = |row: &[String; N]| {
        let line: String = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:width$}  "))
            .collect();
        line.trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// Escapes the characters that JSON allows in strings, but terminals interpret.
fn json_line(json: &str) -> String {
    let mut line = String::with_capacity(json.len() + 1);
    for c in json.chars() {
        if c > '~' && !c.is_alphanumeric() && OneLine(c).to_string().starts_with('\\') {
            let _ = write!(line, "\\u{:04x}", u32::from(c));
        } else {
            line.push(c);
        }
    }
    line + "\n"
}

const MAX_COLUMN_WIDTH: usize = 80;
