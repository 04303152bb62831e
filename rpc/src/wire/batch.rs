//! Payload of StreamData frames: a sequence of messages, each preceded by its length as a varint of at most four bytes.

use bytes::BytesMut;
use prost::encoding::encoded_len_varint;

use super::{
    error::WireError,
    fields::{append_varint, take_varint},
    limits::{MAX_ENCODED_BYTES, MAX_LENGTH_PREFIX_BYTES},
};

/// Appends the length prefix of a message of `bytes` bytes.
#[inline]
pub(crate) fn put_length(bytes: usize, out: &mut BytesMut) {
    append_varint(out, bytes as u64);
}

/// Returns the number of bytes that [`put_length`] appends.
#[must_use]
pub(crate) fn length_prefix_bytes(bytes: usize) -> usize {
    encoded_len_varint(bytes as u64)
}

/// Removes the first message from a StreamData payload and returns it. Returns `None` if the payload is empty.
///
/// # Errors
/// The length is malformed, exceeds the limit on messages, or exceeds the rest of the payload.
#[inline]
pub fn take_message<'a>(payload: &mut &'a [u8]) -> Result<Option<&'a [u8]>, WireError> {
    if payload.is_empty() {
        return Ok(None);
    }
    let window = &payload[..payload.len().min(MAX_LENGTH_PREFIX_BYTES)];
    let mut rest = window;
    let length = take_varint(&mut rest).ok_or(WireError::Malformed("message length"))?;
    let prefix = window.len() - rest.len();
    let length = usize::try_from(length).map_err(|_| WireError::Malformed("message length"))?;
    if length > MAX_ENCODED_BYTES {
        return Err(WireError::TooLarge {
            bytes: length,
            limit_bytes: MAX_ENCODED_BYTES,
        });
    }
    let (message, rest) = payload[prefix..]
        .split_at_checked(length)
        .ok_or(WireError::Malformed("message length"))?;
    *payload = rest;
    Ok(Some(message))
}

/// Returns the message of a payload that has exactly one. The header of the frame has limited its size.
#[inline]
pub(crate) fn only_message(payload: &[u8]) -> Option<&[u8]> {
    let mut rest = payload;
    let length = take_varint(&mut rest)?;
    let max_prefix_bytes = encoded_len_varint(length).max(MAX_LENGTH_PREFIX_BYTES);
    (length == rest.len() as u64 && payload.len() - rest.len() <= max_prefix_bytes).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_in_order() {
        let messages: [&[u8]; 4] = [b"", b"a", &[7; 300], b""];
        let mut out = BytesMut::new();
        for message in messages {
            put_length(message.len(), &mut out);
            out.extend_from_slice(message);
        }
        let mut payload = &out[..];
        for message in messages {
            assert_eq!(take_message(&mut payload).unwrap().unwrap(), message);
        }
        assert_eq!(take_message(&mut payload), Ok(None));
    }

    #[test]
    fn wrong_lengths_are_refused() {
        let check = |mut bytes: &[u8]| take_message(&mut bytes).unwrap_err();
        assert_eq!(check(&[2, 0]), WireError::Malformed("message length"));
        assert_eq!(check(&[0x80]), WireError::Malformed("message length"));
        assert_eq!(check(&[0xff; 12]), WireError::Malformed("message length"));
        assert!(matches!(
            check(&[0xff, 0xff, 0xff, 0x7f]),
            WireError::TooLarge { .. }
        ));
    }
}
