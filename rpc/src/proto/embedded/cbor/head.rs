//! The first byte of an item: three bits for its major type, and five for its argument (RFC 8949, section 3).

pub(super) const UNSIGNED: u8 = 0 << 5;
pub(super) const NEGATIVE: u8 = 1 << 5;
pub(super) const BYTES: u8 = 2 << 5;
pub(super) const TEXT: u8 = 3 << 5;
pub(super) const ARRAY: u8 = 4 << 5;
pub(super) const MAP: u8 = 5 << 5;
pub(super) const TAG: u8 = 6 << 5;
/// Mask of the major type.
pub(super) const MAJOR: u8 = 7 << 5;

/// Argument of a string or a container that ends with [`BREAK`].
pub(super) const INDEFINITE: u8 = 31;

pub(super) const BIG_UNSIGNED: u8 = TAG | 2;
pub(super) const BIG_NEGATIVE: u8 = TAG | 3;
pub(super) const FALSE: u8 = 0xf4;
pub(super) const TRUE: u8 = 0xf5;
pub(super) const NULL: u8 = 0xf6;
pub(super) const FLOAT_16: u8 = 0xf9;
pub(super) const FLOAT_32: u8 = 0xfa;
pub(super) const FLOAT_64: u8 = 0xfb;
pub(super) const BREAK: u8 = 0xff;

/// Marks a `Some` around a value that is written as `null`. This is the tag 55799, which other decoders skip (section 3.4.6).
pub(super) const SOME: [u8; 3] = [TAG | 25, 0xd9, 0xf7];

/// Stands before the name of a stored field that has its default value. This is the same tag.
pub(super) const DEFAULT: [u8; 3] = SOME;

/// Returns whether these bytes begin with `null` or with a `Some` around it.
#[inline]
pub(super) fn is_nullish(bytes: &[u8]) -> bool {
    bytes.first() == Some(&NULL) || bytes.starts_with(&SOME)
}

/// The number of items that JSON does not have, in one value.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Extras {
    pub(super) somes: usize,
    pub(super) byte_strings: usize,
}
