//! [`Timers`]: the waiting times of a machine, without the wall clock and without I/O.
//!
//! Records contain wall-clock times for users. The clock of a node can be set by hours, also while no daemon runs. So a keeper measures all
//! times from the moment at which it first sees them in the record. After a restart of the daemon, they begin again.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::vm::{
    machine::{StopPhase, StopPlan, delay},
    records::Record,
};

/// Measures the waiting times of one machine.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    recovery: Since<SystemTime>,
    stop: Since<StopPlan>,
    state: Since<Option<SystemTime>>,
}

impl Timers {
    /// Returns the time until a failed machine is restarted. `at` is the recorded time of the restart.
    pub(crate) fn until_recovery(
        &mut self,
        record: &Record,
        at: SystemTime,
        now: Instant,
    ) -> Duration {
        let policy = record.recovery.as_ref();
        let delay = policy.and_then(|policy| delay(policy, record.life.recoveries));
        let passed = self.recovery.passed(at, now);
        delay.unwrap_or_default().saturating_sub(passed)
    }

    /// Returns the phase of a stop, and the time until the next phase, if there is one.
    pub(crate) fn stop_phase(
        &mut self,
        plan: StopPlan,
        now: Instant,
    ) -> (StopPhase, Option<Duration>) {
        let passed = self.stop.passed(plan, now);
        plan.phase(plan.began.checked_add(passed).unwrap_or(plan.began))
    }

    /// Returns the time until a restarted machine, which runs, counts as recovered.
    pub(crate) fn until_recovered(&mut self, record: &Record, now: Instant) -> Duration {
        let after = match record.recovery.map(|policy| policy.well_after) {
            None | Some(Duration::ZERO) => RECOVERED_AFTER,
            Some(after) => after,
        };
        after.saturating_sub(self.state.passed(record.life.since, now))
    }
}

/// Measures how long a value has been the same.
#[derive(Debug)]
struct Since<T>(Option<(T, Instant)>);

impl<T> Default for Since<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Copy + PartialEq> Since<T> {
    fn passed(&mut self, value: T, now: Instant) -> Duration {
        let before = self.0.filter(|(before, _)| *before == value);
        let (_, since) = *self.0.insert(before.unwrap_or((value, now)));
        now.duration_since(since)
    }
}

/// Default time after which a restarted machine counts as recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(10 * 60);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vm::api::{RecoveryPolicy, VmSpec};

    const SECOND: Duration = Duration::from_secs(1);

    /// The recorded times are hours ahead of the clock of the node, or hours behind it.
    #[test]
    fn a_changed_clock_neither_shortens_nor_extends_a_time() {
        let clock = SystemTime::now();
        let hours = 5 * 3600 * SECOND;
        for recorded in [clock - hours, clock, clock + hours] {
            let mut record = Record::new("a".into(), VmSpec::default(), recorded);
            record.recovery = Some(RecoveryPolicy {
                attempts: 3,
                delay: 10 * SECOND,
                well_after: 20 * SECOND,
                ..RecoveryPolicy::default()
            });
            let (mut timers, start) = (Timers::default(), Instant::now());
            let plan = StopPlan {
                began: recorded,
                grace: 30 * SECOND,
                gives_up: false,
            };
            for (passed, recovery, recovered, phase) in [
                (0, 10, 20, (StopPhase::PowerButton, Some(30 * SECOND))),
                (9, 1, 11, (StopPhase::PowerButton, Some(21 * SECOND))),
                (30, 0, 0, (StopPhase::Quit, Some(SECOND))),
                (31, 0, 0, (StopPhase::Kill, None)),
            ] {
                let now = start + passed * SECOND;
                let left = timers.until_recovery(&record, recorded, now);
                assert_eq!(left, recovery * SECOND);
                assert_eq!(timers.until_recovered(&record, now), recovered * SECOND);
                assert_eq!(timers.stop_phase(plan, now), phase);
            }
            // A new plan has its own time.
            let plan = StopPlan {
                grace: SECOND,
                ..plan
            };
            let phase = timers.stop_phase(plan, start + 60 * SECOND);
            assert_eq!(phase, (StopPhase::PowerButton, Some(SECOND)));
        }
    }
}
