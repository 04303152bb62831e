//! [`Lane`]: state machine for the one-way messages of one class to one peer. Decides when to open, use and close the stream.
//!
//! Callers pass the time and random numbers as arguments, and carry out the returned steps.

use std::{collections::VecDeque, time::Duration};

use blixard_rpc::Backoff;
use blixard_services::raft::RaftMessage;
use tokio::time::Instant;

use crate::{
    class::Class,
    config::{QueueLimits, TransportConfig},
    health::{Failure, Health, Standing},
};

use super::queue::{Full, Queue};

/// State machine for the one-way messages of one class to one peer.
#[derive(Debug)]
pub(crate) struct Lane {
    queue: Queue,
    in_flight: QueueLimits,
    reopen: Backoff,
    /// Whether queued messages are dropped when the peer goes down. Log entries that an engine has pipelined are useless by then.
    drops_when_down: bool,
    stream: Stream,
    /// Number of streams opened so far, which is also the number of the current stream.
    streams: u64,
    /// Number of the last batch, counted over all streams.
    sequence: u64,
    flight: VecDeque<SentBatch>,
    flight_messages: usize,
    flight_bytes: usize,
    failures: u32,
    health: Health,
    drops: Drops,
    /// Whether the peer was removed from the members.
    is_retired: bool,
}

/// State of the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stream {
    /// No stream exists, and none may be opened before `until`.
    Closed {
        until: Option<Instant>,
    },
    /// The stream is being opened.
    Opening,
    Open,
    /// No more messages are sent on the stream.
    Ending,
}

/// Batch that is sent and not yet acknowledged.
#[derive(Debug)]
struct SentBatch {
    sequence: u64,
    sent: Instant,
    messages: usize,
    bytes: usize,
}

/// Numbers of dropped messages since the last [`Lane::take_drops`], by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Drops {
    /// Messages that were too old.
    pub stale: usize,
    /// Messages that a newer one has replaced.
    pub superseded: usize,
    /// Messages whose stream was lost before they were acknowledged.
    pub cut: usize,
    /// Messages that were dropped because the peer is down.
    pub down: usize,
}

/// Next step of the task that manages the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Open the stream with this number. The task that writes to the stream calls [`Lane::next`] with the number. When the stream is over,
    /// call [`Lane::lost`] or [`Lane::ended`].
    Open(u64),
    /// Close the stream and call [`Lane::lost`], because acknowledgements are long overdue.
    Cut,
    /// Wait for the next event, or until this time.
    Wait(Option<Instant>),
}

/// Next action of the writer of a stream.
#[derive(Debug, PartialEq)]
pub(crate) enum Next {
    /// Send this batch.
    Send {
        /// Number of the batch. The acknowledgement contains it.
        sequence: u64,
        /// Messages of the batch.
        messages: Vec<RaftMessage>,
    },
    /// Wait for the next event, or until this time.
    Wait(Option<Instant>),
    /// End the stream.
    End,
}

impl Lane {
    /// Creates an idle lane.
    #[must_use]
    pub(crate) fn new(class: Class, config: &TransportConfig) -> Self {
        let window = match class {
            Class::LogAppend => config.append_window,
            _ => Duration::ZERO,
        };
        Self {
            queue: Queue::new(config.limits(class), config.stale_after(class), window),
            in_flight: config.in_flight,
            reopen: REOPEN,
            drops_when_down: class >= Class::LogAppend,
            stream: Stream::Closed { until: None },
            streams: 0,
            sequence: 0,
            flight: VecDeque::new(),
            flight_messages: 0,
            flight_bytes: 0,
            failures: 0,
            health: Health::new(config.suspect_after),
            drops: Drops::default(),
            is_retired: false,
        }
    }

    /// Returns the queue.
    #[must_use]
    pub(crate) const fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Returns the number of unacknowledged messages and the sum of their payload sizes.
    #[must_use]
    pub(crate) const fn in_flight(&self) -> (usize, usize) {
        (self.flight_messages, self.flight_bytes)
    }

    /// Returns whether no stream exists, so that the managing task must be woken to open one for new messages.
    #[must_use]
    pub(crate) const fn is_closed(&self) -> bool {
        matches!(self.stream, Stream::Closed { .. })
    }

    /// Returns whether the writer of the stream has something to do: messages to send, or the stream to end.
    #[must_use]
    pub(crate) fn has_next(&self) -> bool {
        match self.stream {
            Stream::Open | Stream::Opening => !self.queue.is_empty(),
            Stream::Ending | Stream::Closed { .. } => true,
        }
    }

