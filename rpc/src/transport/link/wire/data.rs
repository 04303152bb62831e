//! Payload of StreamData frames: a sequence of messages, each preceded by its length.

use super::error::WireError;
use crate::message::length_prefix;

/// Removes the first message from a StreamData payload and returns it. Returns `None` if the payload is empty.
///
/// # Errors
/// The length is malformed, exceeds the limit on messages, or exceeds the rest of the payload.
pub fn take_message<'a>(payload: &mut &'a [u8]) -> Result<Option<&'a [u8]>, WireError> {
    Ok(length_prefix::take_message(payload)?)
}
