//! [`Budget`]: limits the depth and the memory of a message while it is decoded. Independent of the format.
//!
//! The memory of a message does not follow from its length. For example, a list of structs with 41 fields, of which 3 are set, takes 15
//! bytes per row in protobuf and a kilobyte per row in memory. The memory itself is therefore limited, equally for all formats. The
//! requests of a server are also charged to their caller, through a [`Reserve`].
//!
//! All memory is charged before it is allocated. The charge includes the spare capacity of a collection. For a list that grows, it also
//! includes the old allocation, which exists until the values have moved to the new one.

use std::{cell::Cell, mem::DropGuard, time::Duration};

use super::DecodeError;

/// Maximum nesting depth of messages, not counting the outermost message. The same limit as in prost.
///
/// Without a limit, the sender of a recursive message could choose its depth, and each level uses stack memory.
pub(crate) const MAX_DEPTH: u32 = 100;

/// Default limit for the memory of a decoded message in bytes: 64 MiB. A message that is longer than 4 MiB may use 16 times its length.
///
/// [`SizeLimits::max_decoded_bytes`](crate::SizeLimits::max_decoded_bytes) sets another limit.
pub(super) const MAX_MEMORY_BYTES: usize = 64 << 20;

/// Memory for each byte of a long message under the default limit. Any list of numbers fits, with its spare capacity.
const LONG_MESSAGE_FACTOR: usize = 16;

/// Limit for the memory of a stored value, in addition to twice the allowance of a long message. It must never fall, and no setting changes
/// it, because each member must read what any release has stored.
const STORED_BYTES: usize = 1 << 30;

/// Charge for a value that needs no memory, such as `()`. In postcard, five bytes could otherwise announce four billion of them.
const EMPTY_VALUE_BYTES: usize = 8;

/// Time that any message may spend on attempts that serde discards.
const SPARE_TIME: Duration = Duration::from_millis(100);

/// Maximum total size of nested messages while they are decoded, in bytes, not counting the outermost message.
///
/// Nested messages are on the stack during decoding. A build without optimizations keeps several copies of each; 26 copies were measured. A
/// recursive message can therefore reach `MAX_DEPTH` if it is no larger than about 300 bytes. Larger messages should box their parts.
pub(super) const MAX_NESTED_BYTES: usize = 32 << 10;

/// Memory beyond its length that a message may use without being counted. A server charges more than this for each call.
const UNCOUNTED_BYTES: usize = 1024;

/// Smallest step in which a message takes further memory. Later steps are an eighth of what it has.
const MIN_STEP_BYTES: usize = 4096;

/// Remaining depth and memory of a message that is being decoded.
#[derive(Debug)]
pub(crate) struct Budget {
    depth: u32,
    nested: usize,
    /// The part of `granted` that is not used yet.
    memory: usize,
    granted: usize,
    /// The part of the used memory that needs no charge: the length of the message, and allocations that were freed again.
    covered: usize,
    /// Whether a value refers to the encoded message, which then stays in memory beside the values.
    is_shared: bool,
    len: usize,
    is_stored: bool,
    /// Whether the attempts that serde discards are limited.
    is_hurried: bool,
    /// Remaining time for attempts that serde discards.
    spare_time: Duration,
}

impl Budget {
    /// Creates the budget of a message with this encoded length.
    #[must_use]
    #[inline]
    pub(crate) const fn for_message(len: usize) -> Self {
        let memory = len.saturating_add(UNCOUNTED_BYTES);
        Self {
            depth: MAX_DEPTH,
            nested: MAX_NESTED_BYTES,
            memory,
            granted: memory,
            covered: memory,
            is_shared: false,
            len,
            is_stored: false,
            is_hurried: true,
            spare_time: SPARE_TIME,
        }
    }

    /// Creates the budget of a value that the program has stored. The result of reading it depends on neither settings nor time.
    ///
    /// The attempts of serde are counted only while the value `is_new`. After it was accepted, it must be read whatever that takes.
    pub(crate) const fn for_stored(len: usize, is_new: bool) -> Self {
        let mut budget = Self::for_message(len);
        (budget.is_stored, budget.is_hurried) = (true, is_new);
        budget
    }

