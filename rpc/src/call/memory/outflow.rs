//! [`Outflow`]: the counters of the responses that wait to be sent.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};

use tokio::sync::{Mutex, Notify};

/// The queued responses of a server.
#[derive(Debug)]
pub(super) struct Outflow {
    pub(super) bytes: AtomicUsize,
    /// The recent size of the large responses of each [`MethodSlot`], or zero.
    pub(super) expected_bytes: [AtomicU32; 256],
    /// Number of calls that wait although their own connection has nothing queued.
    pub(super) starved: AtomicUsize,
    pub(super) on_sent: Notify,
}

impl Outflow {
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }
}

impl Default for Outflow {
    fn default() -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            expected_bytes: [const { AtomicU32::new(0) }; _],
            starved: AtomicUsize::new(0),
            on_sent: Notify::new(),
        }
    }
}

/// The queued responses of one connection that are single messages, or those that belong to streams.
///
/// A client may leave its streams unread for any time, so they must not delay its other calls.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) bytes: AtomicUsize,
    /// Number of times that bytes have left.
    pub(super) sent: AtomicUsize,
    /// Number of handlers that have begun, and wait for room.
    pub(super) paused: AtomicUsize,
    /// Lets the waiting calls begin in the order of their arrival.
    pub(super) line: Mutex<()>,
}

/// The place of a method in the table of expected sizes. Methods that share a place wait more often than they need to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MethodSlot {
    pub(super) index: u8,
    pub(super) is_stream: bool,
}

impl MethodSlot {
    /// The slot of responses that have no method.
    #[cfg(feature = "grpc")]
    pub(crate) const NONE: Self = Self::new("", true);

    #[inline]
    pub(crate) const fn new(path: &str, is_stream: bool) -> Self {
        let end = match path.as_bytes().last_chunk() {
            Some(end) => u64::from_le_bytes(*end),
            None => 0,
        };
        let hash = (end ^ path.len() as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self {
            index: (hash >> 56) as u8,
            is_stream,
        }
    }
}
