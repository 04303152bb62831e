//! [`Account`]: the one-way calls to one [`Destination`].

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    mem::DropGuard,
    sync::{Arc, Mutex, MutexGuard},
    task::{Poll, Waker},
};

use super::{exit::Loss, queue::Queue};
use crate::{
    call::connection::Destination,
    message::{Priority, Status},
    platform::lock,
};

#[derive(Default)]
pub(super) struct Account {
    /// Number of the next call.
    next: u64,
    in_flight: BTreeSet<u64>,
    /// The flushes that wait, by the number of the first call that they do not cover, and then by their arrival. The end of a call wakes
    /// only the flushes that it completes.
    flushes: BTreeMap<(u64, u64), Waker>,
    flushes_begun: u64,
    pub(super) failed: u64,
    /// Value of `failed` at the end of the last flush through any handle.
    pub(super) reported: u64,
    pub(super) last_failure: Option<Status>,
    /// The failures since the last flush. A group has one value for each member.
    pub(super) losses: Vec<Loss>,
    /// Size of the calls that their callers have left before a transport took them.
    pub(super) backlog_bytes: usize,
    /// Whether the transport has taken none of those calls since the last one began to wait.
    pub(super) is_stalled: bool,
    queues: Vec<(QueueKey, SharedQueue)>,
}

/// A service and a priority. Services have separate queues, because they can use different transports.
pub(super) type QueueKey = (&'static str, Priority);

/// The destination of a connection identifies that connection.
pub(super) type SharedQueue = Arc<Mutex<Queue<Destination>>>;

impl Account {
    pub(super) fn of(destination: &Destination) -> MutexGuard<'_, Self> {
        lock(destination.attachment())
    }

    /// Enters a call, and returns its number.
    pub(super) fn begin(&mut self) -> u64 {
        self.in_flight.insert(self.next);
        self.next += 1;
        self.next - 1
    }

    /// Removes a call, whose failure can stand for several. Returns the flushes that are complete now.
    pub(super) fn end(&mut self, number: u64, failure: Option<&(Status, u64)>) -> Vec<Waker> {
        self.in_flight.remove(&number);
        if let Some((status, calls)) = failure {
            self.failed += calls;
            self.last_failure = Some(status.clone());
        }
        let (oldest, mut complete) = (self.oldest(), Vec::new());
        while let Some(flush) = self.flushes.first_entry()
            && flush.key().0 <= oldest
        {
            complete.push(flush.remove());
        }
        complete
    }

    /// Records a failed call for the exit code. A flush of any of its destinations reports it.
    pub(super) fn record_loss<'a>(
        destinations: impl Iterator<Item = &'a Destination> + Clone,
        status: &Status,
    ) {
        let count = destinations.clone().count();
        let mut same = destinations
            .clone()
            .next()
            .map_or_else(Vec::new, |first| Self::of(first).losses.clone());
        for destination in destinations.clone() {
            let account = Self::of(destination);
            same.retain(|loss| {
                loss.destinations == count && loss.is_open() && account.losses.contains(loss)
            });
        }
        let loss = Loss::record(same.pop(), count, status);
        for destination in destinations {
            let losses = &mut Self::of(destination).losses;
            losses.retain(|known| known.is_open() && *known != loss);
            losses.push(loss.clone());
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) fn queue(&mut self, key: QueueKey) -> SharedQueue {
        let known = self.queues.iter().position(|(other, _)| *other == key);
        let at = known.unwrap_or_else(|| {
            self.queues.push((key, Arc::default()));
            self.queues.len() - 1
        });
        Arc::clone(&self.queues[at].1)
    }

    /// Waits for the calls that have begun so far.
    pub(super) async fn settled(destination: &Destination) {
        let key = {
            let mut account = Self::of(destination);
            account.flushes_begun += 1;
            (account.next, account.flushes_begun)
        };
        // Removes a flush that is cancelled.
        let _waiting = DropGuard::new((), |()| {
            let waker = Self::of(destination).flushes.remove(&key);
            drop(waker);
        });
        poll_fn(|cx| {
            let mut account = Self::of(destination);
            if key.0 <= account.oldest() {
                return Poll::Ready(());
            }
            account.flushes.insert(key, cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Returns the lowest number of a call that has not ended.
    fn oldest(&self) -> u64 {
        self.in_flight.first().copied().unwrap_or(self.next)
    }
}

impl Destination {
    /// Returns whether one-way calls have failed since the last flush.
    pub(crate) fn has_unreported_failure(&self) -> bool {
        let account = Account::of(self);
        account.failed > account.reported
    }

    pub(crate) fn oneway_calls_in_flight(&self) -> usize {
        Account::of(self).in_flight.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_call_wakes_only_the_flushes_that_it_completes() {
        let mut account = Account::default();
        for flush in 0..1000 {
            account.begin();
            account
                .flushes
                .insert((account.next, flush), Waker::noop().clone());
        }
        assert_eq!(account.end(1, None).len(), 0);
        assert_eq!(account.end(0, None).len(), 2);
        assert!((2..1000).all(|number| account.end(number, None).len() == 1));
    }
}
