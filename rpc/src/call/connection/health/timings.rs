//! [`Timings`]: how quickly a destination is given up, and taken back.

use std::time::Duration;

use crate::platform::Backoff;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Timings {
    /// Time without an answer to waiting calls, after which a probe is sent.
    pub(crate) silence: Duration,
    /// Bounds of the timeout of a probe. Between them, it follows the response times.
    pub(crate) min_probe_timeout: Duration,
    pub(crate) probe_timeout: Duration,
    /// Interval between the probes of a destination that is away, or that is probed regularly.
    pub(crate) probe_interval: Duration,
    /// Interval between the probes of any other destination.
    pub(crate) spare_interval: Duration,
    /// What a destination that is away must pass while there is an alternative.
    pub(crate) good_probes: u32,
    pub(crate) cool_down: Backoff,
    /// Time after a return from which a failure no longer lengthens the cool-down.
    pub(crate) stable_after: Duration,
    /// Time without calls after which the probes stop.
    pub(crate) idle_after: Duration,
    /// Whether a destination that was up must then answer again before it counts as up.
    pub(crate) forgets_when_idle: bool,
}

impl Timings {
    /// The timings of the members of a group. The group reports its use twice a second, and that paces the probes.
    pub(crate) const GROUP: Self = Self {
        silence: Self::MEMBER_TIMEOUT,
        min_probe_timeout: Self::MEMBER_TIMEOUT,
        probe_timeout: Self::MEMBER_TIMEOUT,
        probe_interval: Duration::from_millis(250),
        spare_interval: Duration::MAX,
        good_probes: 1,
        cool_down: Backoff {
            first: Duration::ZERO,
            longest: Duration::ZERO,
        },
        stable_after: Duration::ZERO,
        idle_after: Duration::ZERO,
        forgets_when_idle: false,
    };

    /// Time in which a healthy member of a group answers a new connection, a probe or a call.
    pub(crate) const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

    /// Interval at which the counts of calls are checked while there are calls.
    pub(crate) fn tick(&self) -> Duration {
        (self.silence / 3).max(Self::MIN_TICK)
    }

    /// Prevents a series of ticks when one comes slightly too early.
    pub(super) const MIN_TICK: Duration = Duration::from_millis(5);
}
