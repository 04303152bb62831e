//! Sequences of messages, each preceded by its length as a varint of at most four bytes. Batches and StreamData frames have this form.

use bytes::BytesMut;
use prost::encoding::{decode_varint, encoded_len_varint};

use super::limits::{MAX_ENCODED_BYTES, MAX_LENGTH_PREFIX_BYTES};

/// A length prefix that cannot be accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LengthError {
    /// The varint is incomplete, or the length exceeds the rest of the sequence.
    Malformed,
    TooLarge {
        bytes: usize,
        limit_bytes: usize,
    },
}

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

/// Removes the first message from a sequence and returns it. Returns `None` if the payload is empty.
///
/// # Errors
/// The length is malformed, exceeds the limit on messages, or exceeds the rest of the payload.
#[inline]
pub(crate) fn take_message<'a>(payload: &mut &'a [u8]) -> Result<Option<&'a [u8]>, LengthError> {
    if payload.is_empty() {
        return Ok(None);
    }
    let window = &payload[..payload.len().min(MAX_LENGTH_PREFIX_BYTES)];
    let mut rest = window;
    let length = take_varint(&mut rest).ok_or(LengthError::Malformed)?;
    let prefix = window.len() - rest.len();
    let length = usize::try_from(length).map_err(|_| LengthError::Malformed)?;
    if length > MAX_ENCODED_BYTES {
        return Err(LengthError::TooLarge {
            bytes: length,
            limit_bytes: MAX_ENCODED_BYTES,
        });
    }
    let (message, rest) = payload[prefix..]
        .split_at_checked(length)
        .ok_or(LengthError::Malformed)?;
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

/// Removes a varint from the front and returns it. The fast path is for varints of one byte, which are the most common.
#[inline]
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    match bytes {
        [byte @ 0..0x80, rest @ ..] => {
            *bytes = rest;
            Some(u64::from(*byte))
        }
        _ => take_long_varint(bytes),
    }
}

#[inline(never)]
fn take_long_varint(bytes: &mut &[u8]) -> Option<u64> {
    decode_varint(bytes).ok()
}

/// Appends a varint.
#[inline]
pub(crate) fn append_varint(out: &mut BytesMut, value: u64) {
    append_varints(out, [value]);
}

/// Replaces the byte at `at` by the length of the data after it, which must be smaller than 2 MiB.
///
/// This allows data to be written before its length is known. If the length does not fit into one byte, the data moves by two bytes.
#[inline]
pub(crate) fn set_length(out: &mut BytesMut, at: usize) {
    match u8::try_from(out.len() - at - 1) {
        Ok(length @ ..0x80) => out[at] = length,
        _ => set_long_length(out, at),
    }
}

#[allow(
    clippy::cast_possible_truncation,
    reason = "the masks leave only bits that fit"
)]
fn set_long_length(out: &mut BytesMut, at: usize) {
    let end = out.len();
    let length = end - at - 1;
    debug_assert!(length < 1 << 21);
    out.extend_from_slice(&[0; 2]);
    out.copy_within(at + 1..end, at + 3);
    // A varint may end with groups of zeros. Three bytes can therefore hold every length below 2 MiB.
    out[at] = (length & 0x7f) as u8 | 0x80;
    out[at + 1] = (length >> 7 & 0x7f) as u8 | 0x80;
    out[at + 2] = (length >> 14 & 0x7f) as u8;
}

/// Appends several varints with a single write to `out`.
#[inline]
#[allow(clippy::cast_possible_truncation, reason = "the values fit")]
pub(crate) fn append_varints<const N: usize>(out: &mut BytesMut, values: [u64; N]) {
    if values.iter().all(|value| *value < 0x80) {
        out.extend_from_slice(&values.map(|value| value as u8));
    } else {
        append_long_varints(out, values);
    }
}

#[inline(never)]
#[allow(
    clippy::cast_possible_truncation,
    reason = "the masks leave only bits that fit"
)]
fn append_long_varints<const N: usize>(out: &mut BytesMut, values: [u64; N]) {
    let mut bytes = [[0; MAX_VARINT_BYTES]; N];
    let bytes = bytes.as_flattened_mut();
    let mut end = 0;
    for mut value in values {
        while value >= 0x80 {
            bytes[end] = value as u8 | 0x80;
            value >>= 7;
            end += 1;
        }
        bytes[end] = value as u8;
        end += 1;
    }
    out.extend_from_slice(&bytes[..end]);
}

/// Maximum length of the varint of a `u64`.
const MAX_VARINT_BYTES: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_are_read_as_written() {
        for value in [0, 1, 127, 128, 300, 1 << 21, u64::from(u32::MAX), u64::MAX] {
            let mut out = BytesMut::new();
            append_varint(&mut out, value);
            let mut expected = Vec::new();
            prost::encoding::encode_varint(value, &mut expected);
            assert_eq!(out, expected);
            let mut rest = &out[..];
            assert_eq!(take_varint(&mut rest), Some(value));
            assert!(rest.is_empty());
        }
        assert_eq!(take_varint(&mut &[0x80][..]), None);
        assert_eq!(take_varint(&mut &[][..]), None);
    }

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
        assert_eq!(check(&[2, 0]), LengthError::Malformed);
        assert_eq!(check(&[0x80]), LengthError::Malformed);
        assert_eq!(check(&[0xff; 12]), LengthError::Malformed);
        assert!(matches!(
            check(&[0xff, 0xff, 0xff, 0x7f]),
            LengthError::TooLarge { .. }
        ));
    }
}
