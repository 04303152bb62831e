//! [`Spares`]: buffers of large messages that were dropped, kept for the next ones.
//!
//! Allocators return large blocks to the kernel. A new buffer then causes a page fault for every 4 KiB, which costs more than receiving the
//! message over TCP. Without spares, an echo of 1 to 4 MiB needs about 1.5 times the processor time. Over iroh the difference
//! is too small to measure.

use std::{collections::VecDeque, mem, sync::Mutex};

use bytes::Bytes;

/// Maximum capacity of all spare buffers together.
const MAX_SPARE_BYTES: usize = 16 * 1024 * 1024;

/// Minimum capacity of a spare buffer. Allocators reuse smaller blocks themselves.
const MIN_BUFFER_BYTES: usize = 128 * 1024;

/// Empty buffers, the oldest first. A thread that finds them locked uses the allocator, so connections never wait for each other.
pub(super) struct Spares(Mutex<VecDeque<Vec<u8>>>);

impl Spares {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(VecDeque::new()))
    }

    /// Takes an empty buffer with a capacity of exactly `bytes`, so that budgets count the same as for a new buffer.
    pub(super) fn take(&self, bytes: usize) -> Option<Vec<u8>> {
        if bytes < MIN_BUFFER_BYTES {
            return None;
        }
        let mut buffers = self.0.try_lock().ok()?;
        // Of equal buffers, the newest is most likely in the processor's cache.
        let (index, _) = buffers
            .iter()
            .map(Vec::capacity)
            .enumerate()
            .rev()
            .filter(|(_, capacity)| (bytes..2 * bytes).contains(capacity))
            .min_by_key(|(_, capacity)| *capacity)?;
        let mut buffer = buffers.remove(index)?;
        drop(buffers);
        buffer.shrink_to(bytes);
        Some(buffer)
    }

    /// Converts a buffer into a message. The buffer becomes a spare when the message and all its parts are dropped.
    pub(super) fn lend(&'static self, buffer: Vec<u8>) -> Bytes {
        if buffer.capacity() < MIN_BUFFER_BYTES {
            return buffer.into();
        }
        Bytes::from_owner(Lent(buffer, self))
    }

    fn keep(&self, mut buffer: Vec<u8>) {
        let Ok(mut buffers) = self.0.try_lock() else {
            return;
        };
        buffer.clear();
        buffers.push_back(buffer);
        let mut freed = Vec::new();
        while buffers.iter().map(Vec::capacity).sum::<usize>() > MAX_SPARE_BYTES {
            freed.extend(buffers.pop_front());
        }
        // Freeing takes long, so the lock is released first.
        drop(buffers);
    }
}

struct Lent(Vec<u8>, &'static Spares);

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.1.keep(mem::take(&mut self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    #[test]
    fn a_buffer_is_reused_empty_after_the_last_part_of_its_message_was_dropped() {
        static SPARES: Spares = Spares::new();
        let message = SPARES.lend(vec![7; MIB]);
        let (address, part) = (message.as_ptr(), message.slice(5..8));
        drop(message);
        assert_eq!(SPARES.take(MIB), None);
        assert_eq!(part[..], [7; 3]);
        drop(part);
        let buffer = SPARES.take(MIB).unwrap();
        assert_eq!((buffer.as_ptr(), buffer.len()), (address, 0));
        assert_eq!(SPARES.take(MIB), None);
    }

    #[test]
    fn only_large_messages_of_a_similar_size_share_a_buffer() {
        static SPARES: Spares = Spares::new();
        drop(SPARES.lend(vec![7; MIN_BUFFER_BYTES - 1]));
        assert!(SPARES.0.lock().unwrap().is_empty());
        drop(SPARES.lend(vec![7; MIB]));
        assert_eq!(SPARES.take(MIB + 1), None);
        assert_eq!(SPARES.take(MIB / 2), None);
        drop(SPARES.lend(vec![7; MIB + 9]));
        assert_eq!(SPARES.take(MIB - 9).unwrap().capacity(), MIB - 9);
        assert!(SPARES.take(MIB + 9).is_some(), "the closest fit was taken");
    }

    #[test]
    fn the_oldest_buffers_are_freed_at_the_limit() {
        static SPARES: Spares = Spares::new();
        drop(SPARES.lend(vec![7; 10 * MIB]));
        for _ in 0..20 {
            drop(SPARES.lend(vec![7; MIB]));
        }
        assert_eq!(SPARES.take(10 * MIB), None);
        let kept = std::iter::from_fn(|| SPARES.take(MIB)).count();
        assert_eq!(kept, MAX_SPARE_BYTES / MIB);
    }

    #[test]
    fn no_thread_waits_for_the_lock() {
        static SPARES: Spares = Spares::new();
        drop(SPARES.lend(vec![7; MIB]));
        let buffers = SPARES.0.lock().unwrap();
        assert_eq!(SPARES.take(MIB), None);
        drop(SPARES.lend(vec![7; MIB]));
        assert_eq!(buffers.len(), 1);
    }
}
