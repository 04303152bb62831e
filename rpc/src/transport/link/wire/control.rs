//! Payloads of the frames that report progress: the Ping in a stream of requests with its Pong, and the confirmation of one-way calls.

use std::ops::Range;

use bytes::{Buf as _, BufMut, BytesMut};

use super::{error::WireError, frame::RequestId};

/// A place in a stream of requests. The client sends it in a Ping, and the server repeats it in a Pong when its handler has got there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// Has a meaning only for the client.
    pub(crate) position: u64,
    /// Size of the data that waits for the Pong, or zero.
    pub(crate) next_bytes: usize,
}

impl Checkpoint {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        out.put_u64(self.position);
        out.put_u32(u32::try_from(self.next_bytes).unwrap_or(u32::MAX));
    }

    pub(crate) fn decode(mut payload: &[u8]) -> Result<Self, WireError> {
        match (payload.try_get_u64(), payload.try_get_u32()) {
            (Ok(position), Ok(next_bytes)) => Ok(Self {
                position,
                next_bytes: next_bytes as usize,
            }),
            _ => Err(WireError::Malformed("checkpoint")),
        }
    }
}

/// The numbers of one-way calls that have succeeded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Confirmation(pub(crate) Range<u64>);

impl Confirmation {
    /// Request id of its Pong.
    pub(crate) const ID: RequestId = RequestId(*b"done\0\0\x80\0\x80\0\0\0\0\0\0\0");

    pub(crate) const BYTES: usize = 16;

    pub(crate) fn encode(&self, mut out: impl BufMut) {
        out.put_u64(self.0.start);
        out.put_u64(self.0.end);
    }

    pub(crate) fn decode(mut payload: &[u8]) -> Result<Self, WireError> {
        match (payload.try_get_u64(), payload.try_get_u64()) {
            (Ok(start), Ok(end)) => Ok(Self(start..end)),
            _ => Err(WireError::Malformed("confirmation")),
        }
    }
}
