//! [`Persist`]: lets one packet per second pass a full congestion window.
//!
//! In an outage, no acknowledgement frees the window, and keep-alives wait behind it. Only the
//! probes of QUIC are then sent, whose interval grows to ten seconds within half a minute. A
//! connection would stay silent for that long after the outage.
//!
//! The wrapper also feeds the [`Meter`], whose rate appears as `bandwidth_estimate` in the statistics of the path.

use std::{
    any::Any,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use iroh::endpoint::{Controller, ControllerFactory, ControllerMetrics, RttEstimator};

use super::meter::{Meter, SLOW_RATE};
use crate::platform::{QuicInstant as Instant, lock};

/// Slows the path of this copy of a controller to a quarter of its rate, for `time`.
///
/// A sender that fills a throttled path would take the room for almost every packet of a handshake.
pub(crate) fn make_room(mut controller: Box<dyn Controller>, time: Duration) {
    controller.on_ack_frequency_update(MAKE_ROOM, time);
}

/// Sets whether the path of this copy of a controller reports the lowest rate, so that the relay is selected.
pub(crate) fn shun(mut controller: Box<dyn Controller>, is_shunned: bool) {
    controller.on_ack_frequency_update(SHUN, Duration::from_secs(is_shunned.into()));
}

/// A threshold that QUIC cannot encode. It stands in for a downcast, which gives programs the inner controller.
const MAKE_ROOM: u64 = u64::MAX;

/// The same for [`shun`].
const SHUN: u64 = MAKE_ROOM - 1;

/// Wraps each controller of a factory.
pub(super) struct PersistFactory(pub(super) Arc<dyn ControllerFactory + Send + Sync>);

impl ControllerFactory for PersistFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(Persist {
            inner: Arc::clone(&self.0).build(now, mtu),
            in_flight_bytes: 0,
            sent_at: now,
            meter: Meter::default(),
            slow_until: Arc::default(),
            is_shunned: Arc::default(),
        })
    }
}

#[derive(Debug)]
struct Persist {
    inner: Box<dyn Controller>,
    in_flight_bytes: u64,
    sent_at: Instant,
    meter: Meter,
    /// Shared with the copies, because noq does not lend the controller itself.
    slow_until: Arc<Mutex<Option<Instant>>>,
    is_shunned: Arc<AtomicBool>,
}

impl Persist {
    /// Returns the bytes per second that [`make_room`] allows.
    fn reduced_rate(&self) -> Option<u64> {
        let bits = self.meter.rate().filter(|it| *it < SLOW_RATE)?;
        (Instant::now() < (*lock(&self.slow_until))?).then_some((bits / 8 / 4).max(1))
    }
}

impl Controller for Persist {
    fn window(&self) -> u64 {
        let (window, needed) = (self.inner.window(), self.in_flight_bytes + ROOM_BYTES);
        // The clock is read only while the window is full.
        if window < needed && self.sent_at.elapsed() >= PAUSE {
            needed
        } else {
            window
        }
    }

    fn on_packet_sent(&mut self, now: Instant, bytes: u16, number: u64) {
        self.in_flight_bytes += u64::from(bytes);
        self.sent_at = now;
        self.inner.on_packet_sent(now, bytes, number);
    }

    fn on_end_acks(
        &mut self,
        now: Instant,
        in_flight: u64,
        app_limited: bool,
        largest: Option<u64>,
    ) {
        self.in_flight_bytes = in_flight;
        // A reduced rate says nothing about the path.
        let app_limited = app_limited || self.reduced_rate().is_some();
        self.meter.on_end_acks(now, !app_limited);
        self.inner.on_end_acks(now, in_flight, app_limited, largest);
    }

    fn on_sent(&mut self, now: Instant, bytes: u64, largest: u64) {
        self.inner.on_sent(now, bytes, largest);
    }

