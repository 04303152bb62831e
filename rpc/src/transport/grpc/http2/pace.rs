//! [`Pace`]: chooses how many calls of a connection share a write.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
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

/// Number of calls of a period that must start beside another call before [`Pace::divides`] holds. An occasional heartbeat stays below it.
const CONCURRENT_CALLS: usize = PERIOD_CALLS / 8;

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
/// time uses them. The only busy connection of a server with several workers ignores the load, which a client in the same runtime may cause.
#[derive(Debug)]
pub(crate) struct Pace {
    calls_per_write: usize,
    was_concurrent: bool,
    period: Period,
    /// `None` on a client, and if the runtime has one worker.
    server: Option<Periods>,
}

/// Counts the periods that the connections of a server have ended. Each connection has a clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Periods {
    ended: Arc<AtomicUsize>,
    /// Value of `ended` after the last period of this connection.
    seen: usize,
}

#[derive(Debug)]
struct Period {
    begun: Instant,
    /// Result of [`work_time`] at the beginning.
    worked: Duration,
    calls: usize,
    /// Number of calls that started beside another call.
    concurrent: usize,
    most_in_flight: usize,
}

impl Pace {
    pub(crate) fn new() -> Self {
        Self {
            calls_per_write: CALLS_PER_WRITE,
            was_concurrent: false,
            period: Period::new(Instant::now(), work_time()),
            server: None,
        }
    }

    /// Creates the pace of a connection of a server.
    pub(crate) fn of_server(periods: &Periods) -> Self {
        let has_workers = Handle::try_current().is_ok_and(|it| it.metrics().num_workers() > 1);
        Self {
            server: has_workers.then(|| periods.clone()),
            ..Self::new()
        }
    }

    pub(crate) const fn calls_per_write(&self) -> usize {
        self.calls_per_write
    }

    /// Returns whether several calls are divided among small writes.
    pub(crate) const fn divides(&self) -> bool {
        self.was_concurrent && self.calls_per_write < CALLS_PER_WRITE
    }

    /// Counts `calls` that were started while the connection had `in_flight` calls.
    #[inline]
    pub(crate) fn count(&mut self, calls: usize, in_flight: usize) {
        // A burst does not wait for the end of the period.
        self.calls_per_write = self.calls_per_write.max(part_of(in_flight));
        self.period.calls += calls;
        if in_flight > 1 {
            self.period.concurrent += calls;
        }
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
        let is_alone = self.server.as_mut().is_some_and(Periods::end_alone);
        self.was_concurrent = ended.concurrent >= CONCURRENT_CALLS;
        self.calls_per_write = if length <= BUSY_PERIOD && (is_alone || load < max_load) {
            part_of(ended.most_in_flight)
        } else {
            CALLS_PER_WRITE
        };
    }
}

impl Periods {
    /// Counts a period. Returns whether no other connection has ended a period since the previous period of this connection.
    fn end_alone(&mut self) -> bool {
        let before = self.ended.fetch_add(1, Ordering::Relaxed);
        mem::replace(&mut self.seen, before.wrapping_add(1)) == before
    }
}

impl Period {
    const fn new(begun: Instant, worked: Duration) -> Self {
        Self {
            begun,
            worked,
            calls: 0,
            concurrent: 0,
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

    #[test]
    fn calls_count_as_divided_if_many_are_concurrent_and_the_writes_are_small() {
        let pace = &mut Pace::new();
        for (concurrent, length, load, divides) in [
            (CONCURRENT_CALLS, SHORT, 0.5, true),
            (CONCURRENT_CALLS - 1, SHORT, 0.5, false),
            (CONCURRENT_CALLS, SHORT, 0.95, false),
            (CONCURRENT_CALLS, 2 * BUSY_PERIOD, 0.5, false),
        ] {
            pace.count(concurrent, 2);
            after(pace, 1, length, load);
            assert_eq!(pace.divides(), divides, "{concurrent} {length:?} {load}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_only_busy_connection_of_a_server_ignores_the_load() {
        let periods = Periods::default();
        let mut paces = [(); 2].map(|()| Pace::of_server(&periods));
        let sizes = [0, 0, 1, 0, 1, 1].map(|index| after(&mut paces[index], 8, SHORT, 1.0));
        let full = CALLS_PER_WRITE;
        assert_eq!(sizes, [2, 2, full, full, full, 2]);
    }

    #[tokio::test]
    async fn a_server_with_one_worker_observes_the_load() {
        let pace = &mut Pace::of_server(&Periods::default());
        assert_eq!(after(pace, 8, SHORT, 1.0), CALLS_PER_WRITE);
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
