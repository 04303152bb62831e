//! Limits of a connection. The limits of single frames are in [`crate::wire::limits`].

use crate::message::Priority;

/// Default limit of a server for the concurrent calls on a connection.
pub(crate) const DEFAULT_MAX_CALLS: u32 = 1024;

/// Maximum number of concurrent calls until the hello announces the server's limit. Even with the
/// lowest limit, a server tolerates these and the critical calls.
pub(super) const CALLS_BEFORE_HELLO: usize = 56;

/// Maximum number of lanes that a client opens for calls of one priority while the path loses packets.
pub(crate) const MAX_LANES: usize = 8;

/// Maximum number of lanes that a server accepts on one connection: twice as many as a client of this protocol ever opens.
pub(crate) const MAX_LANES_PER_CONNECTION: usize = 2 * MAX_LANES * Priority::ALL.len();

/// Maximum number of a client's streams for which a server enlarges the receive window of the connection.
///
/// Up to this number of streams can be full and unread, because their handlers do not read them, without taking window space from the
/// other calls of the connection. That leaves room for all that a client may send within its credit.
pub(crate) const MAX_UNREAD_STREAMS: usize = 96;

/// Bytes that each direction of a stream may send on its lane, with the headers of their frames. It then moves to a stream of its own.
pub(super) const LANE_CREDIT_BYTES: usize = 16 * 1024;

/// Most bytes that the requests of one connection may have unread, beyond a few for each call.
pub(super) const MAX_CREDIT_BYTES: usize = 48 << 20;

/// Number of the shares into which a client divides what its one-way calls may have in flight.
pub(super) const ONEWAY_SHARES: u32 = 1 << 24;

/// Maximum number of bytes in the send queue of one lane. Calls wait before they queue further frames.
pub(crate) const MAX_LANE_QUEUE_BYTES: usize = 256 * 1024;

/// Maximum size of the fields of a head other than the method path and the metadata.
pub(super) const HEAD_ROOM_BYTES: usize = 80;
