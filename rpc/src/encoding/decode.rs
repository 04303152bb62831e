//! [`Input`]: decodes protobuf within a `Budget`.

use std::mem;

use bytes::{Buf, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::{Budget, DecodeError};

/// Returns the text of a string, in any codec.
#[inline]
pub(crate) fn utf8(bytes: &[u8]) -> Result<&str, DecodeError> {
    simdutf8::basic::from_utf8(bytes).map_err(|_| DecodeError::malformed("the string is not UTF-8"))
}

/// The unread part of a message, and its remaining budget.
#[derive(Debug)]
pub struct Input<'a> {
    source: &'a Bytes,
    rest: &'a [u8],
    budget: Budget,
    /// The last key.
    key: (u32, WireType),
}

impl<'a> Input<'a> {
    /// Creates the input for a complete message.
    #[must_use]
    #[inline]
    pub fn new(source: &'a Bytes) -> Self {
        Self {
            source,
            rest: source,
            budget: Budget::for_message(source.len()),
            key: (0, WireType::Varint),
        }
    }

    /// Reads the key of the next field. Returns `None` at the end of the message.
    ///
    /// # Errors
    /// Fails if the key is malformed.
    #[inline]
    pub fn key(&mut self) -> Result<Option<(u32, WireType)>, DecodeError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let key = take_key(&mut self.rest)?;
        self.key = key;
        Ok(Some(key))
    }

    /// Reads the value after the last key with `read`, and all values that follow it with the same key.
    pub(super) fn each_of_run(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        // A value that is a message leaves its own last key behind.
        let key = self.key;
        loop {
            read(self)?;
            let mut rest = self.rest;
            if rest.is_empty() || take_key(&mut rest)? != key {
                return Ok(());
            }
            (self.rest, self.key) = (rest, key);
        }
    }

    /// Reads other bytes with the budget of this message.
    pub(super) fn beside<R>(&mut self, bytes: &Bytes, read: impl FnOnce(&mut Input<'_>) -> R) -> R {
        let mut other = Input::new(bytes);
        mem::swap(&mut self.budget, &mut other.budget);
        let value = read(&mut other);
        self.budget = other.budget;
        value
    }

    /// Skips the value of an unknown field.
    ///
    /// # Errors
    /// Fails if the value is malformed.
    pub fn skip(&mut self, tag: u32, wire: WireType) -> Result<(), DecodeError> {
        Ok(skip_field(
            wire,
            tag,
            &mut self.rest,
            DecodeContext::default(),
        )?)
    }

    /// Checks the wire type of a value.
    #[inline]
    pub(super) fn expect(&self, expected: WireType, actual: WireType) -> Result<(), DecodeError> {
        if expected == actual {
            return Ok(());
        }
        Err(DecodeError::malformed(format!(
            "expected the wire type {expected:?}, found {actual:?}"
        )))
    }

    #[inline]
    pub(super) fn varint(&mut self) -> Result<u64, DecodeError> {
        take_varint(&mut self.rest)
    }

    #[inline]
    pub(super) fn fixed<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        take_fixed(&mut self.rest)
    }

    /// Reads a length-delimited value.
    #[inline]
    pub(super) fn slice(&mut self) -> Result<&'a [u8], DecodeError> {
        take_slice(&mut self.rest)
    }

    /// Reads a string.
    #[inline]
    pub(super) fn str(&mut self) -> Result<&'a str, DecodeError> {
        utf8(self.slice()?)
    }

    /// Reads a length-delimited value like [`slice`](Self::slice), and returns it as a part of the message's buffer, without a copy.
    #[inline]
    pub(super) fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let slice = self.slice()?;
        self.budget.share();
        Ok(self.source.slice_ref(slice))
    }

    /// Counts the consecutive values with the last key, including the next value.
    ///
    /// Senders write the values of a list consecutively, so that the list can reserve its room at once. Only keys and lengths are read.
    pub(super) fn run(&self) -> usize {
        let (_, wire) = self.key;
        let mut rest = self.rest;
        let mut count = 0;
        loop {
            let value = match wire {
                WireType::Varint => take_varint(&mut rest).map(|_| 0),
                WireType::SixtyFourBit => Ok(8),
                WireType::ThirtyTwoBit => Ok(4),
                _ => take_varint(&mut rest),
            };
            let after = value
                .ok()
                .and_then(|len| usize::try_from(len).ok())
                .and_then(|len| rest.split_at_checked(len));
            let Some((_, after)) = after else {
                // The error is reported when the value is decoded.
                return count + 1;
            };
            count += 1;
            rest = after;
            if rest.is_empty() || !take_key(&mut rest).is_ok_and(|key| key == self.key) {
                return count;
            }
        }
    }

    /// Reserves room in a list for the next value and for the consecutive values that follow.
    #[inline]
    pub(super) fn make_room<T>(&mut self, values: &mut Vec<T>) -> Result<(), DecodeError> {
        if size_of::<T>() != 0 && values.len() < values.capacity() {
            return Ok(());
        }
        let more = if size_of::<T>() == 0 { 1 } else { self.run() };
        self.budget.make_room(values, more)
    }

    /// Reads a length-delimited value with `read`, which must consume all of it.
    #[inline]
    pub(super) fn within<R>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<R, DecodeError>,
    ) -> Result<R, DecodeError> {
        let inner = self.slice()?;
        let outer = mem::replace(&mut self.rest, inner);
        let value = read(self)?;
        debug_assert!(!self.rest.has_remaining());
        self.rest = outer;
        Ok(value)
    }

    /// Reads a nested message with `read`, one level deeper.
    ///
    /// # Errors
    /// Returns the errors of `read`. Also fails if the message is nested too deeply, or if the input is truncated.
    #[inline]
    pub fn nested<R>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<R, DecodeError>,
    ) -> Result<R, DecodeError> {
        self.budget.enter::<R>()?;
        let value = self.within(read)?;
        self.budget.leave::<R>();
        Ok(value)
    }

    /// Same as [`nested`](Self::nested), for a further occurrence of a message of the type `M`.
    #[inline]
    pub(super) fn again<M>(
        &mut self,
        merge: impl FnOnce(&mut Self) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        self.budget.enter::<M>()?;
        self.within(merge)?;
        self.budget.leave::<M>();
        Ok(())
    }

    /// Reads a nested message with `read`, after checking its wire type.
    ///
    /// # Errors
    /// Returns the same errors as [`nested`](Self::nested), and fails if the wire type is not that of a message.
    #[inline]
    pub fn message<R>(
        &mut self,
        wire: WireType,
        read: impl FnOnce(&mut Self) -> Result<R, DecodeError>,
    ) -> Result<R, DecodeError> {
        self.expect(WireType::LengthDelimited, wire)?;
        self.nested(read)
    }

    /// Creates an absent message with `read`, which finds no fields. Counts as one level of nesting.
    ///
    /// # Errors
    /// Returns the errors of `read`, or fails if the message is nested too deeply.
    #[inline]
    pub fn absent<R>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<R, DecodeError>,
    ) -> Result<R, DecodeError> {
        self.budget.enter::<R>()?;
        let outer = mem::take(&mut self.rest);
        let value = read(self)?;
        self.rest = outer;
        self.budget.leave::<R>();
        Ok(value)
    }

    /// Returns whether all input was read.
    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns the unread input.
    pub(super) const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Returns the remaining budget.
    #[inline]
    pub(crate) const fn budget(&mut self) -> &mut Budget {
        &mut self.budget
    }
}

