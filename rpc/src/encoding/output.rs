//! [`Output`]: the buffer of a protobuf message, with room for the lengths of nested values, which are known only after the values were written.

use std::{
    cell::Cell,
    iter,
    ops::{Deref, DerefMut},
};

use bytes::BytesMut;
use prost::encoding::{encode_varint, encoded_len_varint};

/// A buffer, and the lengths in it that are still open.
#[derive(Debug)]
pub struct Output<'a> {
    buffer: &'a mut BytesMut,
    innermost: Option<&'a OpenLength<'a>>,
}

impl<'a> Output<'a> {
    /// Appends a message to `buffer`.
    #[inline]
    pub(crate) const fn new(buffer: &'a mut BytesMut) -> Self {
        Self {
            buffer,
            innermost: None,
        }
    }

    /// Returns the same output with a shorter lifetime.
    #[inline]
    pub(crate) const fn reborrow(&mut self) -> Output<'_> {
        Output {
            buffer: self.buffer,
            innermost: self.innermost,
        }
    }

    /// Writes the output of `body`, preceded by its length.
    ///
    /// The length is not known in advance. One byte is reserved for it, and the output is moved if the length needs more. This is cheaper than
    /// computing the length first, in particular for nested messages. Large strings and bytes are not moved: the room for all lengths around
    /// them grows before they are written. Positions in the buffer therefore do not stay valid while `body` runs.
    #[inline]
    pub(super) fn nested(&mut self, body: impl FnOnce(&mut Output<'_>)) {
        let length = OpenLength {
            room: Cell::new(Room::new(self.buffer)),
            outer: self.innermost,
        };
        body(&mut Output {
            buffer: self.buffer,
            innermost: Some(&length),
        });
        length.close(self.buffer);
    }

    /// Prepares the open lengths for at least `bytes` that the caller appends next.
    #[inline]
    pub(super) fn announce(&mut self, bytes: usize) {
        if bytes >= LARGE_BYTES {
            widen(self.innermost, bytes, self.buffer);
        }
    }
}

impl Deref for Output<'_> {
    type Target = BytesMut;

    #[inline]
    fn deref(&self) -> &BytesMut {
        self.buffer
    }
}

impl DerefMut for Output<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut BytesMut {
        self.buffer
    }
}

/// The length of a value that is being written. The open lengths form a list on the call stack, so they need no allocation.
#[derive(Debug)]
struct OpenLength<'a> {
    room: Cell<Room>,
    outer: Option<&'a Self>,
}

impl OpenLength<'_> {
    /// Writes the number of bytes that follow the room.
    #[inline]
    fn close(&self, out: &mut BytesMut) {
        let room = self.room.get();
        let len = out.len() - room.end();
        if len < 0x80 {
            out[room.at] = len as u8;
        } else {
            self.close_long(len, out);
        }
    }

    fn close_long(&self, len: usize, out: &mut BytesMut) {
        if len >= LARGE_BYTES && encoded_len_varint(len as u64) > self.room.get().width {
            // A value of many small parts is moved once for all levels.
            widen(Some(self), 0, out);
        }
        self.room.get().fill(len, out);
    }
}

/// Widens each room for the length that its value has after `bytes` more. Values only grow, so no room becomes wider than the final length.
fn widen(innermost: Option<&OpenLength<'_>>, bytes: usize, out: &mut BytesMut) {
    let inside_out = || iter::successors(innermost, |open| open.outer).map(|open| &open.room);
    let mut end = out.len();
    let future_end = end + bytes;
    let growth = |room: Room, inner: usize| {
        encoded_len_varint((future_end + inner - room.end()) as u64).saturating_sub(room.width)
    };
    let total = inside_out().fold(0, |inner, room| inner + growth(room.get(), inner));
    if out.capacity() < future_end + total {
        out.reserve(total + bytes + SPARE_BYTES);
    }
    out.resize(end + total, 0);
    let mut inner = 0;
    for cell in inside_out() {
        if inner == total {
            break;
        }
        let room = cell.get();
        out.copy_within(room.end()..end, room.end() + total - inner);
        let more = growth(room, inner);
        inner += more;
        end = room.at;
        cell.set(Room {
            at: room.at + total - inner,
            width: room.width + more,
        });
    }
}

#[derive(Clone, Copy, Debug)]
struct Room {
    at: usize,
    width: usize,
}

impl Room {
    #[inline]
    fn new(out: &mut BytesMut) -> Self {
        let at = out.len();
        out.extend_from_slice(&[0]);
        Self { at, width: 1 }
    }

    #[inline]
    const fn end(self) -> usize {
        self.at + self.width
    }

    /// Writes the length, and moves the value if the room is too narrow.
    fn fill(self, len: usize, out: &mut BytesMut) {
        let end = self.at + encoded_len_varint(len as u64);
        if end > self.end() {
            out.resize(end + len, 0);
            out.copy_within(self.end()..self.end() + len, end);
        }
        encode_varint(len as u64, &mut &mut out[self.at..end]);
    }
}

/// Smaller values are moved faster than the rooms around them are widened.
const LARGE_BYTES: usize = 1024;

/// Capacity for small fields after a large one, which would otherwise double the buffer.
const SPARE_BYTES: usize = 256;
