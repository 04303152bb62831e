//! [`FloodGuard`]: distinguishes floods from the frames of cancelled calls.
//!
//! Cancelled calls must not end a connection, however long it lives. No limit here is therefore a
//! total: each is relative to the streams of the peer, to its messages, or to time.

use std::time::Duration;

use tokio::time::Instant;

use crate::transport::{grpc::config::STREAM_WINDOW_BYTES, stream::Seen};

/// Counts the frames of a peer that cause work and carry little or nothing.
#[derive(Debug, Default)]
pub(super) struct FloodGuard {
    /// Payload of all small DATA frames, and one byte for each other DATA frame.
    small_bytes: u64,
    /// Upper bound of the initial flow-control windows of all streams so far.
    window_bytes: u64,
    /// Number of empty DATA frames that the peer may still send.
    empty_frames: usize,
    /// Stream of the previous frame of this read, if it was a HEADERS frame.
    opened: Option<u32>,
    /// Consecutive calls that were reset together with their headers.
    empty_calls: usize,
    empty_calls_since: Option<Instant>,
}

impl FloodGuard {
    /// Records that the following frames have arrived later than the previous frames.
    pub(super) const fn begin_read(&mut self) {
        self.opened = None;
    }

    /// Counts a frame. Returns whether `h2` must see it.
    ///
    /// Some proxies send an empty DATA frame after each message. After a reset, `h2` counts these
    /// frames, and closes the connection at a total of 100. They have no effect, so `h2` sees only
    /// those that outnumber the other frames.
    pub(super) fn count(&mut self, seen: &Seen) -> bool {
        let opened = self.opened.take();
        match *seen {
            Seen::Data {
                stream: 1..,
                flags: 0,
                payload_bytes: 0,
            } if self.empty_frames > 0 => {
                self.empty_frames -= 1;
                return false;
            }
            Seen::Data {
                payload_bytes: 0, ..
            }
            | Seen::GoAway(_)
            | Seen::HeaderLimit(_) => {}
            Seen::Data {
                flags,
                payload_bytes,
                ..
            } => {
                // Frames with flags may have padding, which no reader takes.
                let is_small = flags == 0 && payload_bytes < SMALL_FRAME_BYTES;
                self.small_bytes += if is_small { payload_bytes as u64 } else { 1 };
                self.empty_calls = 0;
                self.permit_empty_frame();
            }
            Seen::Headers(stream) => {
                self.opened = Some(stream);
                self.window_bytes = self.window_bytes.saturating_add(STREAM_WINDOW_BYTES.into());
                self.permit_empty_frame();
            }
            Seen::Reset(stream) if opened == Some(stream) => self.count_empty_call(Instant::now()),
            Seen::Reset(_) => {}
        }
        true
    }

    /// Returns whether the peer has sent more small frames than flow control permits, if readers
    /// have taken `read_bytes` from all streams. `h2` does not check the windows of reset streams.
    pub(super) const fn exceeds_windows(&self, read_bytes: u64) -> bool {
        self.small_bytes.saturating_sub(read_bytes) > self.window_bytes
    }

    /// Returns whether a client resets calls faster than [`MAX_EMPTY_CALLS`] permits.
    pub(super) const fn exceeds_resets(&self) -> bool {
        self.empty_calls > MAX_EMPTY_CALLS
    }

    fn permit_empty_frame(&mut self) {
        self.empty_frames = MAX_EMPTY_FRAMES.min(self.empty_frames + 1);
    }

    fn count_empty_call(&mut self, now: Instant) {
        if self
            .empty_calls_since
            .is_none_or(|since| now - since > EMPTY_CALLS_PERIOD)
        {
            (self.empty_calls, self.empty_calls_since) = (0, Some(now));
        }
        self.empty_calls += 1;
    }
}

/// Size below which a frame costs more than its payload.
const SMALL_FRAME_BYTES: usize = 256;

/// Maximum number of consecutive empty DATA frames: one for each call of a busy connection.
const MAX_EMPTY_FRAMES: usize = 4096;

/// Maximum number of consecutive calls within [`EMPTY_CALLS_PERIOD`] whose reset arrives together
/// with their headers.
const MAX_EMPTY_CALLS: usize = 4096;
const EMPTY_CALLS_PERIOD: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rapid_resets_are_a_flood() {
        for (micros, is_flood) in [(1000, false), (500, true)] {
            let (mut guard, start) = (FloodGuard::default(), Instant::now());
            let exceeds = (0..100_000).any(|call| {
                guard.count_empty_call(start + Duration::from_micros(call * micros));
                guard.exceeds_resets()
            });
            assert_eq!(exceeds, is_flood, "a reset every {micros} µs");
        }
    }
}
