//! [`DualConfig`]: the settings of a [`DualChannel`](super::DualChannel).

use std::time::Duration;

use crate::{call::connection::Timings, platform::Backoff};

/// Settings that control when a [`DualChannel`](super::DualChannel) regards a side as away, and when it returns to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DualConfig {
    /// Time after which a side is probed if it has sent nothing while calls wait for it. The default is 150 ms.
    pub silence: Duration,
    /// Maximum time that a side may take to answer a probe. If earlier probes were answered faster, the timeout is a multiple of their
    /// response times, but at least 200 ms. If both sides are slow, it grows to twice the response time of the faster side. A dead side
    /// is detected after this time and [`silence`](Self::silence). The default is 500 ms.
    pub probe_timeout: Duration,
    /// Interval between the probes of a side that is away. With the adaptive preference, also the interval at which both sides are
    /// measured. The default is 500 ms.
    pub probe_interval: Duration,
    /// Number of consecutive good probes after which a side that was away is used again. Also the number of consecutive measurements in
    /// which the other side must be faster before the adaptive preference switches. The default is 3.
    pub good_probes: u32,
    /// Minimum time for which a side that went away is not used. The time increases with each failure, unless the side was stable for
    /// [`stable_after`](Self::stable_after) in between. The default is 1 second, doubling up to 60 seconds.
    pub cool_down: Backoff,
    /// Time after which a side that has returned is regarded as stable. If it goes away sooner, its next cool-down is longer. The default
    /// is 10 seconds.
    pub stable_after: Duration,
    /// Minimum difference between the response times of both sides for the adaptive preference to switch. The other side must also be
    /// faster by at least a quarter. The default is 2 ms.
    pub latency_threshold: Duration,
    /// Time without calls after which probing stops. The next call then waits until a side has answered. The default is 5 seconds.
    pub idle_after: Duration,
}

impl Default for DualConfig {
    /// By default, a dead side is detected within 0.4 s if it usually answers within milliseconds, and within 0.75 s otherwise. A side that
    /// has returned is used again after three good probes at intervals of half a second.
    fn default() -> Self {
        Self {
            silence: Duration::from_millis(150),
            probe_timeout: Duration::from_millis(500),
            probe_interval: Duration::from_millis(500),
            good_probes: 3,
            cool_down: Backoff {
                first: Duration::from_secs(1),
                longest: Duration::from_secs(60),
            },
            stable_after: Duration::from_secs(10),
            latency_threshold: Duration::from_millis(2),
            idle_after: Duration::from_secs(5),
        }
    }
}

impl DualConfig {
    pub(super) const fn timings(&self) -> Timings {
        Timings {
            silence: self.silence,
            min_probe_timeout: MIN_PROBE_TIMEOUT,
            probe_timeout: self.probe_timeout,
            probe_interval: self.probe_interval,
            // These probes reveal a broken alternative before it is needed.
            spare_interval: self.probe_interval.saturating_mul(10),
            good_probes: self.good_probes,
            cool_down: self.cool_down,
            stable_after: self.stable_after,
            idle_after: self.idle_after,
            forgets_when_idle: true,
        }
    }
}

/// A lost packet on a fast path, or a machine that is busy for a moment, must not lead to a timeout. TCP has a similar minimum for its
/// retransmissions.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(200);