#[inline]
pub(crate) fn take_fixed<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], DecodeError> {
    let value;
    (value, *rest) = rest
        .split_first_chunk()
        .ok_or_else(|| DecodeError::malformed(TRUNCATED))?;
    Ok(*value)
}

/// Reads a length-delimited value.
#[inline]
pub(crate) fn take_slice<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let len = usize::try_from(take_varint(rest)?).unwrap_or(usize::MAX);
    rest.split_off(..len)
        .ok_or_else(|| DecodeError::malformed(TRUNCATED))
}

/// Reads a key. The keys of the first 15 fields have one byte, and need no call of prost.
#[inline(always)]
pub(crate) fn take_key(rest: &mut &[u8]) -> Result<(u32, WireType), DecodeError> {
    if let [key @ 8..0x80, after @ ..] = *rest {
        let wire = match key & 7 {
            0 => WireType::Varint,
            1 => WireType::SixtyFourBit,
            2 => WireType::LengthDelimited,
            5 => WireType::ThirtyTwoBit,
            _ => return long_key(rest),
        };
        *rest = after;
        return Ok((u32::from(key >> 3), wire));
    }
    long_key(rest)
}

#[inline(never)]
fn long_key(rest: &mut &[u8]) -> Result<(u32, WireType), DecodeError> {
    Ok(decode_key(rest)?)
}

