//! Room for the lengths of nested protobuf values, which are known only after the values were written.
//!
//! The open lengths of a thread form a stack. It is not an argument, because the released traits pass only the buffer.

use std::{cell::Cell, mem, ptr};

use bytes::BytesMut;
use prost::encoding::{encode_varint, encoded_len_varint};

thread_local! {
    static DEPTH: Cell<usize> = const { Cell::new(0) };
    static OPEN: [Cell<Room>; MAX_OPEN] = const { [const { Cell::new(Room { buffer: 0, at: 0, width: 0 }) }; MAX_OPEN] };
}

/// The length of a value that is being written.
pub(super) struct OpenLength {
    level: usize,
    /// Used beyond [`MAX_OPEN`] levels, where the room does not move.
    room: Room,
}

impl OpenLength {
    /// Reserves one byte.
    #[inline]
    pub(super) fn new(out: &mut BytesMut) -> Self {
        let room = Room::new(out);
        let level = DEPTH.replace(DEPTH.get() + 1);
        OPEN.with(|open| open.get(level).map(|it| it.set(room)));
        Self { level, room }
    }

    /// Writes the number of bytes that follow the room.
    #[inline]
    pub(super) fn close(self, out: &mut BytesMut) {
        let room = self.room();
        let len = out.len() - room.end();
        if len < 0x80 {
            out[room.at] = len as u8;
        } else {
            self.close_long(len, out);
        }
    }

    fn close_long(&self, len: usize, out: &mut BytesMut) {
        if len >= LARGE_BYTES && encoded_len_varint(len as u64) > self.room().width {
            // A value of many small parts is moved once for all levels.
            widen_open(0, out);
        }
        self.room().fill(len, out);
    }

    #[inline]
    fn room(&self) -> Room {
        OPEN.with(|open| open.get(self.level).map_or(self.room, Cell::get))
    }
}

impl Drop for OpenLength {
    #[inline]
    fn drop(&mut self) {
        DEPTH.set(self.level);
    }
}

/// Writes the output of `body`, preceded by its length. Positions in the buffer stay valid while `body` runs.
pub fn delimited(out: &mut BytesMut, body: impl FnOnce(&mut BytesMut)) {
    // At another address, the buffer has no open lengths whose room could grow.
    let mut moved = mem::take(out);
    let room = Room::new(&mut moved);
    body(&mut moved);
    room.fill(moved.len() - room.end(), &mut moved);
    *out = moved;
}

/// Prepares the open lengths for at least `bytes` that the caller appends next.
#[inline]
pub(super) fn announce(bytes: usize, out: &mut BytesMut) {
    if bytes >= LARGE_BYTES {
        widen_open(bytes, out);
    }
}

fn widen_open(bytes: usize, out: &mut BytesMut) {
    OPEN.with(|open| widen_all(open.get(..DEPTH.get()).unwrap_or_default(), bytes, out));
}

/// Widens each room for the length that its value has after `bytes` more. Values only grow, so no room becomes wider than the final length.
fn widen_all(open: &[Cell<Room>], bytes: usize, out: &mut BytesMut) {
    // The conversion of a field may encode another message into another buffer.
    let buffer = ptr::from_mut(out).addr();
    let inside_out = || open.iter().rev().take_while(|it| it.get().buffer == buffer);
    let mut end = out.len();
    let future_end = end + bytes;
    let growth = |room: Room, inner: usize| {
        encoded_len_varint((future_end + inner - room.end()) as u64).saturating_sub(room.width)
    };
    let total = inside_out().fold(0, |inner, it| inner + growth(it.get(), inner));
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
            buffer,
        });
    }
}

#[derive(Clone, Copy)]
struct Room {
    /// Address of the `BytesMut`, which is borrowed while the length is open.
    buffer: usize,
    at: usize,
    width: usize,
}

impl Room {
    #[inline]
    fn new(out: &mut BytesMut) -> Self {
        let (buffer, at) = (ptr::from_mut(out).addr(), out.len());
        out.extend_from_slice(&[0]);
        Self {
            buffer,
            at,
            width: 1,
        }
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

/// Enough for the deepest message that can be decoded, with a map at each level.
const MAX_OPEN: usize = 2 * super::MAX_DEPTH as usize + 2;

/// Smaller values are moved faster than the rooms around them are widened.
const LARGE_BYTES: usize = 1024;

/// Capacity for small fields after a large one, which would otherwise double the buffer.
const SPARE_BYTES: usize = 256;
