//! Defaults of the limits that all peers of a server share.

use crate::{message::MAX_MESSAGE_BYTES, server::admission::MinReserves};

/// Default limit for the calls in flight over all connections of a server.
pub(super) const MAX_CALLS: usize = 262_144;

/// Default limit for the bytes of responses that their clients do not read, over all connections of a server.
pub(super) const MAX_UNREAD_BYTES: usize = 100 * MAX_MESSAGE_BYTES;

/// Minimum sizes of the reserves. A peer may use half of what is free, so a node always has room for several responses of the maximum size.
pub(super) const MIN_RESERVES: MinReserves = MinReserves {
    connections: 16,
    calls: 16,
    unread_bytes: 8 * MAX_MESSAGE_BYTES,
};
