//! [`Queue`]: messages of one class to one peer that wait to be sent. Callers pass the time as an argument.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use blixard_services::raft::RaftMessage;
use tokio::time::Instant;

use crate::config::{MAX_BATCH_BYTES, MAX_BATCH_MESSAGES, QueueLimits};

/// Messages of one class to one peer that wait to be sent, in order.
///
/// - The queue has limits for messages and bytes. When the queue is full, stale messages are dropped first, and then the new message.
///   Messages that were accepted earlier are kept.
/// - A message with a key replaces the queued message with the same key: only the newest heartbeat matters.
/// - Stale messages are never sent.
#[derive(Debug)]
pub(crate) struct Queue {
    limits: QueueLimits,
    stale_after: Duration,
    window: Duration,
    items: VecDeque<Item>,
    bytes: usize,
    /// Number of the first item. The following items have consecutive numbers.
    first: u64,
    /// Numbers of the items that have a key.
    by_key: HashMap<u64, u64>,
}

#[derive(Debug)]
struct Item {
    message: RaftMessage,
    key: Option<u64>,
    queued: Instant,
}

/// Error of a queue that has no room for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Full;

impl Queue {
    /// Creates an empty queue. An incomplete batch becomes ready `window` after its first message was queued.
    #[must_use]
    pub(crate) fn new(limits: QueueLimits, stale_after: Duration, window: Duration) -> Self {
        Self {
            limits,
            stale_after,
            window,
            items: VecDeque::new(),
            bytes: 0,
            first: 0,
            by_key: HashMap::new(),
        }
    }

    /// Returns the number of queued messages.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns whether the queue is empty.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns the sum of the payload sizes of the queued messages, in bytes.
    #[must_use]
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the queue is at most half full.
    #[must_use]
    pub(crate) fn has_room(&self) -> bool {
        self.items.len() <= self.limits.messages / 2 && self.bytes <= self.limits.bytes / 2
    }

    /// Queues a message. Call [`expire`](Self::expire) first, so that stale messages take no room.
    ///
    /// # Errors
    /// Returns [`Full`] and drops the message if there is no room.
    pub(crate) fn push(&mut self, now: Instant, message: RaftMessage) -> Result<(), Full> {
        self.push_item(Item {
            message,
            key: None,
            queued: now,
        })
    }

    /// Queues a message, in place of the queued message with the same key. Returns whether a message was replaced.
    ///
    /// # Errors
    /// Returns [`Full`] and drops the new message if there is no room. The queued message stays.
    pub(crate) fn push_newest(
        &mut self,
        now: Instant,
        key: u64,
        message: RaftMessage,
    ) -> Result<bool, Full> {
        let place = self.by_key.get(&key).map(|number| number - self.first);
        let Some(place) = place.and_then(|place| usize::try_from(place).ok()) else {
            self.push_item(Item {
                message,
                key: Some(key),
                queued: now,
            })?;
            return Ok(false);
        };
        let waiting = self.items.len();
        let item = &mut self.items[place];
        let bytes = self.bytes - item.message.payload.len() + message.payload.len();
        if bytes > self.limits.bytes && waiting > 1 {
            return Err(Full);
        }
        // The new message keeps the position of the old one. At the end of the queue, a message that is replaced often would never be sent.
        item.message = message;
        item.queued = now;
        self.bytes = bytes;
        Ok(true)
    }

    /// Drops stale messages from the front of the queue, up to the first one that is not stale. Returns their number.
    pub(crate) fn expire(&mut self, now: Instant) -> usize {
        let mut expired = 0;
        while self
            .items
            .front()
            .is_some_and(|item| self.is_stale(item, now))
        {
            self.pop();
            expired += 1;
        }
        expired
    }

    /// Drops all messages and returns their number.
    pub(crate) fn clear(&mut self) -> usize {
        let dropped = self.items.len();
        self.first += dropped as u64;
        self.items.clear();
        self.by_key.clear();
        self.bytes = 0;
        dropped
    }

    /// Returns the time at which the next batch may be taken, or `None` if the queue is empty.
    #[must_use]
    pub(crate) fn ready_at(&self) -> Option<Instant> {
        let first = self.items.front()?;
        let is_full = self.items.len() >= MAX_BATCH_MESSAGES || self.bytes >= MAX_BATCH_BYTES;
        Some(if is_full {
            first.queued
        } else {
            first.queued + self.window
        })
    }

    /// Takes the next batch of at most `MAX_BATCH_MESSAGES` messages and [`MAX_BATCH_BYTES`] bytes. A single larger message forms its own
    /// batch. Drops stale messages and returns their number.
    pub(crate) fn take(&mut self, now: Instant) -> (Vec<RaftMessage>, usize) {
        let mut batch = Vec::with_capacity(self.items.len().min(MAX_BATCH_MESSAGES));
        let (mut bytes, mut stale) = (0, 0);
        while batch.len() < MAX_BATCH_MESSAGES
            && let Some(item) = self.items.front()
        {
            if self.is_stale(item, now) {
                self.pop();
                stale += 1;
                continue;
            }
            bytes += item.message.payload.len();
            if bytes > MAX_BATCH_BYTES && !batch.is_empty() {
                break;
            }
            batch.extend(self.pop());
        }
        (batch, stale)
    }

    fn is_stale(&self, item: &Item, now: Instant) -> bool {
        now.saturating_duration_since(item.queued) >= self.stale_after
    }

    fn push_item(&mut self, item: Item) -> Result<(), Full> {
        let bytes = self.bytes + item.message.payload.len();
        let is_full = self.items.len() >= self.limits.messages
            || (bytes > self.limits.bytes && !self.items.is_empty());
        if is_full {
            return Err(Full);
        }
        self.bytes = bytes;
        if let Some(key) = item.key {
            self.by_key
                .insert(key, self.first + self.items.len() as u64);
        }
        self.items.push_back(item);
        Ok(())
    }

    fn pop(&mut self) -> Option<RaftMessage> {
        let item = self.items.pop_front()?;
        self.first += 1;
        self.bytes -= item.message.payload.len();
        if let Some(key) = item.key {
            self.by_key.remove(&key);
        }
        Some(item.message)
    }
}