    fn on_cwnd_limited(&mut self) {
        self.inner.on_cwnd_limited();
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        number: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.meter.on_acked(bytes);
        self.inner
            .on_ack(now, sent, bytes, number, app_limited, rtt);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        is_ecn: bool,
        lost_bytes: u64,
        largest: u64,
    ) {
        self.inner
            .on_congestion_event(now, sent, is_persistent, is_ecn, lost_bytes, largest);
    }

    fn on_packet_lost(&mut self, bytes: u16, number: u64, now: Instant) {
        self.meter.on_lost(now, bytes.into());
        self.inner.on_packet_lost(bytes, number, now);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.inner.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.inner.on_mtu_update(mtu);
    }

    fn on_ack_frequency_update(&mut self, threshold: u64, max_delay: Duration) {
        if threshold == MAKE_ROOM {
            *lock(&self.slow_until) = Some(Instant::now() + max_delay);
        } else if threshold == SHUN {
            self.is_shunned.store(!max_delay.is_zero(), Relaxed);
        } else {
            self.inner.on_ack_frequency_update(threshold, max_delay);
        }
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.inner.metrics();
        let shunned = self.is_shunned.load(Relaxed).then_some(1);
        metrics.bandwidth_estimate = self.meter.rate().into_iter().chain(shunned).min();
        metrics.pacing_rate = self.reduced_rate().or(metrics.pacing_rate);
        if self
            .meter
            .muted_until()
            .is_some_and(|it| Instant::now() < it)
        {
            // Unlike the window, pacing also holds acknowledgements and probes back.
            metrics.pacing_rate = Some(1);
        }
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            inner: self.inner.clone_box(),
            slow_until: Arc::clone(&self.slow_until),
            is_shunned: Arc::clone(&self.is_shunned),
            ..*self
        })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self.inner.into_any()
    }
}

/// A little less than the interval of the keep-alives, whose timer makes QUIC ask for the window.
const PAUSE: Duration = Duration::from_millis(900);

/// Room for a packet, and for padded acknowledgements, which count as in flight but are not reported.
const ROOM_BYTES: u64 = 4096;

#[cfg(test)]
mod tests {
    use super::{
        super::{Congestion, Distance},
        *,
    };

    #[test]
    fn a_slow_path_makes_room_for_a_limited_time() {
        let (now, mut meter) = (Instant::now(), Meter::default());
        for second in 0..7 {
            meter.on_acked(4000);
            meter.on_end_acks(now + Duration::from_secs(second), true);
        }
        let controller = Persist {
            inner: Congestion::Cubic.factory(Distance::Near).build(now, 1200),
            in_flight_bytes: 0,
            sent_at: now,
            meter,
            slow_until: Arc::default(),
            is_shunned: Arc::default(),
        };
        for (time, rate) in [(PAUSE * 100, Some(1000)), (Duration::ZERO, None)] {
            make_room(controller.clone_box(), time);
            assert_eq!(controller.metrics().pacing_rate, rate);
        }
    }

    #[test]
    fn a_shunned_path_is_slow_but_not_narrow() {
        let controller = Congestion::Cubic
            .factory(Distance::Near)
            .build(Instant::now(), 1200);
        for (is_shunned, rate) in [(true, Some(1)), (false, None)] {
            shun(controller.clone_box(), is_shunned);
            assert_eq!(controller.metrics().bandwidth_estimate, rate);
        }
    }

    #[test]
    fn a_downcast_gives_the_controller_of_noq() {
        let controller = Congestion::Cubic
            .factory(Distance::Near)
            .build(Instant::now(), 1200);
        assert!(controller.into_any().is::<noq_proto::congestion::Cubic>());
    }

    #[test]
    fn a_full_window_admits_one_packet_after_a_pause() {
        let long_ago = Instant::now() - PAUSE;
        let mut controller = Congestion::Cubic
            .factory(Distance::Near)
            .build(long_ago, 1200);
        (0..100).for_each(|number| controller.on_packet_sent(long_ago, 1200, number));
        assert!(controller.window() >= 101 * 1200);
        controller.on_packet_sent(Instant::now() + PAUSE * 100, 1200, 100);
        assert_eq!(controller.window(), controller.initial_window());
    }
}
