//! [`Turns`]: decides when a server begins which handshake, without I/O.
//!
//! A server that begins thousands of handshakes at once finishes none in time, and its connected
//! clients take it for dead. It therefore begins one when another has ended.

use std::{collections::VecDeque, time::Duration};

use crate::platform::Instant;

/// The first packets that wait, and the handshakes that have begun recently.
pub(super) struct Turns<T> {
    /// Oldest first, with the time at which each is forgotten.
    waiting: VecDeque<(Instant, T)>,
    /// Oldest first, with the end of each turn and its number.
    running: VecDeque<(Instant, u64)>,
    begun: u64,
}

impl<T> Turns<T> {
    pub(super) fn push(&mut self, packet: T, now: Instant) {
        self.waiting.push_back((now + QUEUE_TIME, packet));
    }

    /// Returns the number of a turn and its packet. The newest packet comes first, because its client
    /// is the least likely to have given up.
    pub(super) fn next(&mut self, now: Instant) -> Option<(u64, T)> {
        if self.running.len() >= MAX_TURNS {
            return None;
        }
        let (_, packet) = self.waiting.pop_back()?;
        self.begun += 1;
        self.running.push_back((now + TURN_TIME, self.begun));
        Some((self.begun, packet))
    }

    pub(super) fn end(&mut self, turn: u64) {
        self.running.retain(|it| it.1 != turn);
    }

    /// Ends the turns of slow handshakes, and returns the packets that have waited too long or are too many.
    pub(super) fn expire(&mut self, now: Instant) -> impl Iterator<Item = T> {
        self.running
            .drain(..self.running.partition_point(|it| it.0 <= now));
        let excess = self.waiting.len().saturating_sub(MAX_WAITING);
        self.waiting
            .drain(..self.waiting.partition_point(|it| it.0 <= now).max(excess))
            .map(|it| it.1)
    }

    pub(super) fn take_all(&mut self) -> impl Iterator<Item = T> {
        self.waiting.drain(..).map(|it| it.1)
    }

    /// Returns the time of the next [`expire`](Self::expire), if a packet waits.
    pub(super) fn due(&self) -> Option<Instant> {
        let forgotten = self.waiting.front()?.0;
        Some(
            self.running
                .front()
                .map_or(forgotten, |it| it.0.min(forgotten)),
        )
    }
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            running: VecDeque::new(),
            begun: 0,
        }
    }
}

const MAX_TURNS: usize = 64;
const MAX_WAITING: usize = 512;

/// Time after which a handshake continues without its turn. Far and silent clients cost no processor
/// time, and must not hold up others.
const TURN_TIME: Duration = Duration::from_millis(500);

/// Time after which a waiting packet is forgotten. Its client repeats it, unless it has given up.
const QUEUE_TIME: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_passes_to_the_newest_packet_when_a_handshake_ends_or_stalls() {
        let (mut turns, now) = (Turns::default(), Instant::now());
        (0..500).for_each(|it| turns.push(it, now));
        let begun = Vec::from_iter(std::iter::from_fn(|| turns.next(now)));
        assert_eq!((begun.len(), begun[0].1), (MAX_TURNS, 499));
        turns.end(begun[5].0);
        assert!(turns.next(now).is_some() && turns.next(now).is_none());
        assert_eq!(turns.due(), Some(now + TURN_TIME));
        assert_eq!(turns.expire(now + TURN_TIME).count(), 0);
        assert!(turns.next(now + TURN_TIME).is_some());
        assert_eq!(turns.expire(now + QUEUE_TIME).count(), 500 - MAX_TURNS - 2);
        assert_eq!(turns.due(), None);
    }
}
