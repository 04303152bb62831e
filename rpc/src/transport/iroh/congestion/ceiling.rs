//! [`Ceiling`]: limits the rate on paths that signal congestion with marks or with heavy losses.
//!
//! The highest rate of delivery overestimates such paths: a policer lets bursts pass, and a router with
//! ECN delivers the packets that it marks. See Flach et al., "An Internet-Wide Analysis of Traffic
//! Policing", 2016, and RFC 9002, section 7.1. All rates are bytes per second.

use std::time::Duration;

use crate::platform::QuicInstant as Instant;

#[derive(Clone, Debug, Default)]
pub(super) struct Ceiling {
    /// Rate after marks, and the time at which it was last reduced.
    marked: Option<(f64, Instant)>,
    /// Rate of a policer, and the number of rounds for which it applies.
    policed: Option<(f64, u32)>,
    losses: Option<Losses>,
    /// Rate during the previous heavy losses.
    lossy_rate: f64,
    /// Number of rounds for which these losses count as recent.
    congested_rounds: u32,
}

/// Traffic since the first of a series of losses.
#[derive(Clone, Copy, Debug)]
struct Losses {
    since: Instant,
    lost_bytes: u64,
    delivered_bytes: u64,
}

impl Ceiling {
    pub(super) fn apply(&self, rate: f64) -> f64 {
        let rate = self.marked.map_or(rate, |it| rate.min(it.0));
        self.policed.map_or(rate, |it| rate.min(it.0))
    }

    pub(super) const fn is_congested(&self) -> bool {
        self.congested_rounds > 0
    }

    pub(super) fn on_delivered(&mut self, bytes: u64) {
        self.losses
            .iter_mut()
            .for_each(|it| it.delivered_bytes += bytes);
    }

    pub(super) fn on_lost(&mut self, now: Instant, bytes: u64) {
        self.losses
            .get_or_insert(Losses {
                since: now,
                lost_bytes: 0,
                delivered_bytes: 0,
            })
            .lost_bytes += bytes;
    }

    /// Forgets the losses, which say nothing about the rate after an outage.
    pub(super) const fn on_outage(&mut self) {
        self.losses = None;
    }

    /// Reduces the rate, once for all packets that were sent before the reduction.
    pub(super) fn on_marked(&mut self, now: Instant, sent: Instant, rate: f64) {
        if self.marked.is_none_or(|(_, at)| sent > at) {
            self.marked = Some(((self.apply(rate) * DECREASE).max(PACKET_BYTES), now));
        }
    }

    /// Returns the rate that the path has sustained, if the path is congested. `rate` is the estimate so far.
    pub(super) fn end_round(
        &mut self,
        now: Instant,
        rate: f64,
        round_trip: Duration,
        was_underused: bool,
    ) -> Option<f64> {
        if let Some((limit, _)) = &mut self.marked {
            // Grows like the window of TCP, so that both get similar shares.
            *limit += (PACKET_BYTES / round_trip.as_secs_f64()).min(*limit / 8.0);
        }
        self.congested_rounds = self.congested_rounds.saturating_sub(1);
        self.marked.take_if(|it| it.0 > 2.0 * rate);
        self.policed = self
            .policed
            .and_then(|(rate, rounds)| Some((rate, rounds.checked_sub(1)?)));

        self.losses
            .take_if(|it| it.lost_bytes * 2 * HEAVY_SHARE < it.delivered_bytes);
        let losses = self
            .losses
            .take_if(|it| it.lost_bytes >= MIN_LOST_BYTES && now - it.since >= 2 * round_trip)?;
        if losses.lost_bytes * HEAVY_SHARE < losses.delivered_bytes {
            return None;
        }
        self.congested_rounds = POLICED_ROUNDS; // The mean rate of a sender that pauses is too low.
        if was_underused {
            return Some(rate * 0.9);
        }
        let sustained = losses.delivered_bytes as f64 / (now - losses.since).as_secs_f64();
        let before = std::mem::replace(&mut self.lossy_rate, sustained);
        // A policer delivers the same rate whatever is sent. Random losses take a share of it.
        if (sustained - before).abs() > before / 8.0 {
            return Some(sustained.max(rate / 3.0));
        }
        self.policed = Some((sustained.max(before), POLICED_ROUNDS));
        Some(sustained.max(before))
    }
}

const PACKET_BYTES: f64 = 1400.0;

/// Factor of the rate after a mark, as in CUBIC (RFC 9438).
const DECREASE: f64 = 0.7;

/// Losses are heavy if one byte is lost for this many delivered bytes.
const HEAVY_SHARE: u64 = 4;

/// Ten packets. Fewer losses are often close together by chance.
const MIN_LOST_BYTES: u64 = 12_000;

/// Number of rounds after which a higher rate is tried again, as in Linux.
const POLICED_ROUNDS: u32 = 48;
