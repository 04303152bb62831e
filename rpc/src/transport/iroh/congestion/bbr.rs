//! [`Bbr`]: congestion control that does not mistake random losses for congestion.
//!
//! This is the model of the first version of BBR (Cardwell et al., "BBR: Congestion-Based Congestion
//! Control", 2016), which Linux uses for TCP. The sender measures the highest rate of delivery and
//! the lowest round trip, and sends at that rate. A [`Ceiling`] keeps it from flooding paths that
//! signal congestion without a queue. CUBIC halves its rate every few losses. The BBR3 of noq collapses
//! above 2 % of loss and ignores ECN. `just bench links` compares all three.

use std::{any::Any, collections::VecDeque, sync::Arc, time::Duration};

use noq_proto::{
    RttEstimator,
    congestion::{Controller, ControllerFactory, ControllerMetrics},
};

use super::ceiling::Ceiling;
use crate::platform::QuicInstant as Instant;

/// Number of later packets, and of round trips, after which a far connection regards a packet as lost.
/// The defaults of 3 and 9/8 mistake reordering for loss, and noq does not adapt them as TCP does.
pub(super) const LOSS_THRESHOLDS: (u32, f32) = (u32::MAX, 1.5);

/// Creates a [`Bbr`] for each path.
#[derive(Debug)]
pub(super) struct BbrFactory;

impl ControllerFactory for BbrFactory {
    fn build(self: Arc<Self>, now: Instant, _mtu: u16) -> Box<dyn Controller> {
        Box::new(Bbr::new(now))
    }
}

/// Congestion controller of one path. A round ends when a packet is acknowledged that was sent in it.
#[derive(Clone, Debug)]
struct Bbr {
    phase: Phase,
    window_bytes: u64,
    in_flight_bytes: u64,
    delivery: Delivery,
    /// State of the delivery at each time at which unacknowledged packets were sent. Packet numbers
    /// would be ambiguous, because the handshake has numbers of its own.
    sent: VecDeque<(Instant, Delivery)>,
    /// Highest rates of the last rounds in bytes per second, beginning with the current round.
    rates: [f64; RATE_ROUNDS],
    /// Rate before the current attempt to find a higher one.
    known_rate: f64,
    /// Lowest round trip, and the time at which it was measured.
    min_rtt: Option<(Duration, Instant)>,
    /// Number of delivered bytes at the beginning of the round.
    round_began_bytes: u64,
    ceiling: Ceiling,
    /// Whether this round has built a queue or lost a packet.
    has_filled_path: bool,
    /// Factor of the rate in round 0 of [`Phase::Cruise`].
    probe_gain: f64,
    outage_ended_at: Instant,
    /// Time of the last acknowledgement that was not ahead of the rate, and the bytes since then.
    burst: (Instant, u64),
    /// Bytes by which acknowledgements were ahead of the rate in the last rounds. Radio links deliver
    /// them in batches, and the window must last from one batch to the next.
    bursts: [u64; RATE_ROUNDS],
    /// Number of delivered bytes up to which the application has not filled the path.
    underused_until_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Doubles the rate in each round, until it has not grown for three rounds.
    Startup { flat_rounds: u8 },
    /// Empties the queue that a higher rate has built.
    Drain,
    /// Tries a higher rate in round 0, a lower one in round 1, and then keeps the rate.
    Cruise { round: u8 },
    /// Keeps the queue empty, to measure the round trip again.
    Measure {
        until: Instant,
        was_startup: bool,
        window_bytes: u64,
    },
}

/// Progress of the acknowledgements, from which two snapshots give a rate.
#[derive(Clone, Copy, Debug)]
struct Delivery {
    bytes: u64,
    acked_at: Instant,
    /// Time at which the last acknowledged packet was sent.
    sent_at: Instant,
    is_underused: bool,
}

