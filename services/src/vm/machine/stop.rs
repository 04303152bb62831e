//! [`StopPlan`]: how a machine is stopped, phase by phase.

use std::time::{Duration, SystemTime};

use blixard_rpc::message;

/// Default grace period: the time that a guest has to power itself off.
pub(crate) const DEFAULT_GRACE: Duration = Duration::from_secs(30);
/// Interval at which the power button is pressed again, because a guest that boots ignores it.
pub(crate) const PRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum grace period.
pub(crate) const MAX_GRACE: Duration = Duration::from_secs(24 * 60 * 60);
/// Time that a process has to end after it was told to quit. After that, it is killed.
pub(crate) const QUIT_TIME: Duration = Duration::from_secs(1);

/// Plan for stopping a machine.
#[message]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StopPlan {
    /// Time at which the stop was requested.
    pub(crate) began: SystemTime,
    /// Time that the guest has to power itself off.
    pub(crate) grace: Duration,
    /// Whether a guest that has not powered itself off in time keeps running.
    #[empty_if_missing]
    pub(crate) gives_up: bool,
}

/// Phase of a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StopPhase {
    /// The power button was pressed, and the guest has time to power itself off.
    PowerButton,
    /// The time is over, and the guest keeps running.
    GiveUp,
    /// The process is told to quit.
    Quit,
    /// The process is killed.
    Kill,
}

impl StopPlan {
    /// Returns the phase at the time `now`, and the time until the next phase, if there is one.
    #[must_use]
    pub(crate) fn phase(&self, now: SystemTime) -> (StopPhase, Option<Duration>) {
        // If the clock was set back, the guest has at most one full grace period from now.
        let passed = now.duration_since(self.began).unwrap_or_default();
        if let Some(left) = self
            .grace
            .checked_sub(passed)
            .filter(|left| !left.is_zero())
        {
            return (StopPhase::PowerButton, Some(left));
        }
        if self.gives_up {
            return (StopPhase::GiveUp, None);
        }
        match (self.grace + QUIT_TIME)
            .checked_sub(passed)
            .filter(|left| !left.is_zero())
        {
            Some(left) => (StopPhase::Quit, Some(left)),
            None => (StopPhase::Kill, None),
        }
    }
}
