//! [`log_error`]: writes an error to the log, under an identifier that its caller receives instead of the text.

use std::{collections::BTreeSet, fmt, sync::Mutex};

use super::{explain::warn, log_limiter::LogLimiter};
use crate::platform::{lock, random_u64};

/// Logs the text of an error, and returns the identifier that finds its line.
///
/// Each error has its own identifier and line, up to the limit of the log. The further errors of that period share one identifier, under
/// which each distinct text is logged once. An identifier never depends on the text, so callers cannot compare the texts of their errors.
pub(crate) fn log_error(text: &str) -> ErrorId {
    static LOG: ErrorLog = ErrorLog::new();
    let (id, line) = LOG.enter(&text[..text.floor_char_boundary(MAX_TEXT_BYTES)]);
    if let Some(line) = line {
        warn(&line);
    }
    id
}

/// A random number of 12 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ErrorId(u64);

impl fmt::Display for ErrorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}", self.0 >> 16)
    }
}

struct ErrorLog {
    limiter: LogLimiter<PERIOD_SECONDS, LINES_PER_PERIOD>,
    /// The identifier and the logged texts of the errors beyond the limit of this period.
    burst: Mutex<Option<(ErrorId, BTreeSet<String>)>>,
}

impl ErrorLog {
    const fn new() -> Self {
        Self {
            limiter: LogLimiter::new(),
            burst: Mutex::new(None),
        }
    }

    /// Returns the identifier of an error, and the line that must be written for it.
    fn enter(&self, text: &str) -> (ErrorId, Option<String>) {
        let (id, mut burst) = (ErrorId(random_u64()), lock(&self.burst));
        if self.limiter.permit().is_some() {
            *burst = None;
            return (id, Some(format!("error id {id}: {text} ({ADVICE})")));
        }
        let (id, texts) = burst.get_or_insert((id, BTreeSet::new()));
        let room = usize::from(LINES_PER_PERIOD).saturating_sub(texts.len());
        let line = (room > 0 && texts.insert(text.to_owned())).then(|| {
            let rest = if room == 1 {
                ", and further ones are not logged"
            } else {
                ""
            };
            format!("error id {id}: {text} (many calls fail: their errors share this id{rest})")
        });
        (*id, line)
    }
}

const ADVICE: &str =
    "the caller got only the code and this id; return a `Status` to send a message";

const PERIOD_SECONDS: u64 = 10;

/// Number of errors in a period that have their own line, and number of distinct texts that are logged beyond them.
const LINES_PER_PERIOD: u8 = 200;

/// Maximum length of a logged text, which may quote a request.
const MAX_TEXT_BYTES: usize = 4096;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_limited_and_its_identifiers_still_find_lines() {
        let (log, mut lines) = (ErrorLog::new(), Vec::new());
        for number in 0..2000 {
            let text = format!("cause {}.", number % 7);
            let (id, line) = log.enter(&text);
            lines.extend(line);
            let wanted = format!("error id {id}: {text}");
            assert!(lines.iter().any(|line| line.starts_with(&wanted)));
        }
        assert_eq!(lines.len(), usize::from(LINES_PER_PERIOD) + 7);

        lines.extend((0..2000).filter_map(|number| log.enter(&number.to_string()).1));
        assert_eq!(lines.len(), 2 * usize::from(LINES_PER_PERIOD));
        assert!(lines[lines.len() - 1].contains("further ones are not logged"));

        tokio::time::advance(Duration::from_secs(PERIOD_SECONDS)).await;
        assert_ne!(log.enter("same").0, log.enter("same").0);
    }
}
