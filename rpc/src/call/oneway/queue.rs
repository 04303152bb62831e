//! [`Queue`]: decides when each one-way call to a destination may be sent, without I/O.
//!
//! A server begins the calls of one connection in the order in which they were sent (`Sequencer`). So a call may be sent when each
//! earlier call has ended, or was sent on the same connection. That keeps a burst in a pipeline, and keeps its order when a server refuses its
//! tail at a shutdown, and the calls go to the successor.
//!
//! A call can still overtake another. A server may take a call after it has refused an earlier one, which is then sent again. And a call does
//! not wait for ever for another connection. The calls are still delivered then, but they are *in doubt*, and `flush` reports them.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    sync::Weak,
    task::Waker,
};

/// The one-way calls of one service and priority that are not known to have begun, by their numbers. `C` identifies a connection.
pub(crate) struct Queue<C> {
    next: u64,
    calls: BTreeMap<u64, Call<C>>,
    waiting: BTreeMap<u64, Waker>,
    in_doubt: BTreeSet<u64>,
    /// The calls that stay in doubt, however often they are sent again.
    overtaken: BTreeSet<u64>,
    /// The highest number of a call that has succeeded.
    handled: u64,
    /// Number of failed attempts. While it stays the same, a call that was allowed vouches for all before it.
    failures: u64,
    /// The highest number of a call whose caller has gone on.
    last_left: u64,
    /// The `Delivery` of that call.
    pub(super) open: Weak<dyn Any + Send + Sync>,
}

struct Call<C> {
    connection: Option<C>,
    /// Whether an earlier attempt has had a connection.
    is_repeated: bool,
    /// The value of `failures` when the call was allowed.
    allowed_at: Option<u64>,
    is_sent: bool,
}

/// The earlier call for which a call must wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// It waits for room on the same connection.
    Here,
    /// The call with this number is on another connection, or has none.
    Elsewhere(u64),
}

impl<C: PartialEq> Queue<C> {
    /// Adds a call, and returns its number.
    pub(crate) fn push(&mut self) -> u64 {
        self.next += 1;
        self.place(self.next, None);
        self.next
    }

    /// Records that the caller of a call goes on. Its next call must not join an earlier one, but may join this one with `delivery`.
    pub(super) fn left(&mut self, number: u64, delivery: Weak<dyn Any + Send + Sync>) {
        if number > self.last_left {
            (self.last_left, self.open) = (number, delivery);
        }
    }

    /// Records the connection of an attempt, or with `None` that the call has none.
    pub(crate) fn place(&mut self, number: u64, connection: Option<C>) {
        let before = self.calls.get(&number);
        let is_repeated = before.is_some_and(|call| call.connection.is_some() || call.is_repeated);
        self.calls.insert(
            number,
            Call {
                connection,
                is_repeated,
                allowed_at: None,
                is_sent: false,
            },
        );
        self.wake_after(number);
    }

    /// Returns `None` if the call may be sent now. Otherwise `waker` is woken when the answer may have changed.
    pub(crate) fn obstacle(
        &mut self,
        number: u64,
        connection: &C,
        waker: &Waker,
    ) -> Option<Obstacle> {
        for (other, call) in self.calls.range(..number).rev() {
            let obstacle = match call {
                _ if call.connection.as_ref() != Some(connection) => Obstacle::Elsewhere(*other),
                Call { is_sent: false, .. } => Obstacle::Here,
                _ if call.allowed_at == Some(self.failures) => break,
                _ => continue,
            };
            self.waiting.insert(number, waker.clone());
            return Some(obstacle);
        }
        self.waiting.remove(&number);
        let call = self.calls.get_mut(&number)?;
        call.allowed_at = Some(self.failures);
        if call.is_repeated {
            let ahead = self
                .calls
                .range(number + 1..)
                .filter(|(_, call)| call.allowed_at.is_some());
            self.in_doubt.extend(
                ahead
                    .map(|(number, _)| *number)
                    .chain((self.handled > number).then_some(number)),
            );
        }
        None
    }

