//! Reads and writes the protobuf fields of heads and hellos without intermediate types.

use bytes::BytesMut;

use super::error::WireError;
use crate::message::length_prefix::{append_varint, append_varints, set_length, take_varint};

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

#[cfg(test)]
mod tests {
    use super::*;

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
