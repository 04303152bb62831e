//! Durations in arguments and in the output.

use std::time::Duration;

/// Parses seconds, as grpcurl does, or a duration with units.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    blixard_rpc::internal::parse_duration(text)
        .filter(|it| !it.is_zero() && *it <= YEAR)
        .ok_or_else(|| {
            "expected a time above zero and of at most a year, such as 1.5, 500ms or 2m".to_owned()
        })
}

/// Returns milliseconds with three decimals.
pub(crate) fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1000.0
}

const YEAR: Duration = Duration::from_hours(365 * 24);
