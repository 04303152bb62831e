//! Parses the values of settings: names, durations, sizes, priorities and status codes.

use std::time::Duration;

use syn::{Ident, LitStr};

use super::list::{Setting, unknown};
use crate::{errors::Errors, name::is_proto_name};

/// Returns the value of `package = ".."`.
pub(super) fn package(setting: &Setting, errors: &Errors) -> Option<String> {
    let text = setting.text("demo.v1", errors)?;
    if text.value().split('.').all(is_proto_name) {
        return Some(text.value());
    }
    errors.at(text, "not a protobuf package: write names joined by dots, each of ASCII letters, digits and `_` and not beginning with a digit, like \"demo.v1\"");
    None
}

pub(super) fn wire_name(setting: &Setting, example: &str, errors: &Errors) -> Option<String> {
    let text = setting.text(example, errors)?;
    if is_proto_name(&text.value()) {
        Some(text.value())
    } else {
        errors.at(
            text,
            format_args!("not a protobuf name: write ASCII letters, digits and `_`, not beginning with a digit, like \"{example}\""),
        );
        None
    }
}

pub(super) fn or_report<T>(text: &LitStr, value: Result<T, String>, errors: &Errors) -> Option<T> {
    value.map_err(|message| errors.at(text, message)).ok()
}

pub(super) fn deadline(text: &str) -> Result<Duration, String> {
    let form =
        "write a whole number and its unit, `us`, `ms`, `s`, `m` or `h`, like \"5s\" or \"250ms\"";
    match duration(text) {
        None => Err(format!("not a deadline: {form}")),
        Some(Duration::ZERO) => Err(
            "a deadline of zero would fail every call: write how long a call may take".into(),
        ),
        Some(duration) if duration > MAX_DEADLINE => {
            Err("a deadline is at most one year: remove the deadline if calls may take any length of time".into())
        }
        Some(duration) => Ok(duration),
    }
}

/// Parses whole numbers with units, such as `1h30m`. This is a subset of the grammar in
/// `rpc/src/platform/duration.rs`, whose parser every user of the macros would otherwise have to compile.
fn duration(mut text: &str) -> Option<Duration> {
    let mut units = TIME_UNITS.iter();
    let mut micros = 0_u64;
    loop {
        let (number, rest) = quantity(text)?;
        let (name, rest) =
            rest.split_at(rest.find(|c| !char::is_alphabetic(c)).unwrap_or(rest.len()));
        // The search continues after the previous unit, so units must decrease.
        let (_, unit) = units.find(|(known, _)| *known == name)?;
        micros = micros.saturating_add(number.saturating_mul(*unit));
        text = rest.trim_start();
        if text.is_empty() {
            return Some(Duration::from_micros(micros));
        }
    }
}

pub(super) fn priority(text: &LitStr) -> Result<Ident, String> {
    let variant = match text.value().as_str() {
        "bulk" => "Bulk",
        "normal" => "Normal",
        "high" => "High",
        "critical" => "Critical",
        other => return Err(unknown("priority", &other, PRIORITIES)),
    };
    Ok(Ident::new(variant, proc_macro2::Span::call_site()))
}

pub(super) fn bytes(text: &str) -> Result<usize, String> {
    let bytes = quantity(text).and_then(|(number, unit)| {
        let unit = match unit {
            "B" | "" => 1,
            "KiB" => 1024,
            "MiB" => 1024 * 1024,
            _ => return None,
        };
        number.checked_mul(unit)
    });
    match bytes {
        None => Err(
            "not a size: write a whole number and its unit, `B`, `KiB` or `MiB`, like \"64KiB\""
                .into(),
        ),
        Some(0) => Err(
            "a limit of zero would refuse every message: write how many bytes a message may have"
                .into(),
        ),
        Some(bytes) if bytes > MAX_MESSAGE_BYTES => Err(format!(
            "a method can only lower the limit of {} MiB: remove this setting, and raise the limit with `SizeLimits` on both sides",
            MAX_MESSAGE_BYTES / 1024 / 1024
        )),
        Some(bytes) => usize::try_from(bytes).map_err(|error| error.to_string()),
    }
}

/// Splits `text` into a number and its unit.
fn quantity(text: &str) -> Option<(u64, &str)> {
    let digits = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    Some((number.parse().ok()?, unit.trim_start()))
}

pub(super) fn code(text: &LitStr) -> Result<Ident, String> {
    let name = text.value();
    match name.as_str() {
        "OK" => Err("an error is not OK: name the code of the failure, like \"NOT_FOUND\"".into()),
        name if CODES.contains(&name) => {
            let variant = name
                .split('_')
                .map(|word| word[..1].to_owned() + &word[1..].to_lowercase())
                .collect::<String>();
            Ok(Ident::new(&variant, text.span()))
        }
        name => Err(unknown("code", &name, CODES)),
    }
}

const CODES: &[&str] = &[
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

const PRIORITIES: &[&str] = &["bulk", "normal", "high", "critical"];

/// Units of a deadline, in microseconds.
const TIME_UNITS: &[(&str, u64)] = &[
    ("d", 86_400_000_000),
    ("h", 3_600_000_000),
    ("m", 60_000_000),
    ("s", 1_000_000),
    ("ms", 1000),
    ("us", 1),
];

/// Maximum deadline: one year.
const MAX_DEADLINE: Duration = Duration::from_secs(365 * 24 * 3600);

/// Maximum size of a message that a transport carries.
const MAX_MESSAGE_BYTES: u64 = 10 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_have_units() {
        let check = |text, expected| assert_eq!(deadline(text).ok(), expected, "{text}");
        check("5s", Some(Duration::from_secs(5)));
        check("250ms", Some(Duration::from_millis(250)));
        check("7us", Some(Duration::from_micros(7)));
        check("2 m", Some(Duration::from_secs(120)));
        check("1h30m", Some(Duration::from_secs(5400)));
        check("1m 500ms", Some(Duration::from_millis(60_500)));
        check("8760h", Some(MAX_DEADLINE));
        check("365d", Some(MAX_DEADLINE));
        for wrong in [
            "",
            "s",
            "5",
            "5 sec",
            "-5s",
            "1.5s",
            "1h30",
            "30m1h",
            "0ms",
            "8761h",
            "18446744073709551615h",
            "18446744073709551616s",
        ] {
            check(wrong, None);
        }
    }

    #[test]
    fn sizes_have_units() {
        let check = |text, expected| assert_eq!(bytes(text).ok(), expected, "{text}");
        check("10", Some(10));
        check("10B", Some(10));
        check("64KiB", Some(65_536));
        check("10 MiB", Some(10_485_760));
        for wrong in [
            "",
            "MiB",
            "0",
            "1kb",
            "1MB",
            "11MiB",
            "10485761",
            "18446744073709551615MiB",
        ] {
            check(wrong, None);
        }
    }

    #[test]
    fn codes_are_named_as_in_the_grpc_document() {
        let check = |text: &str, expected: Option<&str>| {
            let literal = LitStr::new(text, proc_macro2::Span::call_site());
            let found = code(&literal).ok().map(|ident| ident.to_string());
            assert_eq!(found.as_deref(), expected, "{text}");
        };
        check("NOT_FOUND", Some("NotFound"));
        check("DATA_LOSS", Some("DataLoss"));
        check("ABORTED", Some("Aborted"));
        check("OK", None);
        check("NotFound", None);
    }
}
