//! Default limits of the protocol. They are checked before memory is allocated.

/// Size of the header of a frame.
pub const HEADER_BYTES: usize = 24;

pub(crate) use crate::method::MAX_MESSAGE_BYTES;
use crate::proto::encoded_limit_bytes;

/// Maximum size of an encoded message. The limit on messages applies to their content, to which tags and lengths are added.
pub(crate) const MAX_ENCODED_BYTES: usize = encoded_limit_bytes(MAX_MESSAGE_BYTES);

/// Maximum size of the length prefix of a message in a frame: a varint of 28 bits.
pub(crate) const MAX_LENGTH_PREFIX_BYTES: usize = 4;

/// Maximum payload size of a StreamData frame: one message and its length.
pub(crate) const MAX_PAYLOAD_BYTES: usize = MAX_ENCODED_BYTES + MAX_LENGTH_PREFIX_BYTES;

/// Maximum payload size of all other frames: heads, statuses, hellos, and complete small calls on a lane.
pub(crate) const MAX_HEAD_BYTES: usize = 64 * 1024;

/// Maximum size of several messages, with their lengths, in one StreamData frame. A receiver that keeps one of them keeps the whole frame.
pub(crate) const BATCH_BYTES: usize = 64 * 1024;

/// Maximum length of the path of a method: `/package.Service/Method`.
pub(crate) const MAX_PATH_BYTES: usize = 1024;

#[cfg(any(test, feature = "testing-browser"))]
pub(crate) use crate::size_limits::MAX_METADATA_BYTES;

/// Maximum number of metadata entries in each direction.
#[cfg(any(test, feature = "testing-browser"))]
pub(crate) const MAX_METADATA_ENTRIES: usize = 128;

/// Maximum length of the message of a status, with the default limit for metadata.
#[cfg(test)]
pub(crate) const MAX_STATUS_MESSAGE_BYTES: usize = 4 * 1024;

/// End of a status message that was truncated.
pub(crate) const CUT_MARK: &str = "... (cut)";

/// Maximum size of the details of a status. Details that do not fit are left out when the status is sent.
pub(crate) const MAX_STATUS_DETAILS_BYTES: usize = 32 * 1024;

/// Maximum number of services in a hello. Calls to further services are encoded as protobuf.
pub(crate) const MAX_HELLO_SERVICES: usize = 512;
