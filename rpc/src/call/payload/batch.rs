//! [`Batch`]: messages that are passed on together.

use std::mem;

use bytes::{Buf, Bytes};

use crate::message::{
    length_prefix::{self, LengthError},
    limits::BATCH_BYTES,
};

/// Encoded messages of one direction of a call that were ready at the same time. Passing them on together costs a fraction of passing them
/// on one by one.
///
/// Iterating over a batch removes the messages from it, in order.
#[derive(Clone, Debug)]
pub struct Batch {
    messages: Messages,
    /// Whether the source knows that its end follows at once. A writer then sends both in one packet.
    pub(crate) is_last: bool,
}

/// The number of messages that the reader of a body asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amount {
    /// One message. The source should not produce the following ones yet.
    One,
    /// The messages that are ready together. The source decides how many these are.
    Ready,
}

#[derive(Clone, Debug)]
enum Messages {
    One(Bytes),
    /// Each message is preceded by its length, as in a StreamData frame. All lengths have been checked.
    Many(Bytes),
    /// Each message is preceded by a zero byte and its length in four bytes, as in gRPC. All lengths have been checked.
    #[cfg(feature = "grpc")]
    Prefixed(Bytes),
}

/// Size of the prefix of each message in [`Messages::Prefixed`], in bytes.
#[cfg(feature = "grpc")]
pub(crate) const PREFIX_BYTES: usize = 5;

impl Batch {
    /// Batch without messages.
    pub(crate) const EMPTY: Self = Self::of(Messages::Many(Bytes::new()));

    const fn of(messages: Messages) -> Self {
        Self {
            messages,
            is_last: false,
        }
    }

    /// Creates a batch with one message.
    #[must_use]
    pub const fn one(message: Bytes) -> Self {
        Self::of(Messages::One(message))
    }

    pub(crate) const fn size_bytes(&self) -> usize {
        match &self.messages {
            Messages::One(bytes) | Messages::Many(bytes) => bytes.len(),
            #[cfg(feature = "grpc")]
            Messages::Prefixed(bytes) => bytes.len(),
        }
    }

    /// Creates a batch from messages that this process has encoded, each preceded by its length. The total size must not exceed
    /// [`BATCH_BYTES`].
    pub(crate) const fn written(messages: Bytes) -> Self {
        Self::of(Messages::Many(messages))
    }

    /// Parses the payload of a StreamData frame.
    ///
    /// # Errors
    /// Fails if a length is malformed, exceeds the limit for messages, or exceeds the payload, and if several messages together exceed
    /// [`BATCH_BYTES`].
    pub(crate) fn received(mut payload: Bytes) -> Result<Self, LengthError> {
        if let Some(message) = length_prefix::only_message(&payload) {
            payload.advance(payload.len() - message.len());
            return Ok(Self::one(payload));
        }
        let mut rest = &payload[..];
        if length_prefix::take_message(&mut rest)?.is_none() {
            return Ok(Self::EMPTY);
        }
        // All messages share one buffer, which is kept in memory as long as any of them is. The limit bounds what a single small message
        // can keep.
        if payload.len() > BATCH_BYTES {
            return Err(LengthError::TooLarge {
                bytes: payload.len(),
                limit_bytes: BATCH_BYTES,
            });
        }
        while length_prefix::take_message(&mut rest)?.is_some() {}
        Ok(Self::of(Messages::Many(payload)))
    }

    /// Takes all complete, uncompressed messages at the beginning of `bytes` that are not longer than `limit_bytes`. Each message is
    /// preceded by a zero byte and its length in four bytes. Returns `None`, and takes nothing, if there are fewer than two such messages.
    #[cfg(feature = "grpc")]
    pub(crate) fn take_prefixed(bytes: &mut Bytes, limit_bytes: usize) -> Option<Self> {
        let mut rest = &bytes[..bytes.len().min(BATCH_BYTES)];
        let (before, mut count) = (rest.len(), 0);
        // No protobuf message begins with zero. The details of a status do, and their reader must see them.
        while let Some((message, after)) = split_prefixed(rest)
            && message.len() <= limit_bytes
            && message.first() != Some(&0)
        {
            rest = after;
            count += 1;
        }
        let whole_bytes = before - rest.len();
        (count > 1).then(|| Self::of(Messages::Prefixed(bytes.split_to(whole_bytes))))
    }

    /// Takes the next message, or all. Returns `None` if there is none.
    #[inline]
    pub(crate) fn split_off(&mut self, amount: Amount) -> Option<Self> {
        match amount {
            Amount::One => self.next().map(Self::one),
            Amount::Ready => (!self.is_empty()).then(|| mem::take(self)),
        }
    }

