//! Counters per peer and class, and counters of refused requests. The module `metrics` renders them.

use std::sync::atomic::{AtomicU64, Ordering};

use blixard_rpc::internal::LogLimiter;

use crate::engine::Dropped;

/// Counters of one peer and class.
#[derive(Debug, Default)]
pub(crate) struct ClassCounts {
    pub(crate) sent_messages: Count,
    pub(crate) sent_bytes: Count,
    pub(crate) sent_batches: Count,
    pub(crate) received_messages: Count,
    pub(crate) received_bytes: Count,
    pub(crate) failed: Count,
    dropped: [Count; Dropped::ALL.len()],
}

impl ClassCounts {
    pub(crate) const fn dropped(&self, reason: Dropped) -> &Count {
        &self.dropped[reason as usize]
    }

    pub(crate) fn sent(&self, messages: usize, bytes: usize) {
        self.sent_batches.add(1);
        self.sent_messages.add(messages);
        self.sent_bytes.add(bytes);
    }

    pub(crate) fn received(&self, messages: usize, bytes: usize) {
        self.received_messages.add(messages);
        self.received_bytes.add(bytes);
    }
}

/// Reason for refusing an incoming request or message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The sender has proved no identity.
    Unproven,
    /// The sender is not a member.
    Stranger,
    /// The request is for another cluster.
    Foreign,
    /// The request is for another member.
    Misdirected,
    /// The request is invalid.
    Malformed,
}

impl Refused {
    pub(crate) const ALL: [Self; 5] = [
        Self::Unproven,
        Self::Stranger,
        Self::Foreign,
        Self::Misdirected,
        Self::Malformed,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Unproven => "unproven",
            Self::Stranger => "stranger",
            Self::Foreign => "foreign_cluster",
            Self::Misdirected => "misdirected",
            Self::Malformed => "malformed",
        }
    }
}

/// Counters of refused requests, by reason.
#[derive(Debug, Default)]
pub(crate) struct RefusedCounts([(Count, LogLimiter<60>); Refused::ALL.len()]);

impl RefusedCounts {
    pub(crate) const fn of(&self, reason: Refused) -> &Count {
        &self.0[reason as usize].0
    }

    /// Counts a refusal. Returns whether it is a repeated one that should be logged.
    pub(crate) fn add(&self, reason: Refused) -> bool {
        let (count, line) = &self.0[reason as usize];
        count.add(1);
        count.get() > 1 && line.permit().is_some()
    }
}

/// Counter that only grows.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, more: usize) {
        self.0.fetch_add(more as u64, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
