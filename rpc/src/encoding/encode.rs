//! Encodes protobuf where prost has no suitable primitives. Works in a single pass and allocates nothing except for the output.

use std::cell::Cell;

use bytes::BytesMut;
use prost::encoding::WireType;

use super::Output;

thread_local! {
    /// Not a part of the [`Output`], because values are also refused within serde, which has no argument for it.
    static REFUSED: Cell<Option<&'static str>> = const { Cell::new(None) };
    /// Error of the `Serialize` that failed last. Each message reads `REFUSED`, which a destructor would slow down.
    static FAILURE: Cell<String> = const { Cell::new(String::new()) };
}

/// Records that the message being encoded contains a value that cannot be represented.
///
/// Such values, for example times that are out of range, are rare. The functions that write values therefore return nothing, and the code that encodes
/// the complete message calls [`refused`] at the end.
#[cold]
pub(crate) fn refuse(why: &'static str) {
    REFUSED.set(Some(why));
}

/// Same as [`refuse`], with the error of a type's `Serialize`.
#[cold]
pub(super) fn refuse_with(error: &dyn std::fmt::Display) {
    FAILURE.set(error.to_string());
    refuse("");
}

/// Returns the text for a result of [`refused`].
#[cold]
pub(crate) fn reason(why: &str) -> String {
    if why.is_empty() {
        FAILURE.take()
    } else {
        why.to_owned()
    }
}

/// Takes the reason why a message that this thread has encoded since the last call cannot be sent.
#[inline]
pub(crate) fn refused() -> Option<&'static str> {
    REFUSED.take()
}

/// Writes the key of a field.
#[inline]
pub(super) fn key(tag: u32, wire: WireType, out: &mut BytesMut) {
    varint(u64::from(tag) << 3 | wire as u64, out);
}

/// Writes a varint.
#[inline]
pub(super) fn varint(value: u64, out: &mut BytesMut) {
    if value < 0x80 {
        out.extend_from_slice(&[value as u8]);
    } else {
        long_varint(value, out);
    }
}

/// A separate function, so that [`varint`] is small enough to be inlined. It writes a whole word, and removes the bytes after the last one.
#[inline(never)]
fn long_varint(value: u64, out: &mut BytesMut) {
    const MORE: u64 = 0x8080_8080_8080_8080;
    let word = (value & 0x0fff_ffff) | (value & 0x00ff_ffff_f000_0000) << 4;
    let word = (word & 0x0000_3fff_0000_3fff) | (word & 0x0fff_c000_0fff_c000) << 2;
    let word = (word & 0x007f_007f_007f_007f) | (word & 0x3f80_3f80_3f80_3f80) << 1;
    if value >> 56 != 0 {
        out.extend_from_slice(&(word | MORE).to_le_bytes());
        return varint(value >> 56, out);
    }
    let spare = word.leading_zeros() as usize / 8;
    out.extend_from_slice(&(word | MORE >> (8 * spare) >> 8).to_le_bytes());
    out.truncate(out.len() - spare);
}

/// Writes bytes, preceded by their length.
#[inline]
pub(super) fn slice(bytes: &[u8], out: &mut Output<'_>) {
    varint(bytes.len() as u64, out);
    out.announce(bytes.len());
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `depth` levels, each with bytes before and after the next level.
    fn nest(depth: usize, sizes: [usize; 3], is_one_pass: bool, out: &mut Output<'_>) {
        let bytes = |len| (0..len).map(|it| (it + depth) as u8).collect::<Vec<_>>();
        if depth == 0 {
            return slice(&bytes(sizes[1]), out);
        }
        slice(&bytes(sizes[0]), out);
        if is_one_pass {
            out.nested(|out| nest(depth - 1, sizes, true, out));
        } else {
            let mut inner = BytesMut::new();
            nest(depth - 1, sizes, false, &mut Output::new(&mut inner));
            slice(&inner, out);
        }
        slice(&bytes(sizes[2]), out);
    }

    #[test]
    fn nested_lengths_are_as_short_as_possible() {
        for depth in [1, 2, 7, 50, 300] {
            for inner in [0, 126, 1024, 40_000].into_iter().chain(16_370..16_386) {
                for sizes in [
                    [0, inner, 0],
                    [700, inner, 700],
                    [3, inner, 1024],
                    [1100, inner, 1],
                ] {
                    let [ours, theirs] = [true, false].map(|is_one_pass| {
                        let mut out = BytesMut::new();
                        nest(depth, sizes, is_one_pass, &mut Output::new(&mut out));
                        out
                    });
                    assert!(ours == theirs, "{depth} levels of {sizes:?}");
                }
            }
        }
    }

    #[test]
    fn other_buffers_and_panics_leave_open_lengths_alone() {
        let mut out = BytesMut::new();
        Output::new(&mut out).nested(|out| {
            nest(2, [5000; 3], true, &mut Output::new(&mut BytesMut::new()));
            let panics = || Output::new(&mut BytesMut::new()).nested(|_| panic!("in a conversion"));
            assert!(std::panic::catch_unwind(panics).is_err());
            slice(&[7; 2000], out);
        });
        assert_eq!(out[..5], [0xd2, 0x0f, 0xd0, 0x0f, 7]);
    }

    #[test]
    fn lengths_of_all_widths() {
        for len in [0, 1, 127, 128, 129, 16383, 16384, 2_097_151, 2_097_152] {
            let body: Vec<u8> = (0..len).map(|byte| byte as u8).collect();
            let mut ours = BytesMut::from(&b"before"[..]);
            Output::new(&mut ours).nested(|out| out.extend_from_slice(&body));
            let mut theirs = BytesMut::from(&b"before"[..]);
            slice(&body, &mut Output::new(&mut theirs));
            assert!(ours == theirs, "{len}");
        }
    }
}
