//! Places for small calls on a connection whose other places are held by unread streams.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

/// Allows a few small calls above the limit on calls while streams hold at least half of the places.
///
/// A stream holds its place until it is read completely, which may never happen. Without the reserve a client with many unread streams
/// could not make any further small call. A server accepts about twice as many calls as it announces, so it does not refuse these calls.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    streams: AtomicUsize,
    used: AtomicUsize,
}

impl Reserve {
    /// Records that a stream holds a place.
    pub(crate) fn stream_begins(&self) {
        self.streams.fetch_add(1, SeqCst);
    }

    /// Records that a stream has returned its place.
    pub(crate) fn stream_ends(&self) {
        self.streams.fetch_sub(1, SeqCst);
    }

    /// Takes a place above `limit` if streams hold at least half of the places and the reserve is not exhausted.
    pub(crate) fn try_enter(&self, limit: usize) -> bool {
        let size = (limit / RESERVED_SHARE).min(MAX_RESERVED);
        let one_more = |used| (used < size).then_some(used + 1);
        self.streams.load(SeqCst) >= limit.div_ceil(2)
            && self.used.try_update(SeqCst, SeqCst, one_more).is_ok()
    }

    /// Returns a reserved place.
    pub(crate) fn leave(&self) {
        self.used.fetch_sub(1, SeqCst);
    }

    /// Returns whether a call holds a reserved place.
    pub(crate) fn is_used(&self) -> bool {
        self.used.load(SeqCst) > 0
    }
}

/// Divisor of the limit on calls that gives the size of the reserve.
const RESERVED_SHARE: usize = 16;

/// Maximum size of the reserve.
const MAX_RESERVED: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_open_while_streams_hold_half_of_the_places() {
        let reserve = Reserve::default();
        for _ in 0..511 {
            reserve.stream_begins();
        }
        assert!(!reserve.try_enter(1024));
        reserve.stream_begins();
        for _ in 0..MAX_RESERVED {
            assert!(reserve.try_enter(1024));
        }
        assert!(!reserve.try_enter(1024), "the reserve is exhausted");
        reserve.leave();
        reserve.stream_ends();
        assert!(!reserve.try_enter(1024));
        assert!(reserve.is_used());
        assert!(!reserve.try_enter(usize::MAX));
    }
}
