//! The 24-byte header of every frame.

use std::fmt;

use super::{
    error::WireError,
    limits::{HEADER_BYTES, MAX_PAYLOAD_BYTES},
    version::VERSION,
};
use crate::{
    encoding::encoded_limit_bytes,
    message::{
        Codec, MAX_METADATA_BYTES, SizeLimits,
        length_prefix::length_prefix_bytes,
        limits::{BATCH_BYTES, MAX_HEAD_BYTES},
    },
};

const FLAG_ONEWAY: u8 = 0b0000_0001;

/// Type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum FrameType {
    /// Begins a call. On a lane the frame also contains the request message.
    Request = 1,
    /// Begins a response. On a lane the frame also contains the response message and ends the call.
    Response = 2,
    /// Ends a call with a status. From a client on a lane, the frame is empty and cancels the call.
    Error = 3,
    /// Contains messages, each preceded by its length.
    StreamData = 4,
    /// Completes one direction of a call.
    StreamEnd = 5,
    /// Requests a Pong. The first Ping on a lane opens the lane and contains the client's hello.
    Ping = 6,
    /// Answers the Ping with the same request id.
    Pong = 7,
}

impl FrameType {
    /// All types in the order of their numbers.
    pub const ALL: [Self; 7] = [
        Self::Request,
        Self::Response,
        Self::Error,
        Self::StreamData,
        Self::StreamEnd,
        Self::Ping,
        Self::Pong,
    ];

    /// Returns the maximum payload size of a frame of this type.
    #[must_use]
    pub const fn max_payload_bytes(self) -> usize {
        match self {
            Self::StreamData => MAX_PAYLOAD_BYTES,
            _ => MAX_HEAD_BYTES,
        }
    }

    /// Returns the same maximum for other limits.
    #[cold]
    fn max_payload_within(self, sizes: SizeLimits) -> usize {
        match self {
            Self::StreamData => {
                let bytes = encoded_limit_bytes(sizes.message_bytes());
                (bytes + length_prefix_bytes(bytes)).max(BATCH_BYTES)
            }
            Self::Ping | Self::Pong => MAX_HEAD_BYTES,
            // The text of a status grows with its metadata.
            _ => MAX_HEAD_BYTES + 2 * (sizes.metadata_bytes() - MAX_METADATA_BYTES),
        }
    }

    pub(crate) const fn has_codec(self) -> bool {
        matches!(self, Self::Request | Self::Response | Self::StreamData)
    }

    fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }
}

/// Identifies the call that a frame belongs to.
///
/// The client chooses a UUID that is unique on its connection. The id has no meaning on any other connection.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RequestId(pub [u8; 16]);

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).fmt(f)
    }
}

/// Valid header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Type of the frame.
    pub kind: FrameType,
    /// Encoding of the messages. Always set in Request, Response and StreamData frames, and never in others.
    pub codec: Option<Codec>,
    /// Whether the call has no response. Only Request frames can set this flag.
    pub oneway: bool,
    /// Number of payload bytes after the header.
    pub payload_bytes: usize,
    /// Call that the frame belongs to.
    pub id: RequestId,
}

