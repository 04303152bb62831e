//! Framing of gRPC messages in an HTTP body. The code is sans-IO: callers pass in the chunks of a body.
//!
//! ```text
//!  0        1                                 5
//! +--------+--------+--------+--------+--------+------- - - -
//! |  flag  |     length, big endian (u32)      |  message
//! +--------+--------+--------+--------+--------+------- - - -
//! ```
//! The flag is 1 if the message is compressed with the encoding in the headers, and otherwise 0.

use bytes::{Buf, Bytes, BytesMut};

use super::spares::Spares;
use crate::{
    call::Batch,
    transport::link::wire::{append_part, next_capacity},
};

static SPARES: Spares = Spares::new();

/// Length of the flag and the message length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// Writes the flag and the length of a message.
#[inline]
pub(crate) fn put_prefix(out: &mut BytesMut, compressed: bool, len_bytes: usize) {
    let len = u32::try_from(len_bytes).expect("a message is at most 10 MiB and its framing fits");
    let [a, b, c, d] = len.to_be_bytes();
    out.extend_from_slice(&[u8::from(compressed), a, b, c, d]);
}

/// Returns whether `chunk` is exactly one uncompressed message of at most `limit_bytes` bytes, with its prefix.
#[inline]
pub(crate) fn is_one_message(chunk: &[u8], limit_bytes: usize) -> bool {
    let [0, a, b, c, d, message @ ..] = chunk else {
        return false;
    };
    u32::from_be_bytes([*a, *b, *c, *d]) as usize == message.len() && message.len() <= limit_bytes
}

/// Flag and length of a message. The length is not validated yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Prefix {
    pub(crate) compressed: bool,
    pub(crate) len_bytes: usize,
}

/// An invalid flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BadFlag(pub(crate) u8);

/// Extracts messages from the chunks of a body. Messages and chunks need not be aligned.
///
/// A message that lies within one chunk is a slice of the chunk. Other messages are copied into a buffer of their own.
#[derive(Debug, Default)]
pub(crate) struct Deframer {
    chunk: Bytes,
    prefix: [u8; PREFIX_BYTES],
    prefix_len: usize,
    /// The received part of a message that began in an earlier chunk.
    partial: Vec<u8>,
    /// Prefix of the current message.
    message: Option<Prefix>,
}

impl Deframer {
    /// Adds the next chunk. Call this method only after [`message`](Self::message) has returned `None`.
    pub(crate) fn push(&mut self, chunk: Bytes) {
        debug_assert!(self.chunk.is_empty(), "the last chunk has been read");
        self.chunk = chunk;
    }

    /// Returns the prefix of the next message when it is complete. The caller checks the length before it calls [`message`](Self::message).
    ///
    /// # Errors
    /// Returns an error if the flag is neither 0 nor 1.
    pub(crate) fn prefix(&mut self) -> Result<Option<Prefix>, BadFlag> {
        if self.message.is_some() {
            return Ok(self.message);
        }
        let wanted = PREFIX_BYTES - self.prefix_len;
        let taken = wanted.min(self.chunk.len());
        self.prefix[self.prefix_len..][..taken].copy_from_slice(&self.chunk[..taken]);
        self.chunk.advance(taken);
        self.prefix_len += taken;
        // The first byte is sufficient to reject an invalid flag, so the rest of the prefix is not awaited.
        if self.prefix_len > 0 && self.prefix[0] > 1 {
            return Err(BadFlag(self.prefix[0]));
        }
        if self.prefix_len < PREFIX_BYTES {
            return Ok(None);
        }
        let [flag, len @ ..] = self.prefix;
        self.prefix_len = 0;
        self.message = Some(Prefix {
            compressed: flag == 1,
            len_bytes: u32::from_be_bytes(len) as usize,
        });
        Ok(self.message)
    }

    /// Returns the message whose prefix was read, or `None` if another chunk is needed.
    pub(crate) fn message(&mut self) -> Option<Bytes> {
        let Prefix { len_bytes, .. } = self.message?;
        if self.partial.is_empty() && self.chunk.len() >= len_bytes {
            self.message = None;
            return Some(self.chunk.split_to(len_bytes));
        }
        let missing = len_bytes - self.partial.len();
        let taken = missing.min(self.chunk.len());
        if next_capacity(&self.partial, taken, len_bytes) == Some(len_bytes)
            && let Some(mut spare) = SPARES.take(len_bytes)
        {
            spare.extend_from_slice(&self.partial);
            self.partial = spare;
        }
        append_part(&mut self.partial, &self.chunk[..taken], len_bytes);
        self.chunk.advance(taken);
        if taken < missing {
            return None;
        }
        self.message = None;
        Some(SPARES.lend(std::mem::take(&mut self.partial)))
    }

