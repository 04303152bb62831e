//! Errors in data from a peer.

use std::fmt;

use crate::message::length_prefix::LengthError;

/// Violation of the protocol by a peer.
///
/// An error that concerns a single call ends that call. Any other error closes the connection. `PROTOCOL.md` lists both cases.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WireError {
    /// The frame has an unsupported protocol version.
    Version(u8),
    /// The frame type is unknown.
    FrameType(u8),
    /// The codec is unknown or not allowed for the frame type.
    Codec(u8),
    /// A flag is unknown or not allowed for the frame type.
    Flags(u8),
    /// The request id is zero or already in use.
    RequestId,
    /// A length exceeds its limit.
    TooLarge {
        /// Length that the peer announced.
        bytes: usize,
        /// Maximum length.
        limit_bytes: usize,
    },
    /// The named part of a payload is malformed.
    Malformed(&'static str),
    /// The named frame or stream is not allowed in this place.
    Unexpected(&'static str),
    /// The stream ended inside a frame, or without the frame that ends a call.
    Truncated,
}

impl From<LengthError> for WireError {
    fn from(error: LengthError) -> Self {
        match error {
            LengthError::Malformed => Self::Malformed("message length"),
            LengthError::TooLarge { bytes, limit_bytes } => Self::TooLarge { bytes, limit_bytes },
        }
    }
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(version) => write!(
                f,
                "frame of protocol version {version}, but this side speaks version {}",
                super::VERSION
            ),
            Self::FrameType(kind) => write!(f, "unknown frame type {kind}"),
            Self::Codec(codec) => {
                write!(f, "codec {codec} is unknown or not allowed in this frame")
            }
            Self::Flags(flags) => {
                write!(
                    f,
                    "flags {flags:#010b} are unknown or not allowed in this frame"
                )
            }
            Self::RequestId => f.write_str("request id is zero or already in use"),
            Self::TooLarge { bytes, limit_bytes } => {
                write!(
                    f,
                    "payload of {bytes} bytes, the limit is {limit_bytes} bytes"
                )
            }
            Self::Malformed(what) => write!(f, "malformed {what}"),
            Self::Unexpected(what) => write!(f, "unexpected {what}"),
            Self::Truncated => f.write_str("stream ended without an explicit end"),
        }
    }
}

impl std::error::Error for WireError {}