impl Header {
    /// Encodes the header.
    ///
    /// # Panics
    /// Panics in debug builds if the payload exceeds the limit of the frame type, or if the codec is not allowed for the type.
    #[must_use]
    #[inline]
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        debug_assert!(self.payload_bytes <= self.kind.max_payload_within(SizeLimits::HIGHEST));
        debug_assert_eq!(self.codec.is_some(), self.kind.has_codec());
        let length = u32::try_from(self.payload_bytes).unwrap_or(u32::MAX);
        let mut out = [0; HEADER_BYTES];
        out[0] = VERSION;
        out[1] = self.kind as u8;
        out[2] = self.codec.map_or(0, |codec| codec as u8);
        out[3] = if self.oneway { FLAG_ONEWAY } else { 0 };
        out[4..8].copy_from_slice(&length.to_be_bytes());
        out[8..24].copy_from_slice(&self.id.0);
        out
    }

    /// Decodes and validates a header without allocating memory.
    ///
    /// # Errors
    /// The version, type, codec or a flag is unknown or not allowed for the type, or the payload exceeds the limit of the type.
    #[inline]
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<Self, WireError> {
        Self::decode_within(bytes, SizeLimits::new())
    }

    #[inline]
    pub(crate) fn decode_within(
        bytes: &[u8; HEADER_BYTES],
        sizes: SizeLimits,
    ) -> Result<Self, WireError> {
        if bytes[0] != VERSION {
            return Err(WireError::Version(bytes[0]));
        }
        let kind = FrameType::from_number(bytes[1]).ok_or(WireError::FrameType(bytes[1]))?;
        let codec = match bytes[2] {
            0 => None,
            1 => Some(Codec::Postcard),
            2 => Some(Codec::Protobuf),
            other => return Err(WireError::Codec(other)),
        };
        if codec.is_some() != kind.has_codec() {
            return Err(WireError::Codec(bytes[2]));
        }
        let oneway = bytes[3] == FLAG_ONEWAY;
        if bytes[3] & !FLAG_ONEWAY != 0 || (oneway && kind != FrameType::Request) {
            return Err(WireError::Flags(bytes[3]));
        }
        let payload_bytes = u32::from_be_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]) as usize;
        if payload_bytes > MAX_HEAD_BYTES
            && let limit_bytes = kind.max_payload_within(sizes)
            && payload_bytes > limit_bytes
        {
            return Err(WireError::TooLarge {
                bytes: payload_bytes,
                limit_bytes,
            });
        }
        let mut id = [0; 16];
        id.copy_from_slice(&bytes[8..24]);
        Ok(Self {
            kind,
            codec,
            oneway,
            payload_bytes,
            id: RequestId(id),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: RequestId = RequestId(*b"0123456789abcdef");

    fn header(kind: FrameType) -> Header {
        Header {
            kind,
            codec: kind.has_codec().then_some(Codec::Protobuf),
            oneway: kind == FrameType::Request,
            payload_bytes: kind.max_payload_bytes(),
            id: ID,
        }
    }

    #[test]
    fn the_layout_is_the_documented_one() {
        let header = Header {
            kind: FrameType::Request,
            codec: Some(Codec::Postcard),
            oneway: true,
            payload_bytes: 0x0001_0203 & 0xffff,
            id: ID,
        };
        let mut expected = [0; HEADER_BYTES];
        expected[..8].copy_from_slice(&[1, 1, 1, 1, 0, 0, 2, 3]);
        expected[8..].copy_from_slice(&ID.0);
        assert_eq!(header.encode(), expected);
    }

    #[test]
    fn headers_of_every_type_are_read_as_written() {
        for kind in FrameType::ALL {
            let header = header(kind);
            assert_eq!(Header::decode(&header.encode()), Ok(header));
        }
    }

    #[test]
    fn unknown_values_and_large_payloads_are_refused() {
        let check = |kind: FrameType, at: usize, value: u8, error: WireError| {
            let mut bytes = header(kind).encode();
            bytes[at] = value;
            assert_eq!(Header::decode(&bytes), Err(error), "byte {at} = {value}");
        };
        check(FrameType::Request, 0, 0, WireError::Version(0));
        check(FrameType::Request, 0, 2, WireError::Version(2));
        check(FrameType::Request, 1, 0, WireError::FrameType(0));
        check(FrameType::Request, 1, 8, WireError::FrameType(8));
        check(FrameType::Request, 2, 0, WireError::Codec(0));
        check(FrameType::Request, 2, 3, WireError::Codec(3));
        check(FrameType::Error, 2, 1, WireError::Codec(1));
        check(FrameType::Request, 3, 2, WireError::Flags(2));
        check(FrameType::Response, 3, 1, WireError::Flags(1));
        let too_large = |kind: FrameType| WireError::TooLarge {
            bytes: kind.max_payload_bytes() | 0xff00_0000,
            limit_bytes: kind.max_payload_bytes(),
        };
        check(FrameType::Request, 4, 255, too_large(FrameType::Request));
        check(
            FrameType::StreamData,
            4,
            255,
            too_large(FrameType::StreamData),
        );
    }
}
