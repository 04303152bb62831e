//! State of the liveness checks of a client's connection. The task that performs the checks is in `monitor`.

use std::{
    mem,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::{Notify, watch};

use crate::{
    platform::lock,
    transport::link::{ping::ping_number, silence::MAX_SILENCE, wire::RequestId},
};

/// Settings for detecting a server that has failed.
///
/// A server that is silent for 3.5 seconds is suspected: pools send no further calls on its
/// connection. Calls in flight continue until [`timeout`](Self::timeout), because an outage looks
/// the same. They end sooner if the server is known to have exited or restarted.
///
/// A change of the client's own network suspends the timeout for at least 7 seconds, and until a
/// packet has arrived since the change. QUIC's idle timeout applies in any case
/// (`transport::iroh::ROAMING_TIMEOUT`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LivenessConfig {
    /// Interval of the pings while calls wait for the server. It also spaces the keep-alives of QUIC, from
    /// 1.1 seconds up to the 5 seconds that iroh allows, if client and server both set it. The time until a
    /// peer is suspected grows with them, up to 16 seconds. While such keep-alives are acknowledged, they
    /// replace all pings but one in each `timeout`. The default is 1 second.
    pub interval: Duration,
    /// Time without any packet from the server after which the connection is closed. A server that
    /// acknowledges packets has ten times as long to answer a ping. The default is 75 seconds.
    ///
    /// Over iroh, a connection without calls may be silent for at least `transport::iroh::IDLE_TIMEOUT`.
    pub timeout: Duration,
}

impl LivenessConfig {
    /// Returns the interval of keep-alives, of which several must fit into the timeout.
    #[cfg(feature = "iroh")]
    pub(crate) fn keep_alive(&self) -> Duration {
        self.interval.min(self.timeout / 4).clamp(
            crate::transport::link::pulse::KEEP_ALIVE,
            Duration::from_secs(5),
        )
    }
}

impl Default for LivenessConfig {
    /// Pings every second, and closes the connection after 75 seconds of silence.
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(1),
            timeout: MAX_SILENCE,
        }
    }
}

/// State that calls, lanes and the monitor share.
pub(super) struct Liveness {
    pub(super) config: LivenessConfig,
    /// Whether the monitor waits for a call.
    idle: AtomicBool,
    on_call: Notify,
    /// Number of the last Ping that was sent.
    last_ping: AtomicU64,
    /// Number of the last Ping that was answered.
    last_pong: watch::Sender<u64>,
    /// Whether a change of this side's network may still prevent the exchange of packets.
    is_roaming: AtomicBool,
    round_trip: Mutex<Option<Duration>>,
}

impl Liveness {
    pub(super) fn new(config: LivenessConfig) -> Self {
        Self {
            config,
            idle: AtomicBool::new(false),
            on_call: Notify::new(),
            last_ping: AtomicU64::new(0),
            last_pong: watch::Sender::new(0),
            is_roaming: AtomicBool::new(false),
            round_trip: Mutex::new(None),
        }
    }

    /// Wakes the monitor if it waits for a call. Must be called after the call is counted as in flight.
    ///
    /// A call on a busy connection only reads a shared cache line. The call has already been counted, and both sides use `SeqCst`: either this
    /// load finds `idle` set, or the monitor's second check finds the call.
    pub(super) fn on_call(&self) {
        if self.idle.load(Ordering::SeqCst) && self.idle.swap(false, Ordering::SeqCst) {
            self.on_call.notify_one();
        }
    }

    /// Waits until `is_busy` returns true, which [`on_call`](Self::on_call) announces.
    ///
    /// `idle` is set before the second check. A call that begins after this check therefore finds `idle` set.
    pub(super) async fn wait_for_call(&self, is_busy: impl Fn() -> bool) {
        while !is_busy() {
            self.idle.store(true, Ordering::SeqCst);
            if !is_busy() {
                self.on_call.notified().await;
            }
            self.idle.store(false, Ordering::SeqCst);
        }
    }

    /// Returns the number of a Ping that is about to be sent.
    pub(super) fn next_ping(&self) -> u64 {
        self.last_ping.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Handles a Pong. A Pong with the number of a future Ping is ignored, because it must not answer that Ping.
    pub(super) fn on_pong(&self, id: RequestId) {
        if let Some(number) =
            ping_number(id).filter(|number| *number <= self.last_ping.load(Ordering::Relaxed))
        {
            // A second answer to an earlier Ping must not hide the answer to a later one.
            self.last_pong
                .send_if_modified(|last| mem::replace(last, number.max(*last)) < number);
        }
    }

    /// Returns a receiver of the number of the last Ping that was answered.
    pub(super) fn pongs(&self) -> watch::Receiver<u64> {
        self.last_pong.subscribe()
    }

    pub(super) fn set_roaming(&self, is_roaming: bool) {
        self.is_roaming.store(is_roaming, Ordering::Relaxed);
    }

    /// Returns whether a change of this side's network may still prevent the exchange of packets.
    pub(super) fn is_roaming(&self) -> bool {
        self.is_roaming.load(Ordering::Relaxed)
    }

    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        *lock(&self.round_trip) = Some(round_trip);
    }

    /// Returns the last round-trip time between the two applications.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        *lock(&self.round_trip)
    }
}