impl Bbr {
    fn new(now: Instant) -> Self {
        Self {
            phase: Phase::Startup { flat_rounds: 0 },
            window_bytes: INITIAL_WINDOW_BYTES,
            in_flight_bytes: 0,
            delivery: Delivery {
                bytes: 0,
                acked_at: now,
                sent_at: now,
                is_underused: true,
            },
            sent: VecDeque::new(),
            rates: [0.0; RATE_ROUNDS],
            known_rate: 0.0,
            min_rtt: None,
            round_began_bytes: 0,
            ceiling: Ceiling::default(),
            has_filled_path: false,
            probe_gain: PROBE_GAIN,
            outage_ended_at: now,
            burst: (now, 0),
            bursts: [0; RATE_ROUNDS],
            underused_until_bytes: INITIAL_WINDOW_BYTES,
        }
    }

    fn acked(&mut self, now: Instant, sent_at: Instant, bytes: u64) {
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(bytes);
        self.delivery.bytes += bytes;
        let expected = self.round_trip().as_secs_f64()
            + INITIAL_WINDOW_BYTES as f64 / self.rate().max(MIN_RATE);
        if (now - self.delivery.acked_at)
            .saturating_sub(MAX_POLICED_TIME)
            .as_secs_f64()
            > expected
        {
            self.outage_ended_at = now;
            self.ceiling.on_outage();
        }
        self.ceiling.on_delivered(bytes);
        self.measure_burst(now, bytes);
        self.delivery.acked_at = now;
        self.delivery.sent_at = self.delivery.sent_at.max(sent_at);
        self.measure_round_trip(now, now.saturating_duration_since(sent_at));
        // Earlier packets are lost or reordered, and give no rate.
        while self.sent.front().is_some_and(|(at, _)| *at < sent_at) {
            self.sent.pop_front();
        }
        if let Some(&(_, then)) = self.sent.front().filter(|(at, _)| *at == sent_at) {
            if then.bytes >= self.round_began_bytes {
                self.end_round(now, then.is_underused);
            }
            // Acknowledgements can arrive in bursts, but data is never delivered faster than it was sent.
            let time = (now - then.acked_at).max(sent_at.saturating_duration_since(then.sent_at));
            let rate = (self.delivery.bytes - then.bytes) as f64 / time.as_secs_f64().max(1e-6);
            self.rates[0] = self.rates[0].max(rate);
        }
        if self.phase == Phase::Drain && self.in_flight_bytes <= self.path_bytes(1.0) {
            self.phase = Phase::Cruise { round: 2 };
        }
        self.window_bytes = match self.phase {
            // The first rates are too low to limit the window.
            Phase::Startup { .. } if self.window_bytes >= self.path_bytes(STARTUP_GAIN) => {
                self.window_bytes
            }
            Phase::Startup { .. } => self.window_bytes + bytes,
            _ if self.ceiling.is_congested() && self.path_bytes(2.0) <= MIN_WINDOW_BYTES => {
                (self.window_bytes + bytes).min(self.path_bytes(2.0))
            }
            _ => {
                let burst = self
                    .bursts
                    .into_iter()
                    .max()
                    .unwrap_or(0)
                    .min((self.rate() * MAX_BATCH_TIME.as_secs_f64()) as u64);
                (self.window_bytes + bytes).min(self.path_bytes(2.0) + burst)
            }
        };
    }

    fn measure_burst(&mut self, now: Instant, bytes: u64) {
        let expected = (self.rate() * (now - self.burst.0).as_secs_f64()) as u64;
        match self.burst.1.checked_sub(expected) {
            Some(ahead) if now - self.burst.0 < MAX_BATCH_TIME => {
                self.bursts[0] = self.bursts[0].max(ahead);
                self.burst.1 += bytes;
            }
            _ => self.burst = (now, bytes),
        }
    }

    fn measure_round_trip(&mut self, now: Instant, rtt: Duration) {
        match self.min_rtt {
            Some((min, at)) if min < rtt && now - at < MIN_RTT_LIFETIME => {}
            Some((min, _)) if min < rtt && !matches!(self.phase, Phase::Measure { .. }) => {
                // A long queue shows that the path has become slower.
                let is_outdated = rtt > 3 * min;
                if is_outdated && self.rates[1] > 0.0 && !self.delivery.is_underused {
                    self.rates[2..].fill(0.0);
                }
                self.phase = Phase::Measure {
                    until: now + MEASURE_TIME,
                    window_bytes: self.path_bytes(if is_outdated { 0.0 } else { 0.5 }),
                    was_startup: matches!(self.phase, Phase::Startup { .. }),
                };
                self.min_rtt = Some((rtt, now));
            }
            _ => self.min_rtt = Some((rtt, now)),
        }
        if let Phase::Measure {
            ref mut until,
            was_startup,
            window_bytes,
        } = self.phase
        {
            self.underused_until_bytes = self.delivery.bytes + self.in_flight_bytes + 1;
            if self.in_flight_bytes > window_bytes {
                *until = now + MEASURE_TIME;
            }
            // Only a packet that was sent into the empty queue gives the round trip.
            let is_over = now >= *until && now + MEASURE_TIME >= *until + rtt;
            if is_over && was_startup {
                self.phase = Phase::Startup { flat_rounds: 0 };
            } else if is_over {
                self.phase = Phase::Cruise { round: 2 };
            }
        }
    }

