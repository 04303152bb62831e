//! Processor time and memory, as Linux reports them in `/proc`.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
    process,
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};

use crate::Outcome;

/// The processor time of each thread of the children of this process, and of their descendants.
///
/// Linux reports nanoseconds only for single threads. A thread that ends between two readings is
/// not counted. Use [`process_time`] for programs whose threads come and go.
#[derive(Debug)]
pub(super) struct ChildThreads(HashMap<PathBuf, Duration>);

impl ChildThreads {
    pub(super) fn read() -> Self {
        let (mut times, mut processes) = (HashMap::new(), children());
        while let Some(process) = processes.pop() {
            processes.extend(children_of(process));
            for thread in threads_of(process) {
                if let Some(&nanos) = numbers(&thread.join("schedstat")).first() {
                    times.insert(thread, Duration::from_nanos(nanos));
                }
            }
        }
        Self(times)
    }

    /// Returns the time that the threads have used since an earlier reading.
    pub(super) fn since(&self, earlier: &Self) -> Duration {
        let used = self.0.iter().map(|(thread, time)| {
            time.saturating_sub(earlier.0.get(thread).copied().unwrap_or_default())
        });
        used.sum()
    }
}

/// Fails if the kernel lacks a file, without which the time of servers would count as zero.
pub(super) fn check_kernel() -> Outcome<()> {
    for file in ["/proc/thread-self/children", "/proc/thread-self/schedstat"] {
        fs::metadata(file).map_err(|error| format!("the benchmark needs {file}: {error}"))?;
    }
    Ok(())
}

/// Returns the processor time of this process.
pub(super) fn own_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default()
}

/// Returns the processor time of the whole machine, including the time that a hypervisor has taken.
pub(super) fn machine_time() -> Option<Duration> {
    // The first line has: user, nice, system, idle, iowait, irq, softirq, steal. The further fields are included in these.
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let fields = stat.lines().next()?.split_whitespace().skip(1);
    let ticks: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
    let busy = ticks.iter().take(8).sum::<u64>() - ticks.get(3)? - ticks.get(4)?;
    Some(Duration::from_millis(busy * TICK_MILLIS))
}

/// Returns the processor time of a process with its ended threads, in steps of 10 ms.
pub(crate) fn process_time(process: u32) -> Outcome<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, after_name) = stat.rsplit_once(')').ok_or("the process has no name")?;
    // `utime` and `stime` of proc_pid_stat(5).
    let fields = after_name.split_whitespace().skip(11).take(2);
    let ticks = fields.map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(ticks * TICK_MILLIS))
}

/// Returns a size of a process, which `field` names as in proc_pid_status(5), such as `VmRSS`.
pub(crate) fn memory_bytes(process: u32, field: &str) -> Outcome<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field));
    let kib = line.and_then(|line| line.split_whitespace().nth(1));
    let kib: f64 = kib
        .ok_or_else(|| format!("the status of the process lacks {field}"))?
        .parse()?;
    Ok(kib * 1024.0)
}

/// Returns the ids of the children of this process.
pub(crate) fn children() -> Vec<u32> {
    children_of(process::id())
}

fn children_of(process: u32) -> Vec<u32> {
    threads_of(process)
        .flat_map(|thread| numbers(&thread.join("children")))
        .filter_map(|id| id.try_into().ok())
        .collect()
}

/// Returns the folders of the threads of a process, or none if the process has ended.
fn threads_of(process: u32) -> impl Iterator<Item = PathBuf> {
    let threads = fs::read_dir(format!("/proc/{process}/task"));
    threads
        .into_iter()
        .flatten()
        .filter_map(|thread| Some(thread.ok()?.path()))
}

/// Returns the numbers in a file of a thread, or none if the thread has ended.
fn numbers(file: &Path) -> Vec<u64> {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.split_whitespace()
        .map_while(|word| word.parse().ok())
        .collect()
}

/// Unit of the times in the files `stat`.
const TICK_MILLIS: u64 = 10;
