//! [`Meter`]: measures how much a path carries, whatever its controller.

use std::time::Duration;

use crate::{platform::QuicInstant as Instant, transport::link::NARROW_TIME};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Meter {
    /// The current interval in which the sender has filled the path.
    full: Option<Interval>,
    /// Bits per second, and the time of the measurement.
    rate: Option<(u64, Instant)>,
    /// The same for the last complete interval, which may belong to an earlier call.
    sample: Option<(u64, Instant)>,
    large_losses: Option<Losses>,
}

#[derive(Clone, Copy, Debug)]
struct Interval {
    since: Instant,
    acked_at: Instant,
    bytes: u64,
}

/// Losses of large packets since such a packet has last arrived. QUIC reports a loss only when a later
/// packet is acknowledged, so an outage causes one report and no series.
#[derive(Clone, Copy, Debug)]
struct Losses {
    smallest_bytes: u64,
    count: u32,
    first: Instant,
    last: Instant,
    muted_until: Option<Instant>,
}

impl Meter {
    /// Returns the bits per second that the path carried when it was last full, or zero if it is too narrow
    /// for the packets of QUIC.
    pub(super) fn rate(&self) -> Option<u64> {
        self.muted_until().map(|_| 0).or_else(|| Some(self.rate?.0))
    }

    /// Returns until when nothing may be sent on a narrow path (RFC 9000, section 14). Keep-alives would
    /// hide the fault from the peer, and keep iroh from moving to the relay.
    pub(super) fn muted_until(&self) -> Option<Instant> {
        self.large_losses.as_ref()?.muted_until
    }

    pub(super) fn on_acked(&mut self, bytes: u64) {
        self.full.iter_mut().for_each(|it| it.bytes += bytes);
        self.large_losses.take_if(|it| bytes >= it.smallest_bytes);
    }

    pub(super) fn on_end_acks(&mut self, now: Instant, is_full: bool) {
        self.rate.take_if(|it| now - it.1 > RATE_LIFETIME);
        // The call with the large message may have been cancelled.
        self.large_losses
            .take_if(|it| now > it.last.max(it.muted_until.unwrap_or(it.last)) + MUTE_TIME);
        self.full
            .take_if(|it| !is_full || now - it.acked_at > INTERVAL);
        if !is_full {
            return;
        }
        let new = Interval {
            since: now,
            acked_at: now,
            bytes: 0,
        };
        let full = self.full.get_or_insert(new);
        full.acked_at = now;
        if now - full.since >= INTERVAL {
            let rate = (full.bytes as f64 * 8.0 / (now - full.since).as_secs_f64()) as u64;
            // A slow start or a short outage spoils one interval.
            let before = self
                .sample
                .replace((rate, now))
                .filter(|it| now - it.1 < SAMPLE_LIFETIME);
            self.rate = before.map(|it| (it.0.max(rate).max(1), now)).or(self.rate);
            *full = new;
        }
    }

    pub(super) fn on_lost(&mut self, now: Instant, bytes: u64) {
        if bytes < LARGE_BYTES {
            return;
        }
        let losses = self.large_losses.get_or_insert(Losses {
            smallest_bytes: bytes,
            count: 0,
            first: now,
            last: now,
            muted_until: None,
        });
        losses.smallest_bytes = losses.smallest_bytes.min(bytes);
        losses.count += u32::from(now > losses.last);
        losses.last = now;
        // QUIC itself falls back from larger packets to its minimum.
        if losses.count >= MIN_REPORTS
            && now - losses.first >= NARROW_TIME
            && losses.smallest_bytes <= MIN_MTU_BYTES
        {
            losses.muted_until.get_or_insert(now + MUTE_TIME);
        }
    }
}

/// Returns whether data should take the relay, given each path's kind and bits per second.
///
/// A throttled path looks like a slow link. The relay is therefore tried, and kept unless it is slow too.
pub(crate) fn prefers_relay(paths: impl Iterator<Item = (bool, Option<u64>)>) -> bool {
    let mut rates = [None; 2];
    for (is_relay, rate) in paths {
        rate.inspect(|it| *rates[usize::from(is_relay)].get_or_insert(0) += it);
    }
    let [direct, relay]: [Option<u64>; 2] = rates;
    direct.is_some_and(|direct| direct < SLOW_RATE && relay.is_none_or(|it| it > 2 * direct))
}

/// Bits per second below which a direct path may be throttled.
pub(super) const SLOW_RATE: u64 = 512_000;

const INTERVAL: Duration = Duration::from_secs(3);

const SAMPLE_LIFETIME: Duration = Duration::from_secs(60);

/// Time after which a slow path gets another chance.
const RATE_LIFETIME: Duration = Duration::from_secs(300);

/// Every path carries smaller packets (RFC 791).
const LARGE_BYTES: u64 = 548;

const MIN_MTU_BYTES: u64 = 1200;

/// A full queue also prefers small packets, but rarely this often in a row.
const MIN_REPORTS: u32 = 8;

/// iroh abandons a path after 15 seconds of silence.
const MUTE_TIME: Duration = Duration::from_secs(18);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rate after phases of seconds, in each tenth of which these bytes are acknowledged and lost.
    fn rate(phases: &[(u32, u64, u64)]) -> Option<u64> {
        let (mut meter, mut now) = (Meter::default(), Instant::now());
        for &(seconds, acked, lost) in phases {
            for _ in 0..10 * seconds {
                now += Duration::from_millis(100);
                if acked > 0 {
                    meter.on_acked(acked);
                    meter.on_end_acks(now, acked >= 1200);
                    meter.on_lost(now, lost);
                }
            }
        }
        meter.rate()
    }

    #[test]
    fn the_relay_is_kept_only_if_it_is_much_faster_than_a_slow_path() {
        for (direct, relay, expected) in [
            (None, None, false),
            (Some(32_000), None, true),
            (Some(32_000), Some(4_000_000), true),
            (Some(64_000), Some(70_000), false),
            (Some(600_000), Some(4_000_000), false),
        ] {
            assert_eq!(
                prefers_relay([(false, direct), (false, None), (true, relay)].into_iter()),
                expected
            );
        }
    }

    #[test]
    fn only_a_full_path_has_a_rate() {
        assert_eq!(rate(&[(7, 1200, 1200)]), Some(96_000));
        assert_eq!(
            rate(&[(7, 1200, 0), (30, 0, 0), (1, 1200, 0)]),
            Some(96_000)
        );
        assert_eq!(rate(&[(60, 100, 0)]), None);
        assert_eq!(
            rate(&[(4, 1200, 0), (9, 100, 0), (4, 1200, 0)]),
            Some(96_000)
        );
        assert_eq!(rate(&[(7, 1200, 0), (301, 100, 0)]), None);
    }

    #[test]
    fn a_path_is_narrow_while_only_small_packets_arrive() {
        assert_eq!(rate(&[(6, 40, 1200)]), Some(0));
        assert_eq!(rate(&[(6, 600, 1150)]), Some(0));
        assert_eq!(rate(&[(6, 40, 1452)]), None);
        assert_eq!(rate(&[(6, 40, 1200), (1, 1200, 0)]), None);
        assert_eq!(rate(&[(6, 40, 1200), (40, 40, 0)]), None);
    }
}