    fn end_round(&mut self, now: Instant, was_underused: bool) {
        let congested = self
            .ceiling
            .end_round(now, self.rate(), self.round_trip(), was_underused);
        if let Some(limit) = congested {
            self.rates = self.rates.map(|it| it.min(limit));
        }
        self.bursts.rotate_right(1);
        self.bursts[0] = 0;
        let is_large = self.delivery.bytes - self.round_began_bytes >= LARGE_ROUND_BYTES;
        self.round_began_bytes = self.delivery.bytes;
        let rate = self.rate();
        // A round in which the application had little to send does not show that the path is slower.
        if !was_underused {
            self.rates.rotate_right(1);
            self.rates[0] = 0.0;
        }
        let has_filled_path = std::mem::take(&mut self.has_filled_path);
        self.phase = match self.phase {
            Phase::Startup { .. } if congested.is_some() => Phase::Drain,
            Phase::Startup { .. } if rate >= self.known_rate * 1.25 => {
                self.known_rate = rate;
                Phase::Startup { flat_rounds: 0 }
            }
            Phase::Startup { .. } if was_underused && !is_large => self.phase,
            Phase::Startup { flat_rounds: 2.. } => Phase::Drain,
            Phase::Startup { flat_rounds } => Phase::Startup {
                flat_rounds: flat_rounds + 1,
            },
            // The pacer of QUIC loses the time by which its timer is late, which can cancel the gain.
            Phase::Cruise { round: 0 }
                if !has_filled_path && !was_underused && self.probe_gain < 2.0 =>
            {
                self.probe_gain *= 1.1;
                self.phase
            }
            // The result of round 0 has arrived. While the rate grows, the next attempt follows at once.
            Phase::Cruise { round } if round >= 7 || round == 1 && rate > self.known_rate * 1.1 => {
                self.probe_gain = PROBE_GAIN;
                self.known_rate = rate;
                Phase::Cruise { round: 0 }
            }
            Phase::Cruise { round } => Phase::Cruise { round: round + 1 },
            Phase::Drain | Phase::Measure { .. } => self.phase,
        };
    }

    fn rate(&self) -> f64 {
        self.rates.into_iter().fold(0.0, f64::max)
    }

    fn round_trip(&self) -> Duration {
        self.min_rtt
            .map_or(Duration::ZERO, |(rtt, _)| rtt)
            .max(SCHEDULING_DELAY)
    }

    /// Returns a multiple of the bytes that the path holds without a queue.
    fn path_bytes(&self, factor: f64) -> u64 {
        let bytes = self.rate() * self.round_trip().as_secs_f64() * factor;
        (bytes as u64).max(MIN_WINDOW_BYTES >> u8::from(self.ceiling.is_congested()))
    }

    /// Returns the bytes per second to send, or `None` while only the window limits them.
    fn pacing_rate(&self) -> Option<u64> {
        let (rtt, _) = self.min_rtt?;
        let gain = match self.phase {
            Phase::Startup { .. } => STARTUP_GAIN,
            Phase::Drain => 1.0 / STARTUP_GAIN,
            Phase::Cruise { round: 0 } => self.probe_gain,
            Phase::Cruise { round: 1 } => 0.75,
            Phase::Cruise { .. } | Phase::Measure { .. } => 0.99,
        };
        let least = match self.phase {
            // Small calls give rates that are far too low.
            Phase::Startup { .. } => {
                INITIAL_WINDOW_BYTES as f64 / rtt.as_secs_f64().clamp(1e-3, 1.0)
            }
            _ => 0.0,
        };
        Some(
            self.ceiling
                .apply(self.rate().max(least) * gain)
                .max(MIN_RATE) as u64,
        )
    }
}

