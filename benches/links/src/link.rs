//! [`Link`]: a bottleneck  without I/O.

use std::{fmt, time::Duration};

use fastrand::Rng;

/// Properties of a link. Only the direction of the uploads has a limited rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) kbit: u64,
    pub(super) round_trip_ms: u64,
    pub(super) flaw: Flaw,
}

/// Links queue packets for one round trip and at least 50 ms, unless their flaw says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// Length of the queue in milliseconds.
    Queue(u64),
    /// Burst in KiB. There is no queue.
    Policer(u64),
    /// Percent in each direction.
    Loss(u64),
    /// Each packet is delayed by up to this percentage of the round trip.
    Reordering(u64),
    /// Interval of the acknowledgements in milliseconds.
    Batches(u64),
    /// Packets above the rate are marked. The link is four times as fast.
    Marks,
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} kbit/s, {} ms, {:?}",
            self.kbit, self.round_trip_ms, self.flaw
        )
    }
}

/// Bytes of one upload.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) sent: u64,
    pub(super) dropped: u64,
    pub(super) received: u64,
}

/// Time until which a link has only its delay, so that all handshakes succeed.
pub(super) const START: Duration = Duration::from_secs(3);

/// Returns the time at which an upload begins.
pub(super) fn start_of(upload: usize) -> Duration {
    START + Duration::from_millis(370) * upload as u32
}

/// State of a [`Link`]. Times count from the beginning of a run.
pub(super) struct Wire {
    pub(super) link: Link,
    /// Time at which the queue is empty.
    free_at: Duration,
    /// Time at which the token bucket is full.
    refilled_at: Duration,
    random: Rng,
}

impl Wire {
    pub(super) fn new(link: Link) -> Self {
        Self {
            link,
            free_at: Duration::ZERO,
            refilled_at: Duration::ZERO,
            random: Rng::with_seed(1),
        }
    }

    /// Returns when a packet of an upload arrives and whether it is marked, or `None` if it is dropped.
    pub(super) fn forward(
        &mut self,
        now: Duration,
        bytes: u64,
        counts: &mut Counts,
    ) -> Option<(Duration, bool)> {
        let arrival = if now < START {
            self.back(now).map(|it| (it, false))
        } else {
            self.pass(now, bytes)
        };
        counts.sent += bytes;
        counts.dropped += arrival.map_or(bytes, |_| 0);
        arrival
    }

    fn pass(&mut self, now: Duration, bytes: u64) -> Option<(Duration, bool)> {
        let (delay, mut time) = (self.delay(now)?, self.time_of(bytes));
        let (mut queue_ms, mut is_marked) = (self.link.round_trip_ms.max(50), false);
        match self.link.flaw {
            Flaw::Queue(millis) => queue_ms = millis,
            Flaw::Policer(kib) => {
                return self
                    .take_tokens(now, time, kib * 1024)
                    .then_some((now + delay, false));
            }
            Flaw::Marks => {
                is_marked = !self.take_tokens(now, time, 32 * 1024);
                time /= 4;
            }
            _ => {}
        }
        if self.free_at > now + Duration::from_millis(queue_ms) + self.time_of(MIN_QUEUE_BYTES) {
            return None;
        }
        self.free_at = self.free_at.max(now) + time;
        Some((self.free_at + delay, is_marked))
    }

    /// Returns when a packet of a receiver arrives.
    pub(super) fn back(&mut self, now: Duration) -> Option<Duration> {
        let due = now + self.delay(now)?;
        Some(match self.link.flaw {
            Flaw::Batches(millis) => {
                Duration::from_millis((due.as_millis() as u64 / millis + 1) * millis)
            }
            _ => due,
        })
    }

    fn delay(&mut self, now: Duration) -> Option<Duration> {
        let (random, micros) = (self.random.u64(..), self.link.round_trip_ms * 1000);
        let extra = match self.link.flaw {
            Flaw::Loss(percent) if random % 100 < percent && now >= START => return None,
            Flaw::Reordering(percent) => random % (micros * percent / 100),
            _ => 0,
        };
        Some(Duration::from_micros(micros / 2 + extra))
    }

    fn take_tokens(&mut self, now: Duration, time: Duration, burst_bytes: u64) -> bool {
        let refilled_at = self.refilled_at.max(now) + time;
        let has_tokens = refilled_at <= now + self.time_of(burst_bytes);
        if has_tokens {
            self.refilled_at = refilled_at;
        }
        has_tokens
    }

    fn time_of(&self, bytes: u64) -> Duration {
        Duration::from_nanos(bytes * 8_000_000 / self.link.kbit)
    }
}

const MIN_QUEUE_BYTES: u64 = 3000;
