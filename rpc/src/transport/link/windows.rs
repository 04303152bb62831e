//! [`Windows`]: the flow control that a link has of its own.

/// The limits on what the peer may send, and the counts of what was sent.
pub trait Windows: Send + Sync + 'static {
    /// Returns the most data that can wait in one stream.
    fn stream_window_bytes(&self) -> usize {
        512 * 1024
    }

    /// Sets the connection's receive window so that `streams` streams can be full and unread without blocking the other streams.
    fn make_room(&self, streams: usize) {
        let _ = streams;
    }

    /// Sets the bytes by which the receive window exceeds that of [`make_room`](Self::make_room).
    fn widen(&self, bytes: usize) {
        let _ = bytes;
    }

    /// Lets the peer have `streams` one-way streams open.
    fn allow_uni_streams(&self, streams: u32) {
        let _ = streams;
    }

    /// Returns the bytes that were sent and received, without the headers of packets.
    fn payload_bytes(&self) -> (u64, u64) {
        (0, 0)
    }
}