impl Controller for Bbr {
    fn on_packet_sent(&mut self, now: Instant, bytes: u16, _number: u64) {
        // Time without packets in flight is not part of any rate.
        if self.in_flight_bytes == 0 {
            (self.delivery.acked_at, self.delivery.sent_at) = (now, now);
        }
        if self.phase == (Phase::Cruise { round: 0 }) {
            self.has_filled_path |= self.in_flight_bytes as f64
                >= 1.15 * self.rate() * self.round_trip().as_secs_f64() + f64::from(bytes);
        }
        self.in_flight_bytes += u64::from(bytes);
        self.delivery.is_underused = self.delivery.bytes < self.underused_until_bytes;
        if self.sent.back().is_none_or(|(at, _)| *at < now) {
            self.sent.push_back((now, self.delivery));
        }
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        _: u64,
        _: bool,
        _: &RttEstimator,
    ) {
        self.acked(now, sent, bytes);
    }

    fn on_end_acks(&mut self, _: Instant, in_flight: u64, app_limited: bool, _: Option<u64>) {
        self.in_flight_bytes = in_flight;
        if app_limited {
            self.underused_until_bytes = self.delivery.bytes + in_flight + 1;
        }
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        is_ecn: bool,
        lost_bytes: u64,
        _: u64,
    ) {
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(lost_bytes);
        self.has_filled_path = true;
        if is_persistent {
            self.window_bytes = MIN_WINDOW_BYTES / 2;
        }
        if is_ecn {
            self.ceiling.on_marked(now, sent, self.rate().max(MIN_RATE));
        } else {
            self.window_bytes = self
                .window_bytes
                .saturating_sub(lost_bytes)
                .max(MIN_WINDOW_BYTES / 2);
            if now > self.outage_ended_at + 2 * self.round_trip() {
                self.ceiling.on_lost(now, lost_bytes);
            }
        }
    }

    fn on_cwnd_limited(&mut self) {
        self.has_filled_path = true;
    }

    fn on_mtu_update(&mut self, _mtu: u16) {}

    fn window(&self) -> u64 {
        match self.phase {
            Phase::Measure { window_bytes, .. } => self.window_bytes.min(window_bytes),
            _ => self.window_bytes,
        }
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = ControllerMetrics::default();
        metrics.congestion_window = self.window();
        metrics.pacing_rate = self.pacing_rate();
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        INITIAL_WINDOW_BYTES
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Ten packets, the initial window of RFC 9002.
const INITIAL_WINDOW_BYTES: u64 = 14_720;

/// Four packets, so that a peer that acknowledges every second packet keeps the path busy. Congestion halves it.
const MIN_WINDOW_BYTES: u64 = 5888;

/// Bytes per second. QUIC also paces acknowledgements, which must not look like silence.
const MIN_RATE: f64 = 900.0;

/// Longest interval between batches of acknowledgements that the window covers.
const MAX_BATCH_TIME: Duration = Duration::from_millis(200);

/// 2 / ln 2, the smallest gain that doubles the rate of delivery in each round.
const STARTUP_GAIN: f64 = 2.885;

const PROBE_GAIN: f64 = 1.25;

/// Number of rounds for which a measured rate counts. One cycle of [`Phase::Cruise`] has eight.
const RATE_ROUNDS: usize = 10;

/// Longest time for which a policer drops all packets.
const MAX_POLICED_TIME: Duration = Duration::from_secs(1);

/// Bytes from which a round can end the startup. QUIC reports a sender that waits for the window of its
/// stream as idle, and that sender would keep its bursts at three times the rate of the path.
const LARGE_ROUND_BYTES: u64 = 1 << 20;

const MIN_RTT_LIFETIME: Duration = Duration::from_secs(10);

const MEASURE_TIME: Duration = Duration::from_millis(200);

/// Time that the window covers on a shorter path, because busy processes acknowledge packets late.
const SCHEDULING_DELAY: Duration = Duration::from_millis(10);
