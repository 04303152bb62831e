//! Limits of a connection. The limits of single frames are in [`crate::wire::limits`].

use super::wire::limits::MAX_PAYLOAD_BYTES;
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
/// other calls of the connection. The streams of a far connection are eight times as large. The room for further
/// streams counts towards `IrohServer::max_unread_bytes`.
pub(crate) const MAX_UNREAD_STREAMS: usize = 96;

/// Maximum number of bytes of partly received large messages per connection. Further large messages wait, and so do their senders.
///
/// A message above the default limit counts as one of that size, in both directions.
pub(crate) const MAX_INBOUND_BYTES: usize = 4 * MAX_PAYLOAD_BYTES;

/// Maximum number of bytes of large messages that one side of a connection writes concurrently.
///
/// Further large messages wait before their first byte is written. A message whose stream has made no progress for one second, for
/// example because the peer does not read the stream, no longer counts. A client writes up to 64 such stalled messages in addition to the
/// others. A server writes any number of them, because a client enlarges the connection's window for each response.
///
/// # Why large messages cannot deadlock
/// The receiver holds at most `MAX_INBOUND_BYTES` of partly received messages. All bytes that are written arrive, so a message that the
/// receiver has begun and cannot complete is still being written. Such messages are within this limit, or they are stalled, and the
/// connection's window has room for the beginnings of the stalled ones. This limit is smaller than `MAX_INBOUND_BYTES` by one message.
/// The next message in the receiver's queue therefore gets its share, is read completely, and frees window space for all others.
pub(crate) const MAX_OUTBOUND_BYTES: usize = MAX_INBOUND_BYTES - MAX_PAYLOAD_BYTES;

/// Maximum number of bytes in the send queue of one lane. Calls wait before they queue further frames.
pub(crate) const MAX_LANE_QUEUE_BYTES: usize = 256 * 1024;

/// Maximum size of a payload that does not count towards `MAX_INBOUND_BYTES`. The limit on streams bounds the number of such payloads.
pub(super) const UNCOUNTED_BYTES: usize = 64 * 1024 + 4;

/// Maximum size of the fields of a head other than the method path and the metadata.
pub(super) const HEAD_ROOM_BYTES: usize = 64;
