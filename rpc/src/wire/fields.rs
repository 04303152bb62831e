//! Reads and writes the protobuf fields of heads and hellos without intermediate types.

use bytes::BytesMut;
use prost::encoding::decode_varint;

use super::error::WireError;

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const LENGTH_DELIMITED: u64 = 2;
const FIXED32: u64 = 5;

/// Value of a protobuf field.
pub(super) enum Value<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
    /// Value of a wire type that no known field has. Readers skip it.
    Other,
}

/// Removes the next field from `bytes` and returns its number and value. Returns `None` at the end.
///
/// # Errors
/// The field is malformed. `what` names the message in the error.
#[inline]
pub(super) fn next<'a>(
    bytes: &mut &'a [u8],
    what: &'static str,
) -> Result<Option<(u64, Value<'a>)>, WireError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let malformed = || WireError::Malformed(what);
    let key = take_varint(bytes).ok_or_else(malformed)?;
    let value = match key & 7 {
        VARINT => Value::Varint(take_varint(bytes).ok_or_else(malformed)?),
        LENGTH_DELIMITED => {
            let length = take_varint(bytes).ok_or_else(malformed)?;
            let length = usize::try_from(length).map_err(|_| malformed())?;
            Value::Bytes(bytes.split_off(..length).ok_or_else(malformed)?)
        }
        wire @ (FIXED64 | FIXED32) => {
            let length = if wire == FIXED64 { 8 } else { 4 };
            bytes.split_off(..length).ok_or_else(malformed)?;
            Value::Other
        }
        // The protocol has no groups.
        _ => return Err(malformed()),
    };
    Ok(Some((key >> 3, value)))
}

pub(super) fn text<'a>(bytes: &'a [u8], what: &'static str) -> Result<&'a str, WireError> {
    std::str::from_utf8(bytes).map_err(|_| WireError::Malformed(what))
}

/// Removes a varint from the front and returns it. The fast path is for varints of one byte, which are the most common.
#[inline]
pub(super) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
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
pub(super) fn append_varint(out: &mut BytesMut, value: u64) {
    append_varints(out, [value]);
}

pub(super) fn put_varint(out: &mut BytesMut, number: u64, value: u64) {
    append_varints(out, [number << 3 | VARINT, value]);
}

pub(super) fn put_bytes(out: &mut BytesMut, number: u64, value: &[u8]) {
    append_varints(out, [number << 3 | LENGTH_DELIMITED, value.len() as u64]);
    out.extend_from_slice(value);
}

/// Appends a field with the nested message that `fill` writes. The message must be smaller than 2 MiB.
pub(super) fn put_nested(out: &mut BytesMut, number: u64, fill: impl FnOnce(&mut BytesMut)) {
    append_varint(out, number << 3 | LENGTH_DELIMITED);
    put_with_length(out, fill);
}

/// Appends the data that `fill` writes, preceded by its length. The data must be smaller than 2 MiB.
pub(super) fn put_with_length(out: &mut BytesMut, fill: impl FnOnce(&mut BytesMut)) {
    let at = out.len();
    out.extend_from_slice(&[0]);
    fill(out);
    set_length(out, at);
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
fn append_varints<const N: usize>(out: &mut BytesMut, values: [u64; N]) {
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
    fn data_follows_its_length() {
        for length in [0, 1, 127, 128, 20_000] {
            let mut out = BytesMut::from(&b"before"[..]);
            put_with_length(&mut out, |out| out.extend_from_slice(&vec![7; length]));
            let mut rest = &out[6..];
            assert_eq!(take_varint(&mut rest), Some(length as u64));
            assert_eq!(rest, vec![7; length]);
        }
    }
}
