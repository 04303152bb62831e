//! The limits that PROTOCOL.md and docs/LIMITS.md state. Tests compare the behaviour with these values, and not with the constants of the code.

/// Maximum payload of a frame with a head, and of a small call on a lane.
pub const MAX_HEAD_BYTES: usize = 64 << 10;
/// Maximum payload of a StreamData frame: a message of 10 MiB, its tags and lengths, and its prefix.
pub const MAX_PAYLOAD_BYTES: usize = (10 << 20) + (10 << 20) / 128 + 16 + 4;
/// Maximum size of the metadata of a call.
pub const MAX_METADATA_BYTES: usize = 8 << 10;

/// Number of concurrent calls on a connection.
pub const DEFAULT_MAX_CALLS: u32 = 1024;
/// Maximum number of lanes of one priority.
pub const MAX_LANES: usize = 8;
/// Maximum number of lanes that a server accepts: twice those of the three priorities.
pub const MAX_LANES_PER_CONNECTION: usize = 2 * 3 * MAX_LANES;
/// Large requests that arrive on one connection at the same time: a sixteenth of the server's total.
pub const MAX_ARRIVING_BYTES: usize = (1000 << 20) / 16;
/// Responses that wait for one connection: a third of the server's total.
pub const MAX_RESPONSE_BYTES: usize = (1000 << 20) / 3;
/// Size of the send queue of a lane.
pub const MAX_LANE_QUEUE_BYTES: usize = 256 << 10;
/// Size of the queues of a call on a stream of its own: the head, a batch and a medium message that wait, and a partly received payload.
pub const MAX_CALL_QUEUE_BYTES: usize = 4 * (MAX_HEAD_BYTES + 4);

/// Flow-control window of a stream, on iroh and gRPC.
pub const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// Flow-control window of a connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// Data that QUIC accepts for sending before the peer acknowledges it.
pub const SEND_WINDOW_BYTES: u64 = 64 << 20;

/// Maximum number of services that the health service lists.
pub const MAX_LISTED: usize = 100;
