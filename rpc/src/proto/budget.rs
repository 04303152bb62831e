//! [`Budget`]: limits the depth and the memory of a message while it is decoded. Independent of the format.
//!
//! # Limits and their reasons
//! The memory of a message does not follow from its length. For example, a list of structs with 41 fields, of which 3 are set, takes 15
//! bytes per row in protobuf and a kilobyte per row in memory. In postcard, which also writes absent fields, the same list takes 45 bytes
//! per row. A budget that is a multiple of the length would accept a value in one codec and reject the same value in the other. The memory
//! itself is therefore limited, equally in both codecs, to [`MAX_MEMORY_BYTES`] per message. This is slightly more than [`MEMORY_FACTOR`]
//! times the longest message. A list of flat structs that fits into a postcard message therefore also fits into memory, in both codecs.
//!
//! A short message may decode to much memory. The first [`MEMORY_FACTOR`] times its length and [`MEMORY_FLOOR_BYTES`] are free. Memory
//! beyond that is taken from [`MAX_UNFOLDED_BYTES`], which all messages of the process share. A thousand calls with short messages that
//! each unfold to hundreds of megabytes are therefore limited together. [`Unfolded`] holds the share of a message for as long as its call
//! holds the message.
//!
//! All memory is charged before it is allocated. The charge includes the spare capacity of a collection. For a list that grows, it also
//! includes the old allocation, which exists until the values have moved to the new one.

use std::{
    cell::Cell,
    sync::atomic::{AtomicUsize, Ordering},
};

use super::DecodeError;

/// Maximum nesting depth of messages, not counting the outermost message. The same limit as in prost.
///
/// Without a limit, the sender of a recursive message could choose its depth, and each level uses stack memory.
pub const MAX_DEPTH: u32 = 100;

/// Memory that a message may use for each of its encoded bytes, in bytes, before it takes a share of [`MAX_UNFOLDED_BYTES`]. Applies in
/// addition to [`MEMORY_FLOOR_BYTES`].
///
/// Most messages stay below this factor. For example, an empty `String` uses 24 bytes of memory and one or two encoded bytes, and so does
/// an empty `Option<Vec<_>>`.
pub const MEMORY_FACTOR: usize = 32;

/// Memory that any message may use regardless of its length, in bytes, before it takes a share of [`MAX_UNFOLDED_BYTES`].
pub const MEMORY_FLOOR_BYTES: usize = 1 << 20;

/// Maximum memory of a decoded message in bytes, in both codecs: 384 MiB, or nine times its length if that is more.
///
/// A struct whose optional parts are large and mostly absent should box them.
pub const MAX_MEMORY_BYTES: usize = 384 << 20;

/// Memory for each byte of a message that only raised limits allow. Any flat list of numbers fits.
const LONG_MESSAGE_FACTOR: usize = MIN_VALUE_BYTES + 1;

/// Maximum memory that all decoded messages of this process may use beyond their free amounts, in bytes: 1 GiB.
pub const MAX_UNFOLDED_BYTES: usize = 1 << 30;

/// Minimum charge for a value in a list, in bytes. Smaller values use little memory, but still take time to decode.
pub const MIN_VALUE_BYTES: usize = 8;

/// Maximum number of values that need no memory, such as `()`, in a message. The longest message has room for as many in protobuf.
///
/// In postcard such a value has no encoded bytes either, so that five bytes could announce four billion values.
pub const MAX_EMPTY_VALUES: usize = 5 << 20;

/// Maximum total size of nested messages while they are decoded, in bytes, not counting the outermost message.
///
/// Nested messages are on the stack during decoding. A build without optimizations keeps several copies of each; 26 copies were measured. A
/// recursive message can therefore reach [`MAX_DEPTH`] if it is no larger than about 300 bytes. Larger messages should box their parts.
pub const MAX_NESTED_BYTES: usize = 32 << 10;

/// Granularity at which a message takes its share of [`MAX_UNFOLDED_BYTES`], in bytes.
const UNFOLDED_STEP_BYTES: usize = 1 << 20;

/// Remaining depth and memory of a message that is being decoded.
#[derive(Debug)]
pub struct Budget {
    depth: u32,
    nested: usize,
    memory: usize,
    empty_values: usize,
    /// Shared memory that this message may still take, and its current share.
    more: usize,
    unfolded: Taken,
}

impl Budget {
    /// Creates the budget of a message with this encoded length.
    #[must_use]
    pub const fn for_message(len: usize) -> Self {
        let memory = len
            .saturating_mul(MEMORY_FACTOR)
            .saturating_add(MEMORY_FLOOR_BYTES);
        let long = len.saturating_mul(LONG_MESSAGE_FACTOR);
        let most = if long > MAX_MEMORY_BYTES {
            long
        } else {
            MAX_MEMORY_BYTES
        };
        let memory = if memory < most { memory } else { most };
        Self {
            depth: MAX_DEPTH,
            nested: MAX_NESTED_BYTES,
            memory,
            empty_values: MAX_EMPTY_VALUES,
            more: MAX_MEMORY_BYTES.saturating_sub(memory),
            unfolded: Taken(0),
        }
    }

