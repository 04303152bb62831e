//! Reads metadata entries and enforces their limits.

use bytes::Bytes;

use super::{
    error::WireError,
    fields::{Value, next, text},
};
use crate::code::Code;
use crate::metadata::{ENTRY_OVERHEAD_BYTES, Metadata};
use crate::size_limits::SizeLimits;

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

impl SizeLimits {
    /// Returns whether `metadata` is within the limits.
    #[inline]
    pub(crate) fn allow(self, metadata: &Metadata) -> bool {
        metadata.is_empty()
            || (metadata.len() <= self.metadata_entries()
                && metadata.size_bytes() <= self.metadata_bytes())
    }

    /// Returns whether the metadata of a status can be sent, and logs that it is left out otherwise.
    pub(crate) fn allow_in_status(self, metadata: &Metadata, code: Code) -> bool {
        let fits = self.of_responses().allow(metadata);
        if !fits {
            tracing::warn!(
                ?code,
                bytes = metadata.size_bytes(),
                limit_bytes = self.of_responses().metadata_bytes(),
                "the metadata of a status was left out: it exceeds `max_metadata_bytes` \
                 (MAX_METADATA_BYTES by default); send less, or send it as a message"
            );
        }
        fits
    }
}

/// Returns whether `metadata` is within the default limits.
#[inline]
#[must_use]
pub(crate) fn metadata_fits(metadata: &Metadata) -> bool {
    SizeLimits::new().allow(metadata)
}