    /// Returns whether all messages have been taken.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        match &self.messages {
            Messages::One(_) => false,
            Messages::Many(messages) => messages.is_empty(),
            #[cfg(feature = "grpc")]
            Messages::Prefixed(messages) => messages.is_empty(),
        }
    }

    /// Returns the next message without removing it; see [`drop_first`](Self::drop_first).
    #[cfg(feature = "grpc")]
    #[inline]
    pub(crate) fn first(&self) -> Option<&[u8]> {
        match &self.messages {
            Messages::One(message) => Some(message),
            Messages::Many(messages) => length_prefix::take_message(&mut &messages[..])
                .ok()
                .flatten(),
            Messages::Prefixed(messages) => Some(split_prefixed(messages)?.0),
        }
    }

    /// Removes the next message, which must exist.
    #[cfg(feature = "grpc")]
    #[inline]
    pub(crate) fn drop_first(&mut self) {
        let len_bytes = self.skip_prefix();
        match &mut self.messages {
            Messages::One(_) => *self = Self::EMPTY,
            Messages::Many(messages) | Messages::Prefixed(messages) => messages.advance(len_bytes),
        }
    }

    /// Removes the prefix of the next message, which must exist, and returns the length of the message. Call
    /// [`split_to`](Self::split_to) next.
    #[inline]
    pub(super) fn skip_prefix(&mut self) -> usize {
        match &mut self.messages {
            Messages::One(message) => message.len(),
            Messages::Many(messages) => {
                let mut rest = &messages[..];
                let message = length_prefix::take_message(&mut rest).ok().flatten();
                let length = message.expect("all lengths were checked").len();
                messages.advance(messages.len() - rest.len() - length);
                length
            }
            #[cfg(feature = "grpc")]
            Messages::Prefixed(messages) => {
                let length = split_prefixed(messages)
                    .expect("all lengths were checked")
                    .0
                    .len();
                messages.advance(PREFIX_BYTES);
                length
            }
        }
    }

    /// Removes the message whose prefix was skipped.
    #[inline]
    pub(super) fn split_to(&mut self, len_bytes: usize) -> Bytes {
        match &mut self.messages {
            Messages::One(message) => {
                let message = mem::take(message);
                *self = Self::EMPTY;
                message
            }
            Messages::Many(messages) => messages.split_to(len_bytes),
            #[cfg(feature = "grpc")]
            Messages::Prefixed(messages) => messages.split_to(len_bytes),
        }
    }

    /// Returns the lengths of the remaining messages, in bytes.
    pub fn lengths(&self) -> impl Iterator<Item = usize> {
        let mut left = self.clone();
        std::iter::from_fn(move || left.next().map(|message| message.len()))
    }

    /// Returns the message of a batch that stores a single one.
    pub(crate) const fn as_one_mut(&mut self) -> Option<&mut Bytes> {
        match &mut self.messages {
            Messages::One(message) => Some(message),
            _ => None,
        }
    }

    /// Returns the remaining messages as the payload of a StreamData frame, unless the batch stores a single message or messages with gRPC
    /// prefixes.
    pub(crate) const fn as_many(&self) -> Option<&Bytes> {
        match &self.messages {
            Messages::Many(messages) => Some(messages),
            _ => None,
        }
    }
}

/// Splits off the first message. Returns `None` if the message is incomplete or compressed.
#[cfg(feature = "grpc")]
#[inline]
fn split_prefixed(messages: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&[0, a, b, c, d], rest) = messages.split_first_chunk::<PREFIX_BYTES>()? else {
        return None;
    };
    rest.split_at_checked(u32::from_be_bytes([a, b, c, d]) as usize)
}

impl From<Bytes> for Batch {
    #[inline]
    fn from(message: Bytes) -> Self {
        Self::one(message)
    }
}

impl Default for Batch {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl Iterator for Batch {
    type Item = Bytes;

