//! [`Room`]: the limits on depth and memory of one conversion.

use std::cell::Cell;

use crate::{encoding::MAX_DEPTH, message::Status};

pub(super) struct Room {
    limit_bytes: usize,
    used_bytes: Cell<usize>,
    is_exceeded: Cell<bool>,
}

impl Room {
    pub(super) const fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            used_bytes: Cell::new(0),
            is_exceeded: Cell::new(false),
        }
    }

    /// Takes memory until it is released, or until the end of the conversion.
    #[inline]
    pub(super) fn charge(&self, bytes: usize) -> Result<(), &'static str> {
        self.used_bytes.update(|used| used.saturating_add(bytes));
        self.check(0, 0)
    }

    pub(super) fn release(&self, bytes: usize) {
        self.used_bytes.update(|used| used - bytes);
    }

    /// Checks that the conversion may have this depth, and this memory besides its charges.
    #[inline]
    pub(super) fn check(&self, depth: u32, bytes: usize) -> Result<(), &'static str> {
        if depth <= MAX_DEPTH && self.used_bytes.get().saturating_add(bytes) <= self.limit_bytes {
            return Ok(());
        }
        Err(self.exceed())
    }

    /// Records that the conversion fails at a limit.
    #[cold]
    pub(super) fn exceed(&self) -> &'static str {
        self.is_exceeded.set(true);
        "a limit is exceeded"
    }

    /// Returns the status of a conversion that has failed at a limit.
    pub(super) fn status(&self) -> Option<Status> {
        self.is_exceeded.get().then(|| {
            Status::resource_exhausted(format!(
                "as JSON, the message needs more than {MAX_DEPTH} levels (MAX_DEPTH) or {} bytes of memory (`max_decoded_bytes`); \
                 split the message, or use protobuf",
                self.limit_bytes
            ))
        })
    }
}

/// Memory of an item of a list: its encoding, which a growing buffer holds twice.
pub(super) const ITEM_BYTES: usize = 24;

/// Memory of an entry of a map, whose key is kept to find a second one.
pub(super) const ENTRY_BYTES: usize = 96;

/// Memory that prost-reflect needs for each path of a `FieldMask`.
pub(super) const PATH_BYTES: usize = 192;
