//! [`Sample`]: the result of a turn, and the [`Clock`] that measures it.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::usage::{ChildThreads, machine_time, own_time};

/// Result of a turn, or the sum of several turns.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    /// Number of completed units: calls, items, MiB or connections.
    pub units: f64,
    /// Duration in seconds.
    pub wall_s: f64,
    /// Processor time of both ends in seconds, or zero if it is not measured.
    pub cpu_s: f64,
    /// Median duration of a call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_us: Option<f64>,
    /// 99th percentile of the duration of a call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<f64>,
    /// 99th percentile of the duration of concurrent heartbeats.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeats_p99_us: Option<f64>,
    /// Memory of an idle connection, both ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_bytes: Option<f64>,
    /// Rate of the concurrent large transfers in MiB per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub beside_mib_s: Option<f64>,
    /// Number of processors that other processes used on average.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub others: Option<f64>,
    /// Peak memory of a process that contains both ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peak_bytes: Option<f64>,
    /// Allocations per unit, measured by the counting program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allocations: Option<f64>,
}

impl Sample {
    /// Creates a sample without processor time.
    pub(crate) fn new(units: f64, time: Duration) -> Self {
        Self {
            units,
            wall_s: time.as_secs_f64(),
            ..Self::default()
        }
    }

    /// Returns the number of units per second.
    pub(crate) fn rate(&self) -> f64 {
        self.units / self.wall_s
    }

    /// Returns the number of units per second of processor time.
    pub(crate) fn cpu_rate(&self) -> f64 {
        self.units / self.cpu_s
    }

    /// Returns the processor time per unit in microseconds.
    pub(crate) fn cpu_us(&self) -> f64 {
        self.cpu_s * 1e6 / self.units
    }

    /// Returns whether other processes used so much processor time that the sample is unreliable.
    pub(crate) fn is_disturbed(&self) -> bool {
        self.others.is_some_and(|others| others > DISTURBED)
    }

    /// Adds the units, the times and the disturbance of two samples. The other figures have no sum, and are left out.
    pub(super) fn plus(self, other: Self) -> Self {
        let wall_s = self.wall_s + other.wall_s;
        let others_s = |sample: &Self| sample.others.unwrap_or(0.0) * sample.wall_s;
        Self {
            units: self.units + other.units,
            wall_s,
            cpu_s: self.cpu_s + other.cpu_s,
            others: Some((others_s(&self) + others_s(&other)) / wall_s),
            ..Self::default()
        }
    }

    /// Adds the quantiles of these durations.
    pub(crate) fn times(mut self, mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        let at = |permille: usize| {
            let index = (times.len() * permille / 1000).min(times.len().saturating_sub(1));
            times.get(index).map(|time| time.as_secs_f64() * 1e6)
        };
        (self.p50_us, self.p99_us) = (at(500), at(990));
        self
    }
}

/// Measures the elapsed time, and the processor time of this process and of all that it has started.
#[derive(Debug)]
pub(crate) struct Clock {
    machine: Option<Duration>,
    children: ChildThreads,
    own: Duration,
    wall: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        // The files are read first here, and last in `stop`, so that reading them is not measured.
        Self {
            machine: machine_time(),
            children: ChildThreads::read(),
            own: own_time(),
            wall: Instant::now(),
        }
    }

    /// Returns the measurement since the start for this number of units.
    pub(crate) fn stop(&self, units: f64) -> Sample {
        let (wall, own) = (self.wall.elapsed(), own_time() - self.own);
        let cpu = own + ChildThreads::read().since(&self.children);
        let machine = machine_time().zip(self.machine);
        let others = machine.map(|(now, then)| now.saturating_sub(then + cpu));
        Sample {
            cpu_s: cpu.as_secs_f64(),
            others: others.map(|others| others.div_duration_f64(wall)),
            ..Sample::new(units, wall)
        }
    }
}

/// Number of processors that other processes may use before a sample counts as disturbed.
const DISTURBED: f64 = 0.15;