/// Reads a varint. Those with up to eight bytes are read from one word, without a branch on their length that would be hard to predict.
#[inline(always)]
pub(crate) fn take_varint(rest: &mut &[u8]) -> Result<u64, DecodeError> {
    if let [byte @ ..0x80, after @ ..] = *rest {
        *rest = after;
        return Ok(u64::from(*byte));
    }
    if let Some(bytes) = rest.first_chunk() {
        let word = u64::from_le_bytes(*bytes);
        // The highest bit of the last byte is the lowest bit here.
        let ends = !word & 0x8080_8080_8080_8080;
        if ends != 0 {
            *rest = &rest[ends.trailing_zeros() as usize / 8 + 1..];
            return Ok(join_groups(word & (ends ^ (ends - 1))));
        }
    }
    long_varint(rest)
}

/// Joins the lower seven bits of each byte: first within pairs of bytes, then within groups of four and of eight.
#[inline]
const fn join_groups(word: u64) -> u64 {
    let word = (word & 0x007f_007f_007f_007f) | (word & 0x7f00_7f00_7f00_7f00) >> 1;
    let word = (word & 0x0000_3fff_0000_3fff) | (word & 0x3fff_0000_3fff_0000) >> 2;
    (word & 0x0fff_ffff) | (word & 0x0fff_ffff_0000_0000) >> 4
}

#[inline(never)]
fn long_varint(rest: &mut &[u8]) -> Result<u64, DecodeError> {
    Ok(decode_varint(rest)?)
}

const TRUNCATED: &str = "the message ends in the middle of a value";

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    #[test]
    fn varints_of_each_length_equal_those_of_prost() {
        let mut random = fastrand::Rng::with_seed(1);
        for shift in 0..64 {
            for value in [
                1 << shift,
                (1 << shift) - 1,
                u64::MAX >> shift,
                random.u64(..) >> shift,
            ] {
                let (mut ours, mut theirs) = (BytesMut::new(), Vec::new());
                crate::encoding::encode::varint(value, &mut ours);
                prost::encoding::encode_varint(value, &mut theirs);
                assert_eq!(ours, theirs, "{value}");
                assert_eq!(take_varint(&mut &theirs[..]).unwrap(), value);
            }
        }
    }

    #[test]
    fn any_bytes_are_read_as_prost_reads_them() {
        let mut random = fastrand::Rng::with_seed(2);
        for _ in 0..20_000 {
            let (len, continued) = (random.usize(..14), random.usize(..12));
            let byte = |at| random.u8(..) | if at < continued { 0x80 } else { 0 };
            let bytes: Vec<_> = (0..len).map(byte).collect();
            let [mut ours, mut theirs] = [&bytes[..]; 2];
            assert_eq!(
                take_varint(&mut ours).ok().map(|value| (value, ours)),
                decode_varint(&mut theirs).ok().map(|value| (value, theirs)),
            );
            [ours, theirs] = [&bytes[..]; 2];
            assert_eq!(
                take_key(&mut ours).ok().map(|key| (key, ours)),
                decode_key(&mut theirs).ok().map(|key| (key, theirs)),
            );
        }
    }
}
