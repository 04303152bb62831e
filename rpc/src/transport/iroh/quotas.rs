//! Defaults of the limits that all peers of a server share.

use crate::{message::MAX_MESSAGE_BYTES, server::admission::MinReserves};

/// Default limit for the calls in flight over all connections of a server.
pub(super) const MAX_CALLS: usize = 262_144;

/// Default limit for the bytes of responses that wait to be sent, over all connections of a server.
pub(super) const MAX_UNREAD_BYTES: usize = 100 * MAX_MESSAGE_BYTES;

/// Minimum sizes of the reserves.
pub(super) const MIN_RESERVES: MinReserves = MinReserves {
    connections: 16,
    calls: 16,
};
