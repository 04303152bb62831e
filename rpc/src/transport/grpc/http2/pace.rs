//! [`Pace`]: chooses how many calls of a connection share a write.

use std::{
    mem,
    time::{Duration, Instant},
};

use tokio::runtime::Handle;

/// Maximum number of requests or responses that a connection creates before it writes them.
pub(crate) const CALLS_PER_WRITE: usize = 20;

/// Number of calls in flight from which on full writes keep both sides busy.
const MANY_CALLS: usize = 3 * CALLS_PER_WRITE;

/// Number of writes among which fewer calls are divided.
const PARTS: usize = 4;

/// Number of calls after which the size of a write is chosen again.
const PERIOD_CALLS: usize = 512;

/// Longest period of a busy connection. With fewer than 10,000 calls per second, their time is spent in the network or in handlers.
const BUSY_PERIOD: Duration = Duration::from_micros(100 * PERIOD_CALLS as u64);

/// Load of the runtime, from 0 to 1, below which small writes begin.
const BEGIN_LOAD: f64 = 0.8;

/// Load from which on small writes end. It is higher than [`BEGIN_LOAD`], because they raise the load themselves.
const END_LOAD: f64 = 0.9;

/// Number of calls per write of a connection.
///
/// If all calls in flight share one write, client and server take turns, and each is idle half of the time. With smaller writes, the peer
/// works on one part while this side creates the next. These writes cost more CPU time, so only a busy connection in a runtime with spare
/// time uses them.
#[derive(Debug)]
pub(crate) struct Pace {
    calls_per_write: usize,
    period: Period,
}

#[derive(Debug)]
struct Period {
    begun: Instant,
    /// Result of [`work_time`] at the beginning.
    worked: Duration,
    calls: usize,
    most_in_flight: usize,
}

impl Pace {
    pub(crate) fn new() -> Self {
        Self {
            calls_per_write: CALLS_PER_WRITE,
            period: Period::new(Instant::now(), work_time()),
        }
    }

    pub(crate) const fn calls_per_write(&self) -> usize {
        self.calls_per_write
    }

    /// Counts `calls` that were started while the connection had `in_flight` calls.
    #[inline]
    pub(crate) fn count(&mut self, calls: usize, in_flight: usize) {
        // A burst does not wait for the end of the period.
        self.calls_per_write = self.calls_per_write.max(part_of(in_flight));
        self.period.calls += calls;
        self.period.most_in_flight = self.period.most_in_flight.max(in_flight);
        if self.period.calls >= PERIOD_CALLS {
            self.end_period(Instant::now(), work_time());
        }
    }

    fn end_period(&mut self, now: Instant, worked: Duration) {
        let ended = mem::replace(&mut self.period, Period::new(now, worked));
        let length = now - ended.begun;
        let load = worked.saturating_sub(ended.worked).div_duration_f64(length);
        let max_load = match self.calls_per_write {
            CALLS_PER_WRITE => BEGIN_LOAD,
            _ => END_LOAD,
        };
        self.calls_per_write = if length <= BUSY_PERIOD && load < max_load {
            part_of(ended.most_in_flight)
        } else {
            CALLS_PER_WRITE
        };
    }
}

impl Period {
    const fn new(begun: Instant, worked: Duration) -> Self {
        Self {
            begun,
            worked,
            calls: 0,
            most_in_flight: 0,
        }
    }
}

/// Returns the number of calls in a small write.
const fn part_of(in_flight: usize) -> usize {
    match in_flight {
        0 => 1,
        1..MANY_CALLS => in_flight.div_ceil(PARTS),
        _ => CALLS_PER_WRITE,
    }
}

/// Returns the time for which the average worker of the current runtime has run tasks.
fn work_time() -> Duration {
    Handle::try_current().map_or(Duration::ZERO, |runtime| {
        let metrics = runtime.metrics();
        let workers = metrics.num_workers();
        let times = (0..workers).map(|worker| metrics.worker_total_busy_duration(worker));
        times.sum::<Duration>() / u32::try_from(workers).unwrap_or(u32::MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(10);

    /// Ends a period, and returns the calls per write of the next one.
    fn after(pace: &mut Pace, in_flight: usize, length: Duration, load: f64) -> usize {
        pace.count(1, in_flight);
        pace.count(1, 0);
        let Period { begun, worked, .. } = pace.period;
        pace.end_period(begun + length, worked + length.mul_f64(load));
        pace.calls_per_write()
    }

    #[test]
    fn few_calls_of_a_busy_connection_are_divided_among_writes() {
        let pace = &mut Pace::new();
        assert_eq!(pace.calls_per_write(), CALLS_PER_WRITE);
        for (in_flight, calls_per_write) in [
            (8, 2),
            (1, 1),
            (MANY_CALLS, CALLS_PER_WRITE),
            (MANY_CALLS - 1, 15),
            (usize::MAX, CALLS_PER_WRITE),
            // Calls that were dropped in the queue are not in flight. A write must still have room for a call.
            (0, 1),
        ] {
            assert_eq!(after(pace, in_flight, SHORT, 0.5), calls_per_write);
        }
    }

    #[test]
    fn a_burst_enlarges_the_writes_at_once() {
        let pace = &mut Pace::new();
        assert_eq!(after(pace, 1, SHORT, 0.5), 1);
        for (in_flight, calls_per_write) in [(16, 4), (2, 4), (400, CALLS_PER_WRITE)] {
            pace.count(1, in_flight);
            assert_eq!(pace.calls_per_write(), calls_per_write);
        }
    }

    #[test]
    fn a_connection_with_a_low_rate_makes_full_writes() {
        let pace = &mut Pace::new();
        assert_eq!(after(pace, 8, BUSY_PERIOD, 0.1), 2);
        assert_eq!(after(pace, 8, BUSY_PERIOD + SHORT, 0.1), CALLS_PER_WRITE);
    }

    #[test]
    fn small_writes_use_only_the_spare_time_of_the_runtime() {
        let pace = &mut Pace::new();
        let sizes = [0.85, 0.75, 0.85, 0.95, 0.85].map(|load| after(pace, 8, SHORT, load));
        let full = CALLS_PER_WRITE;
        assert_eq!(sizes, [full, 2, 2, full, full]);
        // A coarse clock.
        assert_eq!(after(pace, 8, Duration::ZERO, 0.0), full);
    }

    #[tokio::test]
    async fn the_work_of_a_task_counts() {
        let before = work_time();
        tokio::spawn(async { std::thread::sleep(SHORT) })
            .await
            .unwrap();
        // A worker publishes its time when it goes to sleep.
        tokio::time::sleep(SHORT).await;
        assert!(work_time() >= before + SHORT);
    }
}
