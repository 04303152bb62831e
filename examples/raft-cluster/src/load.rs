//! Clients that write continuously, and a record of all acknowledged writes.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::task::JoinSet;

use crate::client::Client;

/// A number of writers, each with its own keys.
#[derive(Debug)]
pub struct Load {
    book: Arc<Book>,
    writers: JoinSet<()>,
}

/// Acknowledged writes with their times.
#[derive(Debug)]
pub struct Book {
    began: Instant,
    stop: AtomicBool,
    count: AtomicU64,
    acknowledged: Mutex<Vec<Entry>>,
}

#[derive(Clone, Debug)]
struct Entry {
    key: String,
    value: String,
    /// Time of the acknowledgement, since the start.
    at: Duration,
    took: Duration,
}

/// Measurements of a period.
#[derive(Clone, Copy, Debug, Default)]
pub struct Measured {
    /// Number of acknowledged writes.
    pub writes: usize,
    /// Length of the period.
    pub within: Duration,
    /// Median latency.
    pub median: Duration,
    /// 99th percentile of the latency.
    pub p99: Duration,
    /// Longest time without an acknowledged write.
    pub longest_gap: Duration,
}

impl Measured {
    /// Returns the number of writes per second.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.writes as f64 / self.within.as_secs_f64().max(f64::EPSILON)
    }
}

impl Load {
    /// Starts writers with values of this size.
    #[must_use]
    pub fn start(client: &Arc<Client>, writers: usize, value_bytes: usize) -> Self {
        let book = Arc::new(Book {
            began: Instant::now(),
            stop: AtomicBool::new(false),
            count: AtomicU64::new(0),
            acknowledged: Mutex::default(),
        });
        let mut tasks = JoinSet::new();
        for writer in 0..writers {
            let (client, book) = (Arc::clone(client), Arc::clone(&book));
            tasks.spawn(async move {
                let mut number = 0_u64;
                while !book.stop.load(Ordering::Relaxed) {
                    let key = format!("{writer:04}/{number:08}");
                    // Each key has a unique value, so that mixed-up values are detected.
                    let value = format!(
                        "{key}:{}",
                        "x".repeat(value_bytes.saturating_sub(key.len() + 1))
                    );
                    let asked = Instant::now();
                    client.put(&key, &value).await;
                    book.note(key, value, asked);
                    number += 1;
                }
            });
        }
        Self {
            book,
            writers: tasks,
        }
    }

    /// Returns the record of acknowledged writes.
    #[must_use]
    pub fn book(&self) -> &Arc<Book> {
        &self.book
    }

    /// Stops the writers after their current writes. Returns the record of acknowledged writes.
    pub async fn stop(mut self) -> Arc<Book> {
        self.book.stop.store(true, Ordering::Relaxed);
        while self.writers.join_next().await.is_some() {}
        Arc::clone(&self.book)
    }
}

impl Book {
    fn note(&self, key: String, value: String, asked: Instant) {
        let mut entries = self.lock();
        // The time is taken under the lock, so that the entries are sorted by time.
        entries.push(Entry {
            key,
            value,
            at: self.began.elapsed(),
            took: asked.elapsed(),
        });
        drop(entries);
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of acknowledged writes.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the current time for [`measured`](Self::measured).
    pub fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Returns the measurements of a period.
    pub fn measured(&self, from: Duration, to: Duration) -> Measured {
        let entries = self.lock();
        let mut took = Vec::new();
        let (mut last, mut longest_gap) = (from, Duration::ZERO);
        for entry in entries.iter().filter(|it| it.at >= from && it.at < to) {
            took.push(entry.took);
            longest_gap = longest_gap.max(entry.at.saturating_sub(last));
            last = entry.at;
        }
        longest_gap = longest_gap.max(to.saturating_sub(last));
        took.sort_unstable();
        let quantile = |of: usize| took.get(took.len() * of / 100).copied().unwrap_or_default();
        Measured {
            writes: took.len(),
            within: to.saturating_sub(from),
            median: quantile(50),
            p99: quantile(99),
            longest_gap,
        }
    }

    /// Returns the time of the first write that was acknowledged after `moment`.
    pub fn first_after(&self, moment: Duration) -> Option<Duration> {
        let entries = self.lock();
        // Search from the end: `moment` is usually recent, and there may be millions of older entries.
        let after = entries.iter().rev().take_while(|it| it.at > moment);
        after.last().map(|it| it.at)
    }

    /// Returns all acknowledged writes as pairs of key and value.
    pub fn acknowledged(&self) -> Vec<(String, String)> {
        let entries = self.lock();
        entries
            .iter()
            .map(|it| (it.key.clone(), it.value.clone()))
            .collect()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Entry>> {
        // The vector is consistent even if a thread has panicked while it held the lock.
        self.acknowledged
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
