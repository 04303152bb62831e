//! The grammar of durations in configuration files and on command lines.

use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

/// Parses a duration, or returns `None` if `text` is not one.
///
/// | Form | Examples |
/// |---|---|
/// | numbers with units, from the largest unit to the smallest | `250ms`, `1h30m`, `7d`, `1.5h`, `2 minutes` |
/// | seconds without a unit, as in grpcurl | `90`, `0.5` |
/// | clock time and ISO 8601 | `01:30:00`, `PT1H30M` |
///
/// A day has 24 hours. Months and years are refused, because their length varies. Callers check
/// their own range.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    let text = text.trim();
    let duration = if let Ok(seconds) = text.parse() {
        Duration::try_from_secs_f64(seconds).ok()?
    } else if let Some(Ok(millis)) = text.strip_suffix("ms").map(str::parse) {
        // Configuration files accept more milliseconds than jiff does.
        Duration::from_millis(millis)
    } else {
        // Only `Span` has days, and only `SignedDuration` has no limit for each unit.
        let signed = text.parse::<SignedDuration>().or_else(|_| {
            text.parse::<Span>()?
                .to_duration(SpanRelativeTo::days_are_24_hours())
        });
        signed.ok()?.try_into().ok()?
    };
    (duration <= MAX).then_some(duration)
}

/// Maximum duration. It can be added to the current time without an overflow.
const MAX: Duration = Duration::from_millis(u64::MAX);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_are_read() {
        for (text, micros) in [
            ("7us", 7),
            ("150ms", 150_000),
            ("007s", 7_000_000),
            ("2 m", 120_000_000),
            ("2 minutes", 120_000_000),
            ("0s", 0),
            ("1.5", 1_500_000),
            (" 90 ", 90_000_000),
            ("90m", 5_400_000_000),
            ("1h30m", 5_400_000_000),
            ("1h 30m", 5_400_000_000),
            ("1.5h", 5_400_000_000),
            ("01:30:00", 5_400_000_000),
            ("PT1H30M", 5_400_000_000),
            ("7d", 604_800_000_000),
            ("1d12h", 129_600_000_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_micros(micros)), "{text}");
        }
        assert_eq!(parse(&format!("{}ms", u64::MAX)), Some(MAX));
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            "h",
            "soon",
            "1ü",
            "1h30",
            "30m1h",
            "-1",
            "-1h",
            "1d ago",
            "1mo",
            "1y",
            "nan",
            "inf",
            "1e19",
            "9000000000000000000s",
            "9999999999999999999d",
            "99999999999999999999h",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