    /// Charges `bytes` of memory.
    ///
    /// # Errors
    /// Fails if the remaining memory is not sufficient.
    #[inline]
    pub fn charge(&mut self, bytes: usize) -> Result<(), DecodeError> {
        match self.memory.checked_sub(bytes) {
            Some(left) => {
                self.memory = left;
                Ok(())
            }
            None => self.unfold(bytes),
        }
    }

    /// Charges memory beyond the free amount.
    #[cold]
    fn unfold(&mut self, bytes: usize) -> Result<(), DecodeError> {
        let missing = bytes - self.memory;
        if missing > self.more {
            return Err(too_large());
        }
        let step = missing.max(UNFOLDED_STEP_BYTES).min(self.more);
        if !self.unfolded.take(step) {
            return Err(too_many());
        }
        self.more -= step;
        self.memory = self.memory + step - bytes;
        Ok(())
    }

    /// Charges the memory of `count` values of type `T`, with at least [`MIN_VALUE_BYTES`] per value. Values that need no memory are
    /// counted instead.
    ///
    /// # Errors
    /// Fails if the remaining memory, or the remaining count, is not sufficient.
    #[inline]
    pub fn charge_many<T>(&mut self, count: usize) -> Result<(), DecodeError> {
        if size_of::<T>() != 0 {
            return self.charge(count.saturating_mul(size_of::<T>().max(MIN_VALUE_BYTES)));
        }
        self.check_empty(count)?;
        self.empty_values -= count;
        Ok(())
    }

    /// Checks that `count` values without encoded bytes are allowed.
    pub(crate) fn check_empty(&self, count: usize) -> Result<(), DecodeError> {
        if count <= self.empty_values {
            return Ok(());
        }
        Err(too_many_empty())
    }

    /// Reserves room in a list for `more` values, and charges the memory for it.
    ///
    /// The first allocation has exactly the requested size. Later ones at least double the capacity, and the whole new allocation is
    /// charged, because the old one is freed only after the values have moved.
    pub(super) fn make_room<T>(
        &mut self,
        values: &mut Vec<T>,
        more: usize,
    ) -> Result<(), DecodeError> {
        if size_of::<T>() == 0 {
            return self.charge_many::<T>(more);
        }
        if values.capacity() - values.len() >= more {
            return Ok(());
        }
        let wanted = values.len().saturating_add(more);
        let capacity = wanted.max(values.capacity().saturating_mul(2));
        self.charge_many::<T>(capacity)?;
        values.reserve_exact(capacity - values.len());
        Ok(())
    }

    /// Enters a nested message of type `T`.
    ///
    /// # Errors
    /// Fails if the message is nested too deeply.
    #[inline]
    pub fn enter<T>(&mut self) -> Result<(), DecodeError> {
        match (
            self.depth.checked_sub(1),
            self.nested.checked_sub(size_of::<T>()),
        ) {
            (Some(depth), Some(nested)) => {
                self.depth = depth;
                self.nested = nested;
                Ok(())
            }
            _ => Err(too_deep(self.depth)),
        }
    }

    /// Leaves the message that was entered with [`enter`](Self::enter).
    #[inline]
    pub const fn leave<T>(&mut self) {
        self.depth += 1;
        self.nested += size_of::<T>();
    }

    /// Returns the memory that was charged to a message of this length.
    #[cfg(test)]
    pub(crate) fn used(&self, len: usize) -> usize {
        Self::for_message(len).memory + self.unfolded.0 - self.memory
    }
}

/// Returns the memory that a `HashMap` with this number of entries of type `T` allocates, in bytes. The number of slots is a power of two,
/// of which at most 7 in 8 are used. Each slot has one additional byte.
pub(crate) const fn table_bytes<T>(entries: usize) -> usize {
    let places = match entries {
        0 => return 0,
        1..4 => 4,
        4..8 => 8,
        8..15 => 16,
        _ => match (entries.saturating_mul(8) / 7).checked_next_power_of_two() {
            Some(places) => places,
            None => return usize::MAX,
        },
    };
    places
        .saturating_mul(size_of::<T>() + 1)
        .saturating_add(GROUP_BYTES)
}

