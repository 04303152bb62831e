//! Reads metadata entries and enforces their limits.

use bytes::Bytes;

use super::{
    error::WireError,
    fields::{Value, next, text},
};
use crate::message::{ENTRY_OVERHEAD_BYTES, Metadata, SizeLimits};

/// Number of bytes and entries that one metadata map may still receive while it is read.
#[derive(Clone, Copy)]
pub(super) struct EntryLimits {
    bytes: usize,
    entries: usize,
    limit_bytes: usize,
}

impl EntryLimits {
    #[inline]
    pub(super) const fn new(limits: SizeLimits) -> Self {
        Self {
            bytes: limits.metadata_bytes(),
            entries: limits.metadata_entries(),
            limit_bytes: limits.metadata_bytes(),
        }
    }

    /// Reads one entry and adds it to `metadata`.
    pub(super) fn add(
        &mut self,
        metadata: &mut Metadata,
        mut entry: &[u8],
        what: &'static str,
    ) -> Result<(), WireError> {
        let (mut key, mut value) = ("", &[][..]);
        while let Some((number, field)) = next(&mut entry, what)? {
            match (number, field) {
                (1, Value::Bytes(bytes)) => key = text(bytes, what)?,
                (2, Value::Bytes(bytes)) => value = bytes,
                _ => {}
            }
        }
        let size = key.len() + value.len() + ENTRY_OVERHEAD_BYTES;
        if size > self.bytes || self.entries == 0 {
            return Err(WireError::TooLarge {
                bytes: self.limit_bytes - self.bytes + size,
                limit_bytes: self.limit_bytes,
            });
        }
        self.bytes -= size;
        self.entries -= 1;
        metadata
            .append_from_wire(key.to_owned(), Bytes::copy_from_slice(value))
            .map_err(|_| WireError::Malformed("metadata"))
    }
}

/// Returns whether `metadata` is within the default limits.
#[inline]
#[must_use]
pub(crate) fn metadata_fits(metadata: &Metadata) -> bool {
    SizeLimits::new().allow(metadata)
}
