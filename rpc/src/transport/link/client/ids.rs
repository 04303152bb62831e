//! Request ids of a client's connection.
//!
//! An id is a UUID of version 8 with three parts: a prefix of six bytes, 42 bits of a sequence number, and the index of the call's slot
//! in the table of its lane. The streams of a connection share one random prefix, and its lanes use the prefixes that follow it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::transport::link::wire::RequestId;

/// Gives out the ids of the streams of a connection, and a range of ids to each lane.
pub(super) struct IdSource {
    first_prefix: u64,
    lanes: AtomicU64,
    streams: AtomicU64,
}

impl IdSource {
    pub(super) fn new() -> Self {
        Self {
            // The last 62 bits of this UUID are random.
            first_prefix: uuid::Uuid::new_v4().as_u64_pair().1,
            lanes: AtomicU64::new(0),
            streams: AtomicU64::new(0),
        }
    }

    /// Returns the id of a call on its own stream.
    pub(super) fn for_stream(&self) -> RequestId {
        Ids(self.first_prefix).without_slot(self.streams.fetch_add(1, Relaxed))
    }

    /// Returns the ids of a new lane.
    pub(super) fn for_lane(&self) -> Ids {
        let number = 1 + self.lanes.fetch_add(1, Relaxed);
        Ids(self.first_prefix.wrapping_add(number))
    }
}

/// All ids whose prefix is the lowest six bytes of this number.
#[derive(Clone, Copy)]
pub(super) struct Ids(u64);

impl Ids {
    #[inline]
    pub(super) fn with_slot(self, sequence: u64, slot: u32) -> RequestId {
        let high = self.0 << 16 | 0x8000 | sequence >> 30 & 0x0fff;
        let low = (0x8000_0000 | sequence & 0x3fff_ffff) << 32 | u64::from(slot);
        RequestId(uuid::Uuid::from_u64_pair(high, low).into_bytes())
    }

    pub(super) fn without_slot(self, sequence: u64) -> RequestId {
        self.with_slot(sequence, u32::MAX)
    }

    /// Returns the index of the slot in an id.
    #[inline]
    pub(super) const fn slot(id: RequestId) -> u32 {
        let [.., a, b, c, d] = id.0;
        u32::from_be_bytes([a, b, c, d])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn ids_are_unique_uuids_of_version_8() {
        let source = IdSource::new();
        let lanes = [source.for_lane(), source.for_lane()];
        let mut ids = HashSet::new();
        for sequence in (0..2000).chain((11..42).map(|bit| 1 << bit)) {
            let mut add = |id| assert!(ids.insert(id), "{id:?} at {sequence}");
            add(source.for_stream());
            for lane in lanes {
                add(lane.with_slot(sequence, 0));
                add(lane.without_slot(sequence));
            }
        }
        for id in ids {
            let uuid = uuid::Uuid::from_bytes(id.0);
            assert_eq!(uuid.get_version_num(), 8);
            assert_eq!(uuid.get_variant(), uuid::Variant::RFC4122);
        }
    }
}