    /// Returns the health of the peer.
    #[must_use]
    pub(crate) const fn health(&self) -> &Health {
        &self.health
    }

    /// Updates the standing of the peer and returns it.
    pub(crate) fn check(&mut self, now: Instant) -> Standing {
        self.health.check(now)
    }

    /// Returns the numbers of dropped messages since the last call, and resets them.
    pub(crate) fn take_drops(&mut self) -> Drops {
        std::mem::take(&mut self.drops)
    }

    /// Queues a message. A message with a key replaces the queued message with the same key.
    ///
    /// # Errors
    /// Returns [`Full`] and drops the message if the queue is full or the lane is [retired](Self::retire).
    pub(crate) fn push(
        &mut self,
        now: Instant,
        key: Option<u64>,
        message: RaftMessage,
    ) -> Result<(), Full> {
        if self.is_retired {
            return Err(Full);
        }
        self.drops.stale += self.queue.expire(now);
        match key {
            None => self.queue.push(now, message),
            Some(key) => {
                let replaced = self.queue.push_newest(now, key, message)?;
                self.drops.superseded += usize::from(replaced);
                Ok(())
            }
        }
    }

    /// Returns the next step. Call this method again after every event, and when the returned waiting time is over.
    pub(crate) fn step(&mut self, now: Instant) -> Step {
        self.drops.stale += self.queue.expire(now);
        match self.stream {
            Stream::Closed { until } => match until {
                _ if self.queue.is_empty() => Step::Wait(None),
                Some(until) if now < until => Step::Wait(Some(until)),
                _ => {
                    self.stream = Stream::Opening;
                    self.streams += 1;
                    Step::Open(self.streams)
                }
            },
            Stream::Opening => Step::Wait(None),
            Stream::Open | Stream::Ending => {
                self.health.check(now);
                if self.health.is_silent(now) {
                    return Step::Cut;
                }
                Step::Wait(self.health.next_check())
            }
        }
    }

    /// Returns what to send next on the stream with this number. The first call marks the stream as open.
    ///
    /// Call this method again after every event, and when the returned waiting time is over.
    pub(crate) fn next(&mut self, now: Instant, stream: u64) -> Next {
        match self.stream {
            // The writer of an abandoned stream, which has not noticed yet that a newer stream exists.
            _ if stream != self.streams => return Next::End,
            Stream::Closed { .. } | Stream::Ending => return Next::End,
            Stream::Opening => self.stream = Stream::Open,
            Stream::Open => {}
        }
        let has_room = self.flight_messages < self.window_messages()
            && self.flight_bytes < self.in_flight.bytes;
        match self.queue.ready_at() {
            Some(ready) if has_room && now >= ready => {
                let (messages, stale) = self.queue.take(now);
                self.drops.stale += stale;
                if messages.is_empty() {
                    Next::Wait(None)
                } else {
                    self.send(now, messages)
                }
            }
            Some(ready) if has_room => Next::Wait(Some(ready)),
            // The next acknowledgement frees room.
            _ => Next::Wait(None),
        }
    }

    /// Returns the maximum number of unacknowledged messages, which grows with the round-trip time.
    ///
    /// More messages would not arrive sooner. They would fill the socket buffers ahead of urgent messages, and arrive in bursts during
    /// which each side waits for the other.
    fn window_messages(&self) -> usize {
        let round_trip = self.health.round_trip().unwrap_or_default();
        let by_round_trip = round_trip.as_micros() * MESSAGES_PER_MILLISECOND / 1000;
        let by_round_trip = usize::try_from(by_round_trip).unwrap_or(usize::MAX);
        by_round_trip.max(MIN_WINDOW).min(self.in_flight.messages)
    }

    fn send(&mut self, now: Instant, messages: Vec<RaftMessage>) -> Next {
        self.sequence += 1;
        let bytes = messages.iter().map(|message| message.payload.len()).sum();
        self.flight_messages += messages.len();
        self.flight_bytes += bytes;
        self.flight.push_back(SentBatch {
            sequence: self.sequence,
            sent: now,
            messages: messages.len(),
            bytes,
        });
        self.health.sent(now, 1, bytes);
        Next::Send {
            sequence: self.sequence,
            messages,
        }
    }

    /// Sends no more messages on the current stream. Messages in flight can still be acknowledged.
    pub(crate) fn end(&mut self) {
        if matches!(self.stream, Stream::Open | Stream::Opening) {
            self.stream = Stream::Ending;
        }
    }