/// Returns the maximum memory that a `BTreeMap` with this number of entries of type `T` allocates, in bytes. Each node has room for 11
/// entries, and all nodes but the root hold at least 5.
pub(crate) const fn tree_bytes<T>(entries: usize) -> usize {
    let node_bytes = NODE_ENTRIES * size_of::<T>() + NODE_BYTES;
    match entries {
        0 => 0,
        1..=NODE_ENTRIES => node_bytes,
        _ => (node_bytes / 5 + 1).saturating_mul(entries.saturating_add(4)),
    }
}

/// Additional bytes after the slots of a `HashMap`.
const GROUP_BYTES: usize = 16;

/// Number of entries for which a node of a `BTreeMap` has room.
const NODE_ENTRIES: usize = 11;

/// Additional bytes of a node: its position in the tree, and pointers to its children.
const NODE_BYTES: usize = 16 + 12 * size_of::<usize>();

/// Number of bytes of [`MAX_UNFOLDED_BYTES`] that are in use.
static UNFOLDED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Shared memory that the messages decoded by this thread within [`Unfolded::track`] have taken.
    static KEPT: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Shared memory of a message that is being decoded. It is returned when this value is dropped, unless [`Unfolded::track`] takes it over.
#[derive(Debug)]
struct Taken(usize);

impl Taken {
    fn take(&mut self, bytes: usize) -> bool {
        let before = UNFOLDED.fetch_add(bytes, Ordering::Relaxed);
        if before.saturating_add(bytes) > MAX_UNFOLDED_BYTES {
            UNFOLDED.fetch_sub(bytes, Ordering::Relaxed);
            return false;
        }
        self.0 += bytes;
        true
    }
}

impl Drop for Taken {
    #[inline]
    fn drop(&mut self) {
        if self.0 == 0 {
            return;
        }
        match KEPT.get() {
            Some(kept) => KEPT.set(Some(kept + self.0)),
            None => drop(Unfolded(self.0)),
        }
    }
}

/// Messages up to this length do not hold their share of [`MAX_UNFOLDED_BYTES`], because they have room for only a few hundred values.
const SHORT_BYTES: usize = 256;

/// Share of [`MAX_UNFOLDED_BYTES`] that decoded messages hold. Returned when this value is dropped.
///
/// Code that holds a message from a peer must hold this value with it. For example, a server holds both while the handler runs.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Unfolded(usize);

impl Unfolded {
    /// Runs `decode` for a message of `len_bytes`, and stores the share of the decoded message in `self`, which must be empty. The share
    /// of a short message is too small to be tracked.
    #[inline]
    pub(crate) fn track<R>(&mut self, len_bytes: usize, decode: impl FnOnce() -> R) -> R {
        if len_bytes <= SHORT_BYTES {
            return decode();
        }
        let decoded;
        (decoded, *self) = Self::kept(decode);
        decoded
    }

    fn kept<R>(decode: impl FnOnce() -> R) -> (R, Self) {
        /// Resets the thread-local counter, even if `decode` panics.
        struct Keeping;

        impl Keeping {
            fn end() -> Unfolded {
                Unfolded(KEPT.take().unwrap_or(0))
            }
        }

        impl Drop for Keeping {
            fn drop(&mut self) {
                drop(Self::end());
            }
        }

        KEPT.set(Some(0));
        let keeping = Keeping;
        let decoded = decode();
        let unfolded = Keeping::end();
        drop(keeping);
        (decoded, unfolded)
    }
}

impl Drop for Unfolded {
    #[inline]
    fn drop(&mut self) {
        if self.0 != 0 {
            UNFOLDED.fetch_sub(self.0, Ordering::Relaxed);
        }
    }
}

#[cold]
fn too_large() -> DecodeError {
    DecodeError::exceeded(format!(
        "the message needs more than {MAX_MEMORY_BYTES} bytes of memory, the limit for one message: send it in parts, as a stream, or \
         box those parts of its structs that are large and mostly absent"
    ))
}

#[cold]
fn too_many() -> DecodeError {
    DecodeError::exceeded(format!(
        "the message needs much more memory than its length, and the {MAX_UNFOLDED_BYTES} bytes that all such messages of a process \
         share are in use: send it again later, or in parts, as a stream"
    ))
}

#[cold]
fn too_many_empty() -> DecodeError {
    DecodeError::exceeded(format!(
        "the message has more than {MAX_EMPTY_VALUES} values without content, the limit for one message: send their number instead"
    ))
}

