//! Limits of encoded messages, and of the heads that accompany them. They are checked before memory is allocated.

use super::size_limits::MAX_MESSAGE_BYTES;
use crate::encoding::encoded_limit_bytes;

/// Maximum size of an encoded message. The limit on messages applies to their content, to which tags and lengths are added.
pub(crate) const MAX_ENCODED_BYTES: usize = encoded_limit_bytes(MAX_MESSAGE_BYTES);

/// Maximum size of the length prefix of a message in a frame: a varint of 28 bits.
pub(crate) const MAX_LENGTH_PREFIX_BYTES: usize = 4;

/// Maximum payload size of all other frames: heads, statuses, hellos, and complete small calls on a lane.
pub(crate) const MAX_HEAD_BYTES: usize = 64 * 1024;

/// Maximum size of several messages, with their lengths, in one StreamData frame. A receiver that keeps one of them keeps the whole frame.
pub(crate) const BATCH_BYTES: usize = 64 * 1024;

/// Maximum length of the path of a method: `/package.Service/Method`.
pub(crate) const MAX_PATH_BYTES: usize = 1024;

/// Maximum number of metadata entries in each direction.
#[cfg(any(test, feature = "testing-browser"))]
pub(crate) const MAX_METADATA_ENTRIES: usize = 128;
