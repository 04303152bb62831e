//! Limits of frames. They are checked before memory is allocated.

use crate::message::limits::{MAX_ENCODED_BYTES, MAX_LENGTH_PREFIX_BYTES};

/// Size of the header of a frame.
pub const HEADER_BYTES: usize = 24;

/// Maximum payload size of a StreamData frame: one message and its length.
pub(crate) const MAX_PAYLOAD_BYTES: usize = MAX_ENCODED_BYTES + MAX_LENGTH_PREFIX_BYTES;

/// Maximum length of the message of a status, with the default limit for metadata.
#[cfg(test)]
pub(crate) const MAX_STATUS_MESSAGE_BYTES: usize = 4 * 1024;

/// End of a status message that was truncated.
pub(crate) const CUT_MARK: &str = "... (cut)";

/// Maximum size of the details of a status. Details that do not fit are left out when the status is sent.
pub(crate) const MAX_STATUS_DETAILS_BYTES: usize = 32 * 1024;

/// Maximum number of services in a hello. Calls to further services are encoded as protobuf.
pub(crate) const MAX_HELLO_SERVICES: usize = 512;