#[cold]
fn too_deep(left: u32) -> DecodeError {
    DecodeError::exceeded(if left == 0 {
        format!(
            "the message is nested more than {MAX_DEPTH} levels deep, the limit for one message: send a list of parts that refer to each other"
        )
    } else {
        format!(
            "the nested parts of the message need more than {MAX_NESTED_BYTES} bytes of the stack, the limit for one message: box \
             the large parts"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap};

    use super::*;

    /// Serializes the tests that take much of the shared memory.
    static ALONE: std::sync::Mutex<()> = std::sync::Mutex::new(());

    #[test]
    fn the_memory_of_a_message_is_limited() {
        let _alone = ALONE.lock();
        for len in [0, 10, 1 << 20, 10 << 20] {
            let mut budget = Budget::for_message(len);
            budget.charge(MAX_MEMORY_BYTES - 1).unwrap();
            budget.charge(1).unwrap();
            let error = budget.charge(1).unwrap_err();
            assert!(error.is_exceeded());
            assert!(error.to_string().contains("402653184 bytes"), "{error}");
            assert_eq!(budget.used(len), MAX_MEMORY_BYTES);
        }
        assert!(Budget::for_message(5).charge(usize::MAX).is_err());
        assert!(
            Budget::for_message(5)
                .charge_many::<()>(u32::MAX as usize)
                .is_err()
        );
    }

    #[test]
    fn the_shared_memory_of_all_messages_is_limited() {
        let _alone = ALONE.lock();
        let unfold = || Budget::for_message(0).charge(MAX_MEMORY_BYTES);
        // Memory that is not kept is available again.
        for _ in 0..10 {
            unfold().unwrap();
        }
        let mut kept = Vec::new();
        let refused = loop {
            match Unfolded::kept(unfold) {
                (Ok(()), unfolded) => kept.push(unfolded),
                (Err(error), _) => break error,
            }
        };
        assert_eq!(kept.len(), MAX_UNFOLDED_BYTES / MAX_MEMORY_BYTES);
        assert!(refused.is_exceeded());
        assert!(refused.to_string().contains("1073741824"), "{refused}");
        // Messages that stay within their free amount need no shared memory.
        Budget::for_message(10 << 20)
            .charge(MEMORY_FACTOR * (10 << 20))
            .unwrap();
        kept.pop();
        unfold().unwrap();
        // A panic returns the shared memory, too.
        let panicked = std::panic::catch_unwind(|| {
            Unfolded::kept(|| {
                unfold().unwrap();
                std::panic::panic_any("the decoder panicked");
            })
        });
        assert!(panicked.is_err());
        unfold().unwrap();
    }

    /// Checks that the charge covers the allocation, with little excess.
    #[test]
    fn maps_allocate_no_more_than_is_charged() {
        type Entry = (u64, [u8; 100]);
        for count in [1, 3, 4, 7, 8, 11, 12, 14, 15, 28, 29, 1000, 100_000] {
            let table = allocation_counter::measure(|| {
                let mut map = HashMap::with_capacity(count);
                map.extend((0..count as u64).map(|at| (at, [0_u8; 100])));
            });
            let charged = table_bytes::<Entry>(count) as u64;
            assert!(table.bytes_max <= charged, "{count}: {table:?}, {charged}");
            assert!(table.bytes_max + 100 >= charged, "{count}: {table:?}");
            for step in [1, 7919] {
                let tree = allocation_counter::measure(|| {
                    let mut map = BTreeMap::new();
                    for at in 0..count as u64 {
                        map.insert(at * step % 100_003, [0_u8; 100]);
                    }
                });
                let charged = tree_bytes::<Entry>(count) as u64;
                assert!(tree.bytes_max <= charged, "{count}: {tree:?}, {charged}");
            }
        }
    }

    #[test]
    fn lists_allocate_no_more_than_is_charged() {
        // All values at once, and one by one.
        for step in [1, 10, 100_000] {
            let mut budget = Budget::for_message(0);
            let allocated = allocation_counter::measure(|| {
                let mut list = Vec::new();
                while list.len() < 100_000 {
                    budget.make_room(&mut list, step).unwrap();
                    list.extend(std::iter::repeat_n([0_u64; 4], step));
                }
            });
            let used = budget.used(0) as u64;
            assert!(allocated.bytes_max <= used, "{step}: {allocated:?}, {used}");
            assert!(step < 100_000 || allocated.bytes_max == used);
        }
    }

    #[test]
    fn leaving_a_message_restores_the_depth() {
        let mut budget = Budget::for_message(0);
        for _ in 0..3 {
            for _ in 0..MAX_DEPTH {
                budget.enter::<u64>().unwrap();
            }
            assert!(budget.enter::<u64>().is_err());
            for _ in 0..MAX_DEPTH {
                budget.leave::<u64>();
            }
        }
    }

    #[test]
    fn large_messages_can_be_nested_less_deeply() {
        type Large = [u8; MAX_NESTED_BYTES / 4];
        let mut budget = Budget::for_message(0);
        for _ in 0..4 {
            budget.enter::<Large>().unwrap();
        }
        assert!(budget.enter::<u8>().is_err());
        budget.leave::<Large>();
        budget.enter::<u8>().unwrap();
    }
}
