//! The `grpc-timeout` header, which contains the remaining time of a call. [`CallDeadline`] distinguishes calls that ended at their
//! deadline from cancelled calls.

use std::time::Duration;

use http::HeaderValue;
use tokio::time::Instant;

/// Error for a value that is not a valid timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// Parses a timeout.
///
/// # Errors
/// Returns an error unless the value consists of one to eight digits and one of the units `H M S m u n`.
pub(crate) fn parse(value: &[u8]) -> Result<Duration, Malformed> {
    let (unit, digits) = value.split_last().ok_or(Malformed)?;
    if digits.is_empty() || digits.len() > MAX_DIGITS || !digits.iter().all(u8::is_ascii_digit) {
        return Err(Malformed);
    }
    let number = digits
        .iter()
        .fold(0_u64, |number, digit| number * 10 + u64::from(digit - b'0'));
    Ok(match unit {
        b'H' => Duration::from_secs(number * 3600),
        b'M' => Duration::from_secs(number * 60),
        b'S' => Duration::from_secs(number),
        b'm' => Duration::from_millis(number),
        b'u' => Duration::from_micros(number),
        b'n' => Duration::from_nanos(number),
        _ => return Err(Malformed),
    })
}

/// Formats a timeout in the finest unit that can represent it, rounded up. Returns `None` if the timeout is too long for every unit.
pub(crate) fn format(timeout: Duration) -> Option<HeaderValue> {
    let ns = timeout.as_nanos();
    let (number, unit) = UNITS
        .iter()
        .map(|(unit_ns, unit)| (ns.div_ceil(*unit_ns), unit))
        .find(|(number, _)| *number < 10_u128.pow(MAX_DIGITS as u32))?;
    let text = format!("{number}{unit}");
    Some(HeaderValue::from_maybe_shared(bytes::Bytes::from(text)).expect("digits and a letter"))
}

/// Deadline of a call, which the client compares with the time at which the call ended.
///
/// gRPC uses `CANCELLED` both for calls that the server has cancelled and for calls that it has ended at their deadline. The specification
/// [asks clients](https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md#client-cancellation) to distinguish them by the time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallDeadline {
    /// The deadline on the client's clock.
    pub(crate) at: Instant,
    /// The timeout that was sent to the server.
    pub(crate) timeout: Duration,
}

impl CallDeadline {
    /// Returns whether the deadline has passed on the client's clock.
    pub(crate) fn has_passed(self) -> bool {
        self.at <= Instant::now()
    }

    /// Returns whether the deadline may have passed on the server's clock when it reset the stream.
    pub(crate) fn may_have_passed(self) -> bool {
        let margin = (TICK + self.timeout / DRIFT).min(self.timeout / LARGEST_MARGIN);
        self.at <= Instant::now() + margin
    }
}

/// Resolution of coarse system clocks. The coarsest common clock has ticks of 15.6 ms (Windows), and a timer that counts ticks may fire one
/// tick early.
const TICK: Duration = Duration::from_millis(16);

/// Inverse of the maximum drift between two clocks. While NTP adjusts both clocks, each drifts by at most 500 ppm.
const DRIFT: u32 = 1000;

/// The margin is at most a tenth of the timeout. Otherwise a handler that cancels a short call early could be mistaken for the deadline.
const LARGEST_MARGIN: u32 = 10;

const MAX_DIGITS: usize = 8;

const UNITS: [(u128, char); 6] = [
    (1, 'n'),
    (1_000, 'u'),
    (1_000_000, 'm'),
    (1_000_000_000, 'S'),
    (60_000_000_000, 'M'),
    (3_600_000_000_000, 'H'),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reset_shortly_before_the_deadline_counts_as_the_deadline() {
        for (timeout_ms, early_ms) in [
            (20, 2),
            (100, 10),
            (1_000, 17),
            (60_000, 76),
            (3_600_000, 3_616),
        ] {
            let timeout = Duration::from_millis(timeout_ms);
            let deadline = CallDeadline {
                at: Instant::now() + timeout,
                timeout,
            };
            tokio::time::advance(timeout - Duration::from_millis(early_ms + 1)).await;
            assert!(!deadline.may_have_passed(), "{timeout:?}");
            tokio::time::advance(Duration::from_millis(1)).await;
            assert!(
                deadline.may_have_passed() && !deadline.has_passed(),
                "{timeout:?}"
            );
            tokio::time::advance(Duration::from_millis(early_ms)).await;
            assert!(
                deadline.may_have_passed() && deadline.has_passed(),
                "{timeout:?}"
            );
        }
    }

    #[test]
    fn every_unit_is_read() {
        for (text, expected) in [
            ("1H", Duration::from_secs(3600)),
            ("2M", Duration::from_secs(120)),
            ("99999999S", Duration::from_secs(99_999_999)),
            ("5m", Duration::from_millis(5)),
            ("6u", Duration::from_micros(6)),
            ("07n", Duration::from_nanos(7)),
            ("0S", Duration::ZERO),
        ] {
            assert_eq!(parse(text.as_bytes()), Ok(expected), "{text}");
        }
        for text in [
            "",
            "1",
            "S",
            "1s",
            "-1S",
            "1.5S",
            " 1S",
            "1 S",
            "123456789S",
            "1HS",
            "+1S",
        ] {
            assert_eq!(parse(text.as_bytes()), Err(Malformed), "{text}");
        }
    }

    #[test]
    fn what_is_written_is_read_back_and_never_shorter() {
        for timeout in [
            Duration::ZERO,
            Duration::from_nanos(1),
            Duration::from_nanos(99_999_999),
            Duration::from_nanos(100_000_001),
            Duration::from_secs(60),
            Duration::from_secs(99_999_999) + Duration::from_nanos(1),
            Duration::from_secs(200 * 365 * 24 * 3600),
        ] {
            let text = format(timeout).unwrap();
            assert!(text.len() <= MAX_DIGITS + 1, "{text:?}");
            let back = parse(text.as_bytes()).unwrap();
            assert!(back >= timeout, "{timeout:?} became {back:?}");
            assert!(back <= timeout + timeout / 10_000);
        }
        assert_eq!(format(Duration::from_secs(60)).unwrap(), "60000000u");
        assert_eq!(format(Duration::MAX), None);
    }
}
