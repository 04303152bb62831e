//! Frames of the baselines: payload length (4 bytes), one word with the call number (7 bytes) and the operation (1 byte), and the payload.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::messages::data;

pub(crate) const HEADER_BYTES: usize = 12;

/// Operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Returns the same bytes.
    Echo,
    /// Returns the number of received bytes.
    Upload,
    /// Returns as many bytes as the payload requests.
    Download,
}

/// Appends a frame.
pub(crate) fn put_frame(out: &mut BytesMut, call: u64, operation: Operation, payload: &[u8]) {
    out.put_u32(u32::try_from(payload.len()).unwrap_or(u32::MAX));
    out.put_u64(call << 8 | operation as u64);
    out.put_slice(payload);
}

/// Appends the server's response to a frame.
pub(crate) fn answer(out: &mut BytesMut, call: u64, operation: Operation, payload: &Bytes) {
    match operation {
        Operation::Echo => put_frame(out, call, operation, payload),
        Operation::Upload => put_frame(out, call, operation, &(payload.len() as u64).to_be_bytes()),
        Operation::Download => {
            let bytes = payload.clone().try_get_u64().unwrap_or(0);
            put_frame(out, call, operation, &data::requested(bytes));
        }
    }
}

/// Splits a stream of bytes into frames.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    /// Received bytes that are not split yet.
    pub buffer: BytesMut,
}

impl Frames {
    /// Returns the next complete frame: its call number, operation and payload.
    pub(crate) fn next(&mut self) -> Option<(u64, Operation, Bytes)> {
        let mut head = self.buffer.get(..HEADER_BYTES)?;
        let length = usize::try_from(head.get_u32()).ok()?;
        let word = head.get_u64();
        let operation = match word & 0xff {
            0 => Operation::Echo,
            1 => Operation::Upload,
            _ => Operation::Download,
        };
        let whole = HEADER_BYTES + length;
        if self.buffer.len() < whole {
            // Reserves room for the whole frame at once, instead of doubling the buffer repeatedly.
            self.buffer.reserve(whole - self.buffer.len());
            return None;
        }
        self.buffer.advance(HEADER_BYTES);
        Some((word >> 8, operation, self.buffer.split_to(length).freeze()))
    }
}