    /// Stops waiting for the earlier calls on other connections. They are in doubt.
    pub(crate) fn overtake(&mut self, number: u64, connection: &C) {
        self.calls.retain(|other, call| {
            let stays = *other >= number || call.connection.as_ref() == Some(connection);
            if !stays {
                self.overtaken.insert(*other);
            }
            stays
        });
        self.waiting.values().for_each(Waker::wake_by_ref);
    }

    pub(crate) fn sent(&mut self, number: u64) {
        if let Some(call) = self.calls.get_mut(&number) {
            call.is_sent = true;
        }
        self.wake_after(number);
    }

    /// Records that an attempt has failed. The call keeps its place, because it may be sent again.
    pub(crate) fn failed(&mut self, number: u64) {
        self.failures += 1;
        self.in_doubt.remove(&number);
        self.waiting.remove(&number);
        self.place(number, None);
    }

    /// Records that the server has handled a call. Returns whether the call is known to have kept its order.
    pub(crate) fn succeeded(&mut self, number: u64) -> bool {
        self.handled = self.handled.max(number);
        !self.in_doubt.contains(&number) && !self.overtaken.contains(&number)
    }

    pub(crate) fn remove(&mut self, number: u64) {
        self.calls.remove(&number);
        self.waiting.remove(&number);
        self.in_doubt.remove(&number);
        self.overtaken.remove(&number);
        self.wake_after(number);
    }

    /// Wakes the next call that waits. All later ones wait for that call too.
    fn wake_after(&self, number: u64) {
        if let Some((_, waker)) = self.waiting.range(number + 1..).next() {
            waker.wake_by_ref();
        }
    }
}

impl<C> Default for Queue<C> {
    fn default() -> Self {
        Self {
            next: 0,
            calls: BTreeMap::new(),
            waiting: BTreeMap::new(),
            in_doubt: BTreeSet::new(),
            overtaken: BTreeSet::new(),
            handled: 0,
            failures: 0,
            last_left: 0,
            open: Weak::<()>::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(queue: &mut Queue<char>, number: u64, connection: char) -> Option<Obstacle> {
        queue.place(number, Some(connection));
        let obstacle = queue.obstacle(number, &connection, Waker::noop());
        if obstacle.is_none() {
            queue.sent(number);
        }
        obstacle
    }

    fn three_on_a() -> Queue<char> {
        let mut queue = Queue::default();
        for _ in 0..3 {
            let number = queue.push();
            assert_eq!(send(&mut queue, number, 'a'), None);
        }
        queue
    }

    #[test]
    fn a_refused_tail_moves_in_order() {
        let mut queue = three_on_a();
        queue.failed(3);
        queue.failed(2);
        assert_eq!(send(&mut queue, 2, 'b'), Some(Obstacle::Elsewhere(1)));
        assert_eq!(send(&mut queue, 3, 'b'), Some(Obstacle::Here));
        queue.remove(1);
        assert!(
            [2, 3]
                .iter()
                .all(|it| send(&mut queue, *it, 'b').is_none() && queue.succeeded(*it))
        );
    }

    #[test]
    fn an_overtaken_call_stays_in_doubt_after_many_attempts() {
        let mut queue = three_on_a();
        let next = queue.push();
        queue.overtake(next, &'b');
        queue.failed(1);
        queue.failed(1);
        assert!(!queue.succeeded(1));
    }

    #[test]
    fn an_inversion_is_reported_whichever_call_ends_first() {
        for is_early in [true, false] {
            let mut queue = three_on_a();
            queue.failed(2);
            if is_early {
                assert!(queue.succeeded(3));
                queue.remove(3);
            }
            queue.remove(1);
            send(&mut queue, 2, 'b');
            assert!(!queue.succeeded(if is_early { 2 } else { 3 }));
        }
    }
}