    #[inline]
    fn next(&mut self) -> Option<Bytes> {
        (!self.is_empty()).then(|| {
            let len_bytes = self.skip_prefix();
            self.split_to(len_bytes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn payload(messages: &[&[u8]]) -> Bytes {
        let mut out = bytes::BytesMut::new();
        for message in messages {
            length_prefix::put_length(message.len(), &mut out);
            out.extend_from_slice(message);
        }
        out.freeze()
    }

    #[test]
    fn messages_come_back_in_order() {
        for messages in [
            &[&b""[..], b"a", &[7; 300], b""][..],
            &[b"alone"],
            &[b""],
            &[],
        ] {
            let batch = Batch::received(payload(messages)).unwrap();
            assert_eq!(batch.is_empty(), messages.is_empty());
            let lengths: Vec<_> = messages.iter().map(|message| message.len()).collect();
            assert_eq!(batch.lengths().collect::<Vec<_>>(), lengths);
            assert_eq!(batch.collect::<Vec<_>>(), messages);
        }
        let mut one = Batch::one(Bytes::new());
        assert_eq!(one.next(), Some(Bytes::new()));
        assert_eq!(one.next(), None);
        assert!(one.is_empty());
    }

    #[cfg(feature = "grpc")]
    fn prefixed(messages: &[(u8, &[u8])]) -> Bytes {
        let mut out = bytes::BytesMut::new();
        for (flag, message) in messages {
            bytes::BufMut::put_u8(&mut out, *flag);
            bytes::BufMut::put_u32(&mut out, message.len() as u32);
            out.extend_from_slice(message);
        }
        out.freeze()
    }

    #[cfg(feature = "grpc")]
    #[test]
    fn whole_messages_behind_prefixes_are_taken_together() {
        let check = |mut bytes: Bytes, limit_bytes, messages: &[&[u8]], left| {
            let batch = Batch::take_prefixed(&mut bytes, limit_bytes);
            assert_eq!(bytes.len(), left);
            assert_eq!(batch.is_some(), messages.len() > 1);
            let Some(batch) = batch else { return };
            assert!(batch.as_many().is_none(), "that is another framing");
            let lengths: Vec<_> = messages.iter().map(|message| message.len()).collect();
            assert_eq!(batch.lengths().collect::<Vec<_>>(), lengths);
            assert_eq!(batch.clone().collect::<Vec<_>>(), messages);
            let mut looked_at = batch;
            for message in messages {
                assert_eq!(looked_at.first(), Some(*message));
                looked_at.drop_first();
            }
            assert!(looked_at.is_empty() && looked_at.first().is_none());
        };
        let all = prefixed(&[(0, b"a"), (0, b""), (0, &[7; 300])]);
        check(all.clone(), 300, &[b"a", b"", &[7; 300]], 0);
        check(all.clone(), 299, &[b"a", b""], 305);
        for cut in 1..300 {
            check(all.slice(..all.len() - cut), 300, &[b"a", b""], 305 - cut);
        }
        check(all.slice(..10), 300, &[], 10);
        check(prefixed(&[(0, b"a"), (1, b"b"), (0, b"c")]), 9, &[], 18);
        check(
            prefixed(&[(0, b"a"), (0, b"b"), (2, b"c")]),
            9,
            &[b"a", b"b"],
            6,
        );
        // The total size of a batch is limited, because each message keeps the whole buffer in memory.
        let long = [3; BATCH_BYTES / 3 - 2];
        check(
            prefixed(&[(0, &long[..]); 3]),
            usize::MAX,
            &[&long[..]; 2],
            long.len() + 5,
        );
    }

    #[cfg(feature = "grpc")]
    #[test]
    fn the_first_message_can_be_read_without_removing_it() {
        let mut batch = Batch::written(payload(&[b"a", b"", b"b"]));
        for message in [&b"a"[..], b"", b"b"] {
            assert_eq!(batch.first(), Some(message));
            batch.drop_first();
        }
        assert!(batch.is_empty());
        let mut one = Batch::one(Bytes::new());
        assert_eq!(one.first(), Some(&b""[..]));
        one.drop_first();
        assert!(one.is_empty());
    }

    #[test]
    fn malformed_lengths_are_rejected_before_a_message_is_read() {
        let malformed = LengthError::Malformed;
        for bytes in [&[1, 0, 2, 0][..], &[0x80], &[0xff; 12], &[1, 0, 0x80]] {
            let payload = Bytes::copy_from_slice(bytes);
            assert_eq!(Batch::received(payload).unwrap_err(), malformed);
        }
        let large = Bytes::from_static(&[0xff, 0xff, 0xff, 0x7f]);
        let refused = Batch::received(large).unwrap_err();
        assert!(matches!(refused, LengthError::TooLarge { .. }));
    }

    #[test]
    fn several_messages_have_a_lower_size_limit_than_a_single_message() {
        let largest = vec![7; BATCH_BYTES - 3];
        let one = Batch::received(payload(&[&[7; BATCH_BYTES]])).unwrap();
        assert_eq!(one.lengths().collect::<Vec<_>>(), [BATCH_BYTES]);
        let fits = Batch::received(payload(&[&largest[1..], b""])).unwrap();
        assert_eq!(fits.count(), 2);
        let refused = Batch::received(payload(&[&largest, b""])).unwrap_err();
        let (bytes, limit_bytes) = (BATCH_BYTES + 1, BATCH_BYTES);
        assert_eq!(refused, LengthError::TooLarge { bytes, limit_bytes });
    }
}
