//! Defaults of the limits that all peers of a server share.

use crate::method::MAX_MESSAGE_BYTES;

/// Default limit for the calls in flight over all connections of a server.
pub const MAX_CALLS: usize = 262_144;

/// Default limit for the bytes of large messages that have not arrived completely, over all connections of a server: one hundred messages
/// of the maximum size.
pub const MAX_INBOUND_BYTES: usize = 100 * MAX_MESSAGE_BYTES;

/// Default limit for the bytes of responses that their clients do not read, over all connections of a server.
pub const MAX_UNREAD_BYTES: usize = 100 * MAX_MESSAGE_BYTES;

/// Minimum size of a reserve for connections and calls.
pub(super) const MIN_RESERVE: usize = 16;

/// Minimum size of a reserve in bytes. A peer may use half of what is free, so a node can always send several messages of the maximum size.
pub(super) const MIN_RESERVE_BYTES: usize = 8 * MAX_MESSAGE_BYTES;
