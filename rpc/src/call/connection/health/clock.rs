//! [`ActiveClock`]: measures the time in which this process was able to observe a destination. While the process is suspended, no answer can be
//! received, so that this time must not count against it.

use std::time::Duration;

use super::timings::Timings;
use crate::platform::Instant;

/// Measures the time in which the monitor task was running.
#[derive(Debug, Default)]
pub(super) struct ActiveClock {
    last: Option<Instant>,
    active: Duration,
}

/// A reading of the clock, and the assessment of the time since the last reading.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) now: Instant,
    /// Active time at the last reading.
    pub(super) active_before: Duration,
    /// Active time until now.
    pub(super) active: Duration,
    /// This reading is late. Answers may have arrived that were not processed yet.
    pub(super) was_late: bool,
    /// This reading is so late that the process was probably suspended. All timeouts start again.
    pub(super) was_suspended: bool,
}

impl ActiveClock {
    /// Reads the clock. The time since the last reading counts as active for at most two ticks.
    pub(super) fn read(&mut self, timings: &Timings, now: Instant) -> Reading {
        let tick = timings.tick();
        let last = self.last.replace(now).unwrap_or(now);
        let since = now.saturating_duration_since(last);
        let active_before = self.active;
        self.active += since.min(tick * 2);
        Reading {
            now,
            active_before,
            active: self.active,
            was_late: since > tick * 2,
            was_suspended: since > tick + timings.silence,
        }
    }

    /// Stops the clock until the next reading.
    pub(super) fn stop(&mut self) {
        self.last = None;
    }
}