    pub(crate) const fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Charges `bytes` of memory.
    ///
    /// # Errors
    /// Fails if the remaining memory is not sufficient.
    #[inline]
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), DecodeError> {
        match self.memory.checked_sub(bytes) {
            Some(left) => {
                self.memory = left;
                Ok(())
            }
            None => self.unfold(bytes),
        }
    }

    /// Charges memory beyond the granted amount.
    #[cold]
    fn unfold(&mut self, bytes: usize) -> Result<(), DecodeError> {
        let most = if self.is_stored {
            STORED_BYTES.saturating_add(self.len.saturating_mul(2 * LONG_MESSAGE_FACTOR))
        } else {
            memory_limit_bytes(LIMIT.get(), self.len)
        };
        let needed = self.granted.saturating_add(bytes - self.memory);
        if needed > most || needed == usize::MAX {
            return Err(too_large(most));
        }
        let step = MIN_STEP_BYTES.max(self.granted / 8);
        let granted = self.granted.saturating_add(step).clamp(needed, most);
        if let Some(reserve) = RESERVE.get().filter(|_| !self.is_stored) {
            reserve(granted - self.granted).map_err(DecodeError::exceeded)?;
        }
        (self.memory, self.granted) = (granted - needed, granted);
        Ok(())
    }

    /// Returns memory that was charged and is free again. It stays reserved for this message until the message is decoded.
    #[inline]
    pub(crate) fn release(&mut self, bytes: usize) {
        self.memory += bytes.min(self.used());
    }

    /// Checks that `bytes` could be charged, and reserves them for this message.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<(), DecodeError> {
        self.charge(bytes).map(|()| self.release(bytes))
    }

    /// Allows further time for attempts, because more input was read.
    #[inline]
    pub(crate) fn earn(&mut self, time: Duration) {
        self.spare_time = self.spare_time.saturating_add(time);
    }

    /// Drops the time that earlier input has earned, so that later input cannot spend all of it at once.
    pub(crate) fn forget_earnings(&mut self) {
        self.spare_time = self.spare_time.min(SPARE_TIME);
    }

    /// Charges the time of an attempt that serde discards.
    ///
    /// # Errors
    /// Fails if the remaining time is not sufficient.
    pub(crate) fn spend(&mut self, time: Duration) -> Result<(), DecodeError> {
        if !self.is_hurried {
            return Ok(());
        }
        let left = self.spare_time.checked_sub(time / limit_multiple());
        self.spare_time = left.ok_or_else(too_slow)?;
        Ok(())
    }

    /// Records that a value refers to the encoded message.
    #[inline]
    pub(crate) const fn share(&mut self) {
        self.is_shared = true;
    }

    /// Charges the memory of `count` values of type `T`.
    ///
    /// # Errors
    /// Fails if the remaining memory is not sufficient.
    #[inline]
    pub(crate) fn charge_many<T>(&mut self, count: usize) -> Result<(), DecodeError> {
        self.charge(count.saturating_mul(match size_of::<T>() {
            0 => EMPTY_VALUE_BYTES,
            bytes => bytes,
        }))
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
        self.covered += values.capacity() * size_of::<T>();
        values.reserve_exact(capacity - values.len());
        Ok(())
    }

    /// Enters a nested message of type `T`.
    ///
    /// # Errors
    /// Fails if the message is nested too deeply.
    #[inline]
    pub(crate) fn enter<T>(&mut self) -> Result<(), DecodeError> {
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
    pub(crate) const fn leave<T>(&mut self) {
        self.depth += 1;
        self.nested += size_of::<T>();
    }

    /// Same as [`enter`](Self::enter), for a reader that counts its levels itself.
    #[inline]
    pub(crate) fn push<T>(&mut self) -> Result<(), DecodeError> {
        let left = self.nested.checked_sub(size_of::<T>());
        self.nested = left.ok_or_else(|| too_deep(MAX_DEPTH))?;
        Ok(())
    }

    /// Leaves the value that was entered with [`push`](Self::push).
    #[inline]
    pub(crate) const fn pop<T>(&mut self) {
        self.nested += size_of::<T>();
    }

    /// Returns the memory that was charged.
    #[inline]
    pub(crate) const fn used(&self) -> usize {
        self.granted - self.memory
    }
}

impl Drop for Budget {
    #[inline]
    fn drop(&mut self) {
        let held = self.used() + if self.is_shared { self.len } else { 0 };
        if held > self.covered {
            EXCESS.set(EXCESS.get().saturating_add(held - self.covered));
        }
    }
}

/// Returns the memory that a `HashMap` with this number of entries allocates, in bytes. The number of slots is a power of two,
/// of which at most 7 in 8 are used. Each slot has one additional byte.
pub(crate) const fn table_bytes(entries: usize, entry_bytes: usize) -> usize {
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
        .saturating_mul(entry_bytes + 1)
        .saturating_add(GROUP_BYTES)
}

/// Returns the maximum memory that a `BTreeMap` with this number of entries allocates, in bytes. Each node has room for 11
/// entries, and all nodes but the root hold at least 5.
#[inline]
pub(crate) const fn tree_bytes(entries: usize, entry_bytes: usize) -> usize {
    let leaf_bytes = NODE_ENTRIES * entry_bytes + NODE_BYTES;
    match entries {
        0 => 0,
        1..=NODE_ENTRIES => leaf_bytes,
        // Apart from the root, at most one node in six has children.
        _ => ((leaf_bytes + CHILDREN_BYTES / 6) / 5 + 1)
            .saturating_mul(entries.saturating_add(4))
            .saturating_add(CHILDREN_BYTES),
    }
}