    /// Returns the uncompressed messages of at most `limit_bytes` bytes that lie completely in the chunk. Returns `None` if there are fewer
    /// than two such messages, or if a message is already being read.
    pub(crate) fn whole_messages(&mut self, limit_bytes: usize) -> Option<Batch> {
        if self.message.is_some() || self.prefix_len > 0 {
            return None;
        }
        Batch::take_prefixed(&mut self.chunk, limit_bytes)
    }

    /// Returns the capacity that [`message`](Self::message) would allocate now, if it needs more memory.
    #[inline]
    pub(crate) fn next_capacity(&self) -> Option<usize> {
        let Prefix { len_bytes, .. } = self.message?;
        if self.partial.is_empty() && self.chunk.len() >= len_bytes {
            return None;
        }
        let taken = self.chunk.len().min(len_bytes - self.partial.len());
        next_capacity(&self.partial, taken, len_bytes)
    }

    /// Returns the length of the message that has arrived in part, or zero.
    #[inline]
    pub(crate) fn awaited_bytes(&self) -> usize {
        self.message.map_or(0, |prefix| prefix.len_bytes)
    }

    /// Returns the bytes of the chunk that follow the last message.
    pub(crate) fn rest_bytes(&self) -> usize {
        self.chunk.len()
    }

    /// Returns the memory that the partially received message occupies.
    #[cfg(test)]
    fn held_bytes(&self) -> usize {
        self.partial.capacity()
    }

    /// Returns whether all received messages were extracted completely. A body may end only in this state.
    pub(crate) fn is_empty(&self) -> bool {
        self.chunk.is_empty() && self.prefix_len == 0 && self.message.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn framed(messages: &[&[u8]]) -> Bytes {
        let mut out = BytesMut::new();
        for message in messages {
            put_prefix(&mut out, false, message.len());
            out.extend_from_slice(message);
        }
        out.freeze()
    }

    fn read_all(deframer: &mut Deframer, chunk: Bytes) -> Vec<Bytes> {
        deframer.push(chunk);
        let mut found = Vec::new();
        while let Some(prefix) = deframer.prefix().unwrap() {
            let Some(message) = deframer.message() else {
                break;
            };
            assert_eq!(message.len(), prefix.len_bytes);
            found.push(message);
        }
        found
    }

    #[test]
    fn messages_come_out_however_they_are_cut() {
        let messages: [&[u8]; 5] = [b"", b"a", b"bc", b"", &[7; 300]];
        let all = framed(&messages);
        for step in 1..all.len() + 1 {
            let mut deframer = Deframer::default();
            let mut found = Vec::new();
            let mut rest = all.clone();
            while !rest.is_empty() {
                let chunk = rest.split_to(step.min(rest.len()));
                found.extend(read_all(&mut deframer, chunk));
            }
            assert_eq!(found, messages, "in steps of {step} bytes");
            assert!(deframer.is_empty());
        }
    }

    #[test]
    fn what_is_cut_short_is_not_empty() {
        let all = framed(&[b"abc"]);
        for len in 1..all.len() {
            let mut deframer = Deframer::default();
            assert!(read_all(&mut deframer, all.slice(..len)).is_empty());
            assert!(!deframer.is_empty(), "after {len} bytes");
        }
    }

    #[test]
    fn a_length_alone_takes_no_memory() {
        let mut deframer = Deframer::default();
        deframer.push(Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff, 1, 2, 3]));
        let prefix = deframer.prefix().unwrap().unwrap();
        assert_eq!(prefix.len_bytes, u32::MAX as usize);
        assert_eq!(deframer.held_bytes(), 0);
        assert_eq!(deframer.message(), None);
        assert_eq!(deframer.held_bytes(), 4096);
    }

    #[test]
    fn a_partial_message_counts_with_its_whole_buffer() {
        let (message, mut deframer) = (vec![7; 1 << 20], Deframer::default());
        let mut rest = framed(&[&message]);
        assert!(read_all(&mut deframer, rest.split_to(100_000)).is_empty());
        assert_eq!(deframer.held_bytes(), message.len());
        assert_eq!(read_all(&mut deframer, rest).len(), 1);
        assert_eq!(deframer.held_bytes(), 0);
    }

    #[test]
    fn a_reused_buffer_is_taken_late_and_contains_only_the_new_message() {
        for (byte, len_bytes) in [(1, 3_000_000), (2, 3_000_000), (3, 2_900_000)] {
            let (message, mut deframer) = (vec![byte; len_bytes], Deframer::default());
            let mut rest = framed(&[&message]);
            assert!(read_all(&mut deframer, rest.split_to(100)).is_empty());
            assert_eq!(deframer.held_bytes(), 4096);
            assert!(read_all(&mut deframer, rest.split_to(1_000_000)).is_empty());
            assert_eq!(deframer.held_bytes(), len_bytes);
            assert!(read_all(&mut deframer, rest) == [message]);
        }
    }

    #[test]
    fn a_flag_that_is_none_is_seen_at_once() {
        let mut deframer = Deframer::default();
        deframer.push(Bytes::from_static(&[2]));
        assert_eq!(deframer.prefix(), Err(BadFlag(2)));
    }
}
