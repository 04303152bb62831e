//! [`Bbr`]: congestion control that does not mistake random losses for congestion.
//!
//! This is the model of the first version of BBR (Cardwell et al., "BBR: Congestion-Based Congestion
//! Control", 2016), which Linux uses for TCP. The sender measures the highest rate of delivery and
//! the lowest round trip, and sends at that rate. CUBIC halves its rate every few losses, and the
//! BBR3 of iroh backs off from 2 % of loss.

use std::{any::Any, collections::VecDeque, sync::Arc, time::Duration};

use iroh::endpoint::{Controller, ControllerFactory, ControllerMetrics, RttEstimator};

use crate::platform::QuicInstant as Instant;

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
    lost_in_round_bytes: u64,
    /// Whether the last round had so many losses that they are probably not random.
    is_congested: bool,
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
    Measure { until: Instant, was_startup: bool },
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
            window_bytes: MIN_WINDOW_BYTES,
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
            lost_in_round_bytes: 0,
            is_congested: false,
            underused_until_bytes: MIN_WINDOW_BYTES,
        }
    }

    fn acked(&mut self, now: Instant, sent_at: Instant, bytes: u64) {
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(bytes);
        self.delivery.bytes += bytes;
        self.delivery.acked_at = now;
        self.delivery.sent_at = self.delivery.sent_at.max(sent_at);
        self.measure_round_trip(now, now.saturating_duration_since(sent_at));
        // Earlier packets are lost or reordered, and give no rate.
        while self.sent.front().is_some_and(|(at, _)| *at < sent_at) {
            self.sent.pop_front();
        }
        if let Some(&(_, then)) = self.sent.front().filter(|(at, _)| *at == sent_at) {
            if then.bytes >= self.round_began_bytes {
                self.end_round(then.is_underused);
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
            _ if self.is_congested => self.window_bytes.min(self.path_bytes(1.25)),
            _ => (self.window_bytes + bytes).min(self.path_bytes(2.0)),
        };
    }

    fn measure_round_trip(&mut self, now: Instant, rtt: Duration) {
        match self.min_rtt {
            Some((min, at)) if min < rtt && now - at < MIN_RTT_LIFETIME => {}
            Some((min, _)) if min < rtt && !matches!(self.phase, Phase::Measure { .. }) => {
                self.phase = Phase::Measure {
                    until: now + rtt.min(4 * min) + MEASURE_TIME,
                    was_startup: matches!(self.phase, Phase::Startup { .. }),
                };
                self.min_rtt = Some((rtt, now));
            }
            _ => self.min_rtt = Some((rtt, now)),
        }
        if let Phase::Measure { until, was_startup } = self.phase {
            self.underused_until_bytes = self.delivery.bytes + self.in_flight_bytes + 1;
            if now >= until && was_startup {
                self.phase = Phase::Startup { flat_rounds: 0 };
            } else if now >= until {
                self.phase = Phase::Cruise { round: 2 };
            }
        }
    }

    fn end_round(&mut self, was_underused: bool) {
        let delivered = self.delivery.bytes - self.round_began_bytes;
        let lost = std::mem::take(&mut self.lost_in_round_bytes);
        self.is_congested = lost > MIN_WINDOW_BYTES && lost * CONGESTED_SHARE > delivered;
        self.round_began_bytes = self.delivery.bytes;
        let rate = self.rate();
        // A round in which the application had little to send does not show that the path is slower.
        if !was_underused {
            self.rates.rotate_right(1);
            self.rates[0] = 0.0;
        }
        self.phase = match self.phase {
            Phase::Startup { .. } if self.is_congested => Phase::Drain,
            Phase::Startup { .. } if rate >= self.known_rate * 1.25 => {
                self.known_rate = rate;
                Phase::Startup { flat_rounds: 0 }
            }
            Phase::Startup { .. } if was_underused => self.phase,
            Phase::Startup { flat_rounds: 2.. } => Phase::Drain,
            Phase::Startup { flat_rounds } => Phase::Startup {
                flat_rounds: flat_rounds + 1,
            },
            // The result of round 0 has arrived. While the rate grows, the next attempt follows at once.
            Phase::Cruise { round } if round >= 7 || round == 1 && rate > self.known_rate * 1.1 => {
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

    /// Returns a multiple of the bytes that the path holds without a queue.
    fn path_bytes(&self, factor: f64) -> u64 {
        let rtt = self.min_rtt.map_or(Duration::ZERO, |(rtt, _)| rtt);
        let bytes = self.rate() * rtt.max(SCHEDULING_DELAY).as_secs_f64() * factor;
        (bytes as u64).max(MIN_WINDOW_BYTES)
    }

    /// Returns the bytes per second to send, or `None` while only the window limits them.
    fn pacing_rate(&self) -> Option<u64> {
        let (rtt, _) = self.min_rtt?;
        let gain = match self.phase {
            Phase::Startup { .. } => STARTUP_GAIN,
            Phase::Drain => 1.0 / STARTUP_GAIN,
            Phase::Cruise { round: 0 } => 1.25,
            Phase::Cruise { round: 1 } => 0.75,
            Phase::Cruise { .. } | Phase::Measure { .. } => 0.99,
        };
        // The smallest window may always be sent within a round trip.
        let least = MIN_WINDOW_BYTES as f64 / rtt.as_secs_f64().clamp(1e-3, 1.0);
        Some((self.rate().max(least) * gain) as u64)
    }
}

impl Controller for Bbr {
    fn on_packet_sent(&mut self, now: Instant, bytes: u16, _number: u64) {
        // Time without packets in flight is not part of any rate.
        if self.in_flight_bytes == 0 {
            (self.delivery.acked_at, self.delivery.sent_at) = (now, now);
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
        _: Instant,
        _: Instant,
        is_persistent: bool,
        is_ecn: bool,
        lost_bytes: u64,
        _: u64,
    ) {
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(lost_bytes);
        self.lost_in_round_bytes += lost_bytes;
        // A router has marked a packet, which is never random.
        self.is_congested |= is_ecn;
        if is_persistent {
            self.window_bytes = MIN_WINDOW_BYTES;
        }
    }

    fn on_mtu_update(&mut self, _mtu: u16) {}

    fn window(&self) -> u64 {
        match self.phase {
            Phase::Measure { .. } => self.window_bytes.min(self.path_bytes(0.5)),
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
        MIN_WINDOW_BYTES
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Ten packets, the initial window of RFC 9002.
const MIN_WINDOW_BYTES: u64 = 14_720;

/// 2 / ln 2, the smallest gain that doubles the rate of delivery in each round.
const STARTUP_GAIN: f64 = 2.885;

/// Number of rounds for which a measured rate counts. One cycle of [`Phase::Cruise`] has eight.
const RATE_ROUNDS: usize = 10;

/// A round is congested if it loses one byte for this many delivered bytes.
const CONGESTED_SHARE: u64 = 4;

const MIN_RTT_LIFETIME: Duration = Duration::from_secs(10);

const MEASURE_TIME: Duration = Duration::from_millis(200);

/// Time that the window covers on a shorter path, because busy processes acknowledge packets late.
const SCHEDULING_DELAY: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    /// A sender with unlimited data, and a bottleneck with a queue of one second.
    struct Path {
        bbr: Bbr,
        now: Instant,
        free_at: Instant,
        /// Time of the acknowledgement or loss of each packet, its send time, and whether it is lost.
        packets: VecDeque<(Instant, Instant, bool)>,
        credit_bytes: f64,
        random: u64,
    }

    const PACKET_BYTES: u16 = 1400;
    const TICK: Duration = Duration::from_millis(1);

    impl Path {
        fn new() -> Self {
            let now = Instant::now();
            Self {
                bbr: Bbr::new(now),
                now,
                free_at: now,
                packets: VecDeque::new(),
                credit_bytes: 0.0,
                random: 1,
            }
        }

        /// Returns the used share of the rate, and the mean delay in the queue in round trips.
        fn run(&mut self, seconds: u32, mbit: u32, rtt_ms: u32, loss_percent: u64) -> (f64, f64) {
            let (bytes, rtt) = (u64::from(PACKET_BYTES), TICK * rtt_ms);
            let each = Duration::from_micros(bytes * 8) / mbit;
            let (mut delivered, mut queued) = (0_u32, Duration::ZERO);
            for _ in 0..seconds * 1000 {
                self.now += TICK;
                let now = self.now;
                while self.packets.front().is_some_and(|it| it.0 <= now) {
                    let (_, sent, is_lost) = self.packets.pop_front().unwrap();
                    if is_lost {
                        self.bbr
                            .on_congestion_event(now, sent, false, false, bytes, 0);
                    } else {
                        self.bbr.acked(now, sent, bytes);
                        delivered += 1;
                    }
                }
                let rate = self.bbr.pacing_rate().unwrap_or(u64::MAX) as f64;
                self.credit_bytes = self.credit_bytes.min(bytes as f64) + rate * TICK.as_secs_f64();
                while self.credit_bytes >= bytes as f64
                    && self.bbr.in_flight_bytes + bytes <= self.bbr.window()
                {
                    self.credit_bytes -= bytes as f64;
                    self.bbr.on_packet_sent(now, PACKET_BYTES, 0);
                    self.random = self.random * 48_271 % 0x7fff_ffff;
                    let is_lost = self.random % 100 < loss_percent
                        || self.free_at > now + Duration::from_secs(1);
                    self.free_at = self.free_at.max(now) + each * u32::from(!is_lost);
                    self.packets.push_back((self.free_at + rtt, now, is_lost));
                }
                queued += self.free_at.saturating_duration_since(now);
            }
            let share = (each * delivered).as_secs_f64() / f64::from(seconds);
            (share, (queued / (seconds * 1000)).div_duration_f64(rtt))
        }
    }

    #[test]
    fn the_path_is_filled_with_a_short_queue_despite_random_losses() {
        for (mbit, rtt_ms, loss) in [(100, 20, 0), (100, 300, 0), (100, 100, 5), (2, 600, 10)] {
            let mut path = Path::new();
            path.run(10, mbit, rtt_ms, loss);
            let (share, queue) = path.run(25, mbit, rtt_ms, loss);
            assert!(
                share > 0.85 && queue < 0.3,
                "{mbit} {rtt_ms} {loss}: {share} {queue}"
            );
        }
    }

    #[test]
    fn the_rate_follows_changes_of_the_path() {
        let mut path = Path::new();
        for (mbit, rtt_ms) in [(50, 40), (5, 40), (100, 40), (100, 200), (20, 20)] {
            path.run(25, mbit, rtt_ms, 1);
            let (share, queue) = path.run(10, mbit, rtt_ms, 1);
            assert!(
                share > 0.85 && queue < 1.1,
                "{mbit} {rtt_ms}: {share} {queue}"
            );
        }
    }
}