/// Additional bytes after the slots of a `HashMap`.
const GROUP_BYTES: usize = 16;

/// Number of entries for which a node of a `BTreeMap` has room.
const NODE_ENTRIES: usize = 11;

/// Additional bytes of a node: its position in the tree, and padding.
const NODE_BYTES: usize = 24;

/// Size of the pointers of a node that has children.
const CHILDREN_BYTES: usize = (NODE_ENTRIES + 1) * size_of::<usize>();

thread_local! {
    /// The setting of the side for which this thread decodes. Neither serde nor `Message::decode` has an argument that could carry it.
    static LIMIT: Cell<Option<usize>> = const { Cell::new(None) };
    static EXCESS: Cell<usize> = const { Cell::new(0) };
    static RESERVE: Cell<Option<Reserve>> = const { Cell::new(None) };
}

/// Returns the limit for the memory of a message of this length.
pub(crate) fn memory_limit_bytes(setting: Option<usize>, len: usize) -> usize {
    setting.unwrap_or_else(|| MAX_MEMORY_BYTES.max(len.saturating_mul(LONG_MESSAGE_FACTOR)))
}

/// Returns the factor by which the setting exceeds the default. The limits on time grow with it, so that one setting raises all.
pub(crate) fn limit_multiple() -> u32 {
    let multiple = LIMIT.get().unwrap_or(0) / MAX_MEMORY_BYTES;
    multiple.max(1).try_into().unwrap_or(u32::MAX)
}

/// Applies a limit to the messages that this thread decodes, until the value is dropped.
#[inline]
pub(crate) fn limit_memory(bytes: usize) -> impl Drop {
    DropGuard::new(LIMIT.replace(Some(bytes)), |outer| LIMIT.set(outer))
}

/// Charges further bytes to the sender of a message before they are allocated, or returns the reason why there is no room.
pub(crate) type Reserve = fn(usize) -> Result<(), String>;

/// Sets the function through which the budgets of this thread charge a sender.
#[inline]
pub(crate) fn set_reserve(reserve: Option<Reserve>) {
    RESERVE.set(reserve);
}

/// Returns the memory beyond their lengths of the messages that this thread has decoded since the last call.
#[inline]
pub(crate) fn take_excess() -> usize {
    EXCESS.take()
}

#[cold]
fn too_large(limit_bytes: usize) -> DecodeError {
    DecodeError::exceeded(format!(
        "the message needs more than {limit_bytes} bytes of memory: send it in parts, as a stream, or raise `max_decoded_bytes` of \
         the receiver (`SizeLimits`)"
    ))
}

#[cold]
fn too_slow() -> DecodeError {
    DecodeError::exceeded(
        "the message takes far more time than its length explains, because serde tries each variant of an untagged enum on each level: \
         nest the value less deeply, give the enum a tag, or for a call, raise `max_decoded_bytes` of the receiver (`SizeLimits`)",
    )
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

    #[test]
    fn the_memory_of_a_message_is_limited() {
        for (setting, len, limit) in [
            (None, 0, 64 << 20),
            (None, 4 << 20, 64 << 20),
            (None, 10 << 20, 160 << 20),
            (Some(1 << 20), 10, 1 << 20),
            (Some(20 << 20), 10 << 20, 20 << 20),
            (Some(1 << 30), 10, 1 << 30),
        ] {
            let _limit = setting.map(limit_memory);
            let mut budget = Budget::for_message(len);
            budget.charge(limit - 1).unwrap();
            budget.charge(1).unwrap();
            let error = budget.charge(1).unwrap_err();
            assert!(error.is_exceeded());
            assert!(error.to_string().contains(&format!("{limit} bytes")));
            assert!(error.to_string().contains("max_decoded_bytes"), "{error}");
            assert_eq!(budget.used(), limit);
        }
        assert!(Budget::for_message(5).charge(usize::MAX).is_err());
        assert!(
            Budget::for_message(5)
                .charge_many::<()>(u32::MAX as usize)
                .is_err()
        );
    }

    #[test]
    fn no_setting_lowers_the_limit_of_stored_values() {
        let _limit = limit_memory(1 << 20);
        Budget::for_stored(10, true).charge(384 << 20).unwrap();
        Budget::for_stored(100 << 20, false)
            .charge(900 << 20)
            .unwrap();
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
            let charged = table_bytes(count, size_of::<Entry>()) as u64;
            assert!(table.bytes_max <= charged, "{count}: {table:?}, {charged}");
            assert!(table.bytes_max + 100 >= charged, "{count}: {table:?}");
            for step in [1, 7919] {
                let tree = allocation_counter::measure(|| {
                    let mut map = BTreeMap::new();
                    for at in 0..count as u64 {
                        map.insert(at * step % 100_003, [0_u8; 100]);
                    }
                });
                let charged = tree_bytes(count, size_of::<Entry>()) as u64;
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
            let used = budget.used() as u64;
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