    /// Records that the peer has acknowledged this batch and all earlier ones.
    pub(crate) fn acked(&mut self, now: Instant, sequence: u64) {
        if sequence > self.sequence {
            return;
        }
        while let Some(flight) = self.flight.front()
            && flight.sequence <= sequence
        {
            let took = now.saturating_duration_since(flight.sent);
            self.flight_messages -= flight.messages;
            self.flight_bytes -= flight.bytes;
            self.health.acked(now, took, 1, flight.bytes);
            self.flight.pop_front();
            self.failures = 0;
        }
    }

    /// Records that the stream was lost or could not be opened.
    ///
    /// The peer may or may not have received the messages in flight. The lane does not send them again: a repeated request of the engine is
    /// better than a duplicated message.
    pub(crate) fn lost(&mut self, now: Instant, failure: Failure, random: u64) {
        self.drop_in_flight();
        self.health.failed(now, failure);
        self.failures = self.failures.saturating_add(1);
        let until = now + self.reopen.delay(self.failures, random);
        self.stream = Stream::Closed { until: Some(until) };
        if self.drops_when_down && self.health.standing() == Standing::Down {
            self.drops.down += self.queue.clear();
        }
    }

    /// Records that the stream was ended on purpose, for example to change the transport. This does not affect the health of the peer.
    pub(crate) fn ended(&mut self) {
        self.drop_in_flight();
        self.stream = Stream::Closed { until: None };
    }

    /// Records an incoming call from the peer. The peer is running, so the next attempt to open a stream may start immediately.
    pub(crate) fn heard(&mut self) {
        if let Stream::Closed { until } = &mut self.stream {
            *until = None;
        }
    }

    /// Closes the lane, because the peer is no longer a member. Returns the number of queued messages, which are dropped.
    pub(crate) fn retire(&mut self) -> usize {
        self.is_retired = true;
        self.drop_in_flight();
        self.queue.clear()
    }

    fn drop_in_flight(&mut self) {
        self.drops.cut += self.flight_messages;
        self.flight.clear();
        self.flight_messages = 0;
        self.flight_bytes = 0;
        self.health.forget_all();
    }
}

/// Minimum for the maximum number of unacknowledged messages, whatever the round-trip time.
const MIN_WINDOW: usize = 1024;
/// Unacknowledged messages per millisecond of the round-trip time, if this gives more than [`MIN_WINDOW`].
const MESSAGES_PER_MILLISECOND: u128 = 512;

/// Delay before a stream is reopened. The connection pool limits how often the peer is dialled: attempts in between fail immediately, and
/// are cheap.
const REOPEN: Backoff = Backoff {
    first: Duration::from_millis(20),
    longest: Duration::from_millis(500),
};

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends all messages that may be sent. Returns their number and the number of the last batch.
    fn send(lane: &mut Lane, now: Instant) -> (usize, u64) {
        let (mut sent, mut last) = (0, 0);
        while let Next::Send { sequence, messages } = lane.next(now, 1) {
            sent += messages.len();
            last = sequence;
        }
        (sent, last)
    }

    #[test]
    fn the_window_grows_with_the_round_trip_time() {
        for (round_trip_ms, window) in [(0, 1024), (1, 1024), (4, 2048), (100, 4096)] {
            let mut lane = Lane::new(Class::LogAppend, &TransportConfig::new("orders", 1));
            let start = Instant::now();
            let fill = |lane: &mut Lane, now| {
                while lane.push(now, None, RaftMessage::new(1, "x")).is_ok() {}
            };
            fill(&mut lane, start);
            assert_eq!(lane.step(start), Step::Open(1));
            // The last batch may exceed the limit.
            let may_be = |window: usize| window..window + 100;
            let (sent, last) = send(&mut lane, start);
            assert!(may_be(MIN_WINDOW).contains(&sent), "{sent}");
            let now = start + Duration::from_millis(round_trip_ms);
            lane.acked(now, last);
            fill(&mut lane, now);
            let mut sent = 0;
            // The queue holds fewer messages than may be in flight, so it is filled repeatedly.
            loop {
                let (more, _) = send(&mut lane, now);
                sent += more;
                if more == 0 {
                    break;
                }
                fill(&mut lane, now);
            }
            assert!(may_be(window).contains(&sent), "{round_trip_ms} ms: {sent}");
        }
    }
}
