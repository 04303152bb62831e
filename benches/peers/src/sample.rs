//! Measurement of a round: elapsed time, and CPU time of the whole process.

use std::{
    fs,
    time::{Duration, Instant},
};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::Outcome;

/// Result of one round of a workload on a stack.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Sample {
    /// Number of completed units: calls, items, MiB or connections.
    pub units: f64,
    /// Duration of the round in seconds.
    pub wall_s: f64,
    /// CPU time of all threads in seconds, which includes both ends.
    pub cpu_s: f64,
    /// Median duration of a call, if measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p50_us: Option<f64>,
    /// 99th percentile of the duration of a call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<f64>,
    /// Memory of an idle connection, both ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_bytes: Option<f64>,
    /// Rate of the concurrent large transfers in MiB per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beside_mib_s: Option<f64>,
    /// Number of processors that other processes used on average.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub others: Option<f64>,
    /// Peak memory of the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak_bytes: Option<f64>,
    /// Allocations per unit, measured by the counting program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocations: Option<f64>,
}

impl Sample {
    /// Returns the number of units per second.
    pub(crate) fn rate(&self) -> f64 {
        self.units / self.wall_s
    }

    /// Returns the number of units per second of CPU time.
    pub(crate) fn cpu_rate(&self) -> f64 {
        self.units / self.cpu_s
    }

    /// Returns the CPU time per unit in microseconds.
    pub(crate) fn cpu_us(&self) -> f64 {
        self.cpu_s * 1e6 / self.units
    }

    /// Returns whether other processes used so much CPU time that the sample is unreliable.
    pub(crate) fn is_disturbed(&self) -> bool {
        self.others.is_some_and(|others| others > DISTURBED)
    }

    /// Adds the units, the times and the disturbance of a later sample, and takes its p99.
    pub(crate) fn add(&mut self, later: &Self) {
        let others_s = |it: &Self| it.others.unwrap_or(0.0) * it.wall_s;
        self.others = Some((others_s(self) + others_s(later)) / (self.wall_s + later.wall_s));
        self.p99_us = later.p99_us;
        self.units += later.units;
        self.wall_s += later.wall_s;
        self.cpu_s += later.cpu_s;
    }

    /// Adds the quantiles of these durations.
    pub(crate) fn times(mut self, mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        let at = |permille: usize| {
            let place = (times.len() * permille / 1000).min(times.len().saturating_sub(1));
            times.get(place).map(|it| it.as_secs_f64() * 1e6)
        };
        (self.p50_us, self.p99_us) = (at(500), at(990));
        self
    }
}

/// Start time of a measurement, for the elapsed time and the CPU time.
#[derive(Debug)]
pub(crate) struct Clock {
    wall: Instant,
    cpu: Duration,
    machine: Option<Duration>,
}

/// Number of processors that other processes may use before a sample counts as disturbed.
const DISTURBED: f64 = 0.15;

impl Clock {
    pub(crate) fn start() -> Self {
        Self {
            wall: Instant::now(),
            cpu: process_cpu(),
            machine: machine_cpu(),
        }
    }

    /// Returns the measurement since the start for this number of units.
    pub(crate) fn stop(&self, units: f64) -> Sample {
        let wall_s = self.wall.elapsed().as_secs_f64();
        let cpu_s = (process_cpu() - self.cpu).as_secs_f64();
        let machine = machine_cpu().zip(self.machine);
        let others = machine.map(|(now, then)| (now - then).as_secs_f64() - cpu_s);
        Sample {
            units,
            wall_s,
            cpu_s,
            others: others.map(|cpu| cpu.max(0.0) / wall_s),
            ..Sample::default()
        }
    }
}

/// Returns the CPU time of the whole machine, including the time that a hypervisor has taken.
fn machine_cpu() -> Option<Duration> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let fields = stat.lines().next()?.split_whitespace().skip(1);
    let ticks: Vec<u64> = fields.map_while(|it| it.parse().ok()).collect();
    // Fields: user, nice, system, idle, iowait, irq, softirq, steal. The following fields are already included in these.
    let busy: u64 = ticks.iter().take(8).sum::<u64>() - ticks.get(3)? - ticks.get(4)?;
    Some(Duration::from_millis(busy * 10))
}

/// Returns the CPU time of both ends.
fn process_cpu() -> Duration {
    let own = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    own.unwrap_or_default() + crate::apart::cpu().unwrap_or_default()
}

/// Returns the current memory usage of the process in bytes.
pub(crate) fn resident_bytes() -> Outcome<f64> {
    status_bytes("self", "VmRSS:")
}

/// Returns the peak memory usage of the process in bytes.
pub(crate) fn peak_bytes() -> Outcome<f64> {
    status_bytes("self", "VmHWM:")
}

/// Returns a memory value of a process, which is `self` or a process id.
pub(crate) fn status_bytes(process: &str, field: &str) -> Outcome<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.split_whitespace().next());
    let kib: f64 = kib
        .ok_or("the status of the process does not contain this memory value")?
        .parse()?;
    Ok(kib * 1024.0)
}
