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
pub(super) const UNDEFINED: u8 = 0xf7;
pub(super) const FLOAT_16: u8 = 0xf9;
pub(super) const FLOAT_32: u8 = 0xfa;
pub(super) const FLOAT_64: u8 = 0xfb;
pub(super) const BREAK: u8 = 0xff;

/// Marks a `Some` around a value that is written as `null`. This is the tag 55799, which other decoders skip (section 3.4.6).
pub(super) const SOME: [u8; 3] = [TAG | 25, 0xd9, 0xf7];

/// Stands before the name of a stored field that has its default value. This is the same tag.
pub(super) const DEFAULT: [u8; 3] = SOME;

/// serde_json writes a `RawValue`, and a `Number` with arbitrary precision, as a struct with one field: a *marker*. The field has one of
/// these names, and its value is the text in JSON.
pub(super) const RAW_MARKER: &str = "$serde_json::private::RawValue";
pub(super) const NUMBER_MARKER: &str = "$serde_json::private::Number";

/// Returns whether these bytes begin with `null` or with a `Some` around it.
#[inline]
pub(super) fn is_nullish(bytes: &[u8]) -> bool {
    bytes.first() == Some(&NULL) || bytes.starts_with(&SOME)
}

/// Returns whether these bytes begin with `null`, `false`, zero, or an empty string, list or map.
#[inline]
pub(super) fn is_blank(bytes: &[u8]) -> bool {
    match bytes {
        [
            NULL | UNDEFINED | FALSE | UNSIGNED | BYTES | TEXT | ARRAY | MAP,
            ..,
        ]
        | [FLOAT_16, 0, 0, ..]
        | [FLOAT_32, 0, 0, 0, 0, ..]
        | [FLOAT_64, 0, 0, 0, 0, 0, 0, 0, 0, ..] => true,
        [first, BREAK, ..] => first & !MAJOR == INDEFINITE,
        _ => bytes.starts_with(&SOME),
    }
}

/// Gives the key at `at` a head that is longer than necessary, which says that its value is set although it is blank, like `Some(0)`.
///
/// Other decoders see no difference, whereas some of them would pass a tag on to their program.
#[cold]
pub(super) fn widen(bytes: &mut Vec<u8>, at: usize) {
    let (major, argument) = (bytes[at] & MAJOR, bytes[at] & !MAJOR);
    let head = match argument {
        _ if major > TEXT => return,
        ..24 => [major | 24, argument],
        24 => [major | 25, 0],
        _ => return,
    };
    bytes.splice(at..=at, head);
}

/// Returns whether these bytes begin with a key that [`widen`] has changed.
pub(super) fn is_widened(key: &[u8]) -> bool {
    matches!(key, [first, next, ..] if matches!((first & !MAJOR, next), (24, ..24) | (25, 0)))
}
