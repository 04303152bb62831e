//! [`Connected`]: the properties of a transport that the suite needs. All fields are required, so that no case is skipped.

use std::{any::Any, fmt, ops::RangeInclusive};

use crate::{
    call::{Channel, Peer},
    message::Codec,
};

/// A router that is served, and a client that is connected to it. Each case of the suite begins with this state.
pub struct Connected {
    /// Channel of the client.
    pub channel: Channel,
    /// Codec of calls when both sides have the same schema.
    pub codec: Codec,
    /// Identity of the client, as handlers see it.
    pub client: Peer,
    /// Maximum number of bytes that a sender can send on one stream while the receiver does not read. This is the sum of the transport's
    /// windows.
    pub ahead_bytes: usize,
    /// Message bytes that the transport queues on each side.
    pub queued: Queued,
    /// Values that must live as long as the channel, such as the server and the endpoints.
    pub keep: Box<dyn Any + Send + Sync>,
}

/// Message bytes that a transport holds: encoded but not sent, or partly received. Data in the windows of the transport is not included.
#[derive(Debug)]
pub enum Queued {
    /// The transport queues nothing, for the given reason. A writer is then at most one message ahead of its reader.
    Nothing(&'static str),
    /// The size of the queues is unknown, for the given reason. The suite then checks only how far writers are ahead of their readers.
    Unknown(&'static str),
    /// The transport reports the size of its queues, which must stay within its limits.
    Bytes(Queues),
}

/// Sizes and limits of the queues on both sides of a connection.
pub struct Queues {
    /// Maximum number of queued bytes on each side, as defined by the limits of the transport.
    pub limit_bytes: usize,
    /// Maximum number of queued bytes of one call with small messages.
    pub call_limit_bytes: usize,
    /// Maximum number of queued bytes of large messages that are being sent.
    pub sent_limit_bytes: usize,
    /// Maximum number of queued bytes of large messages that are partly received.
    pub received_limit_bytes: usize,
    /// Returns the highest number of bytes that the client has queued so far.
    pub client_peak_bytes: Box<dyn Fn() -> usize + Send + Sync>,
    /// Returns the highest number of bytes that the server has queued so far.
    pub server_peak_bytes: Box<dyn Fn() -> usize + Send + Sync>,
}

impl Queues {
    /// Checks that the peak of the client lies within the first range and the peak of the server within the second.
    ///
    /// # Panics
    /// Panics if a peak is outside its range.
    pub(super) fn check(&self, client: RangeInclusive<usize>, server: RangeInclusive<usize>) {
        let (client_peak, server_peak) = ((self.client_peak_bytes)(), (self.server_peak_bytes)());
        for (side, peak, range) in [
            ("client", client_peak, client),
            ("server", server_peak, server),
        ] {
            assert!(
                range.contains(&peak),
                "the {side} has queued up to {peak} bytes, expected {range:?}"
            );
        }
    }
}

impl fmt::Debug for Queues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Queues")
            .field("limit_bytes", &self.limit_bytes)
            .field("client_peak_bytes", &(self.client_peak_bytes)())
            .field("server_peak_bytes", &(self.server_peak_bytes)())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Connected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connected")
            .field("codec", &self.codec)
            .field("client", &self.client)
            .field("ahead_bytes", &self.ahead_bytes)
            .field("queued", &self.queued)
            .finish_non_exhaustive()
    }
}
