//! [`Scanner`]: splits CBOR into items. It knows nothing of serde.

use std::borrow::Cow;

use super::{
    super::meter::exceed,
    head::{
        ARRAY, BIG_NEGATIVE, BIG_UNSIGNED, BREAK, BYTES, FALSE, FLOAT_16, FLOAT_32, FLOAT_64,
        INDEFINITE, MAJOR, MAP, NEGATIVE, NULL, NUMBER_MARKER, RAW_MARKER, SOME, TAG, TEXT, TRUE,
        UNDEFINED, UNSIGNED, is_nullish,
    },
};
use crate::encoding::{DecodeError, utf8};

pub(super) type Result<T> = std::result::Result<T, DecodeError>;

/// The number of parts that a list or a map has left. `None` until the [`BREAK`] of one without a length.
pub(super) type Left = Option<u64>;

/// A value, or the beginning of one with parts.
#[derive(PartialEq)]
pub(super) enum Item<'a> {
    Null,
    Bool(bool),
    Unsigned(u128),
    /// The number that is one less than the negative of this one.
    Negative(u128),
    Single(f32),
    Double(f64),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    List(Left),
    Map(Left),
    /// Precedes the content of a `Some`.
    Some,
    /// Precedes an item whose meaning it changes.
    Tag(u64),
    /// A valid item for which serde has no type.
    Unsupported,
}

impl Item<'_> {
    /// Parses a number of JSON.
    pub(super) fn number(text: &str) -> Option<Item<'static>> {
        // Rust also parses a sign of plus and leading zeros.
        if let [b'+' | b'.', ..] | [b'0', b'0'..=b'9', ..] = text.trim_start_matches('-').as_bytes()
        {
            return None;
        }
        let negative = || text.parse::<i128>().ok().filter(|it| *it < 0);
        let float = || text.parse::<f64>().ok().filter(|it| it.is_finite());
        (text.parse().ok().map(Item::Unsigned))
            .or_else(|| negative().map(|it| Item::Negative(!it as u128)))
            .or_else(|| float().map(Item::Double))
    }

    /// Returns the text that JSON has for this item as a key, if it can be one.
    pub(super) fn text(&self) -> Option<Cow<'_, str>> {
        Some(Cow::Owned(match self {
            Self::Text(text) => return Some(Cow::Borrowed(text)),
            Self::Bool(value) => value.to_string(),
            Self::Unsigned(number) => number.to_string(),
            Self::Negative(number) => format!("-{}", number.checked_add(1)?),
            Self::Single(number) if number.is_finite() => format!("{number:?}"),
            Self::Double(number) if number.is_finite() => format!("{number:?}"),
            _ => return None,
        }))
    }

    /// Returns the integer that a float without a fraction stands for, unless the float may have been rounded.
    pub(super) fn whole(&self) -> Option<Item<'static>> {
        let number = match *self {
            Self::Single(number) => number.into(),
            Self::Double(number) => number,
            _ => return None,
        };
        let whole = number as i64;
        let is_exact = (whole as f64).to_bits() == number.to_bits();
        (is_exact && whole.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS)
            .then(|| u128::try_from(whole).map_or(Item::Negative(!whole as u128), Item::Unsigned))
    }

    /// Returns the float that is nearest to an integer of more than 64 bits.
    pub(super) fn rounded(&self) -> Option<Item<'static>> {
        match *self {
            Self::Unsigned(number) if number > u64::MAX.into() => Some(Item::Double(number as f64)),
            Self::Negative(number) if number > i64::MAX as u128 => {
                Some(Item::Double(-(number.saturating_add(1) as f64)))
            }
            _ => None,
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    pub(super) rest: &'a [u8],
}

impl<'a> Scanner<'a> {
    #[inline]
    pub(super) const fn new(rest: &'a [u8]) -> Self {
        Self { rest }
    }

    /// Returns the position of the next byte, which is its distance from the end.
    #[inline]
    pub(super) const fn at(&self) -> usize {
        self.rest.len()
    }

    /// Returns the first byte of the next item.
    #[inline]
    pub(super) fn peek(&mut self) -> Result<u8> {
        match self.rest {
            [first, ..] if first & MAJOR != TAG => Ok(*first),
            _ => self.skip_plain_tags(),
        }
    }

    #[cold]
    fn skip_plain_tags(&mut self) -> Result<u8> {
        loop {
            let first = *self.rest.first().ok_or_else(truncated)?;
            let mut ahead = *self;
            if first & MAJOR != TAG || self.is_at_some() || !PLAIN_TAGS.contains(&ahead.argument()?)
            {
                return Ok(first);
            }
            *self = ahead;
        }
    }

    #[inline]
    pub(super) fn is_at_some(&self) -> bool {
        self.rest.strip_prefix(&SOME).is_some_and(is_nullish)
    }

    /// Reads the next item.
    pub(super) fn item(&mut self) -> Result<Item<'a>> {
        let first = self.peek()?;
        Ok(match first & MAJOR {
            UNSIGNED => Item::Unsigned(self.argument()?.into()),
            NEGATIVE => Item::Negative(self.argument()?.into()),
            BYTES => Item::Bytes(self.string(BYTES)?),
            TEXT => Item::Text(match self.string(TEXT)? {
                Cow::Borrowed(bytes) => Cow::Borrowed(utf8(bytes)?),
                Cow::Owned(bytes) => Cow::Owned(utf8(&bytes)?.to_owned()),
            }),
            ARRAY => Item::List(self.open(ARRAY)?),
            MAP => Item::Map(self.open(MAP)?),
            TAG => match self.argument()? {
                tag if tag == u64::from(BIG_UNSIGNED & !MAJOR) => self.big(Item::Unsigned)?,
                tag if tag == u64::from(BIG_NEGATIVE & !MAJOR) => self.big(Item::Negative)?,
                // `peek` has skipped the other uses of this tag.
                SELF_DESCRIBED => Item::Some,
                tag => Item::Tag(tag),
            },
            _ => match (first, self.argument()?) {
                (FALSE | TRUE, _) => Item::Bool(first == TRUE),
                (NULL | UNDEFINED, _) => Item::Null,
                (FLOAT_16, bits) => Item::Single(half(bits as u16)),
                (FLOAT_32, bits) => Item::Single(f32::from_bits(bits as u32)),
                (FLOAT_64, bits) => Item::Double(f64::from_bits(bits)),
                _ => Item::Unsupported,
            },
        })
    }

    /// Skips the next item with all of its parts.
    pub(super) fn skip(&mut self) -> Result<()> {
        self.skip_within(MAX_LEVELS)
    }

    fn skip_within(&mut self, depth: u32) -> Result<()> {
        let (mut left, width) = match self.item()? {
            Item::Some | Item::Tag(_) => (Some(1), 1),
            Item::List(left) => (left, 1),
            Item::Map(left) => (left, 2),
            _ => return Ok(()),
        };
        let depth = deeper(depth)?;
        while self.has_next(&mut left) {
            (0..width).try_for_each(|_| self.skip_within(depth))?;
        }
        Ok(())
    }

    /// Reads a marker of serde_json if one is next, and returns its text.
    #[inline]
    pub(super) fn marker(&mut self) -> Option<&'a str> {
        let rest = self.rest.strip_prefix(&[MAP | 1, TEXT | 24])?;
        self.marker_after_head(rest)
    }

    #[cold]
    fn marker_after_head(&mut self, rest: &'a [u8]) -> Option<&'a str> {
        let (len, rest) = rest.split_first()?;
        let (name, rest) = rest.split_at_checked((*len).into())?;
        if name != RAW_MARKER.as_bytes() && name != NUMBER_MARKER.as_bytes() {
            return None;
        }
        let mut ahead = Self::new(rest);
        let Ok(Item::Text(Cow::Borrowed(text))) = ahead.item() else {
            return None;
        };
        *self = ahead;
        Some(text)
    }

    /// Reads the head of a list or a map.
    #[inline]
    pub(super) fn open(&mut self, major: u8) -> Result<Left> {
        if self.eat(major | INDEFINITE) {
            return Ok(None);
        }
        self.argument().map(Some)
    }

    /// Returns whether a list or a map has a further part, and counts that part.
    #[inline]
    pub(super) fn has_next(&mut self, left: &mut Left) -> bool {
        match *left {
            Some(0) => return false,
            Some(count) => *left = Some(count - 1),
            None if self.eat(BREAK) => {
                *left = Some(0);
                return false;
            }
            None => {}
        }
        true
    }

    /// Reads this byte if it is the next one.
    #[inline]
    pub(super) fn eat(&mut self, byte: u8) -> bool {
        let rest = self.rest.strip_prefix(&[byte]);
        rest.map(|rest| self.rest = rest).is_some()
    }

    /// Reads a head, and returns its argument.
    #[inline(always)]
    pub(super) fn argument(&mut self) -> Result<u64> {
        match self.fixed::<1>()?[0] & !MAJOR {
            small @ ..24 => Ok(small.into()),
            width => self.long_argument(width),
        }
    }

    #[inline]
    fn long_argument(&mut self, width: u8) -> Result<u64> {
        Ok(match width {
            24 => u8::from_be_bytes(self.fixed()?).into(),
            25 => u16::from_be_bytes(self.fixed()?).into(),
            26 => u32::from_be_bytes(self.fixed()?).into(),
            27 => u64::from_be_bytes(self.fixed()?),
            _ => return Err(malformed()),
        })
    }

    #[inline]
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a string with a length.
    #[inline(always)]
    pub(super) fn slice(&mut self) -> Result<&'a [u8]> {
        let len = usize::try_from(self.argument()?).unwrap_or(usize::MAX);
        self.rest.split_off(..len).ok_or_else(truncated)
    }

    /// Reads a string of this major type, which may come in chunks.
    fn string(&mut self, major: u8) -> Result<Cow<'a, [u8]>> {
        let is_chunked = self.eat(major | INDEFINITE);
        let mut all = Vec::new();
        while !(is_chunked && self.eat(BREAK)) {
            if self.rest.first().ok_or_else(truncated)? & MAJOR != major {
                return Err(malformed());
            }
            if !is_chunked {
                return self.slice().map(Cow::Borrowed);
            }
            all.extend_from_slice(self.slice()?);
        }
        Ok(Cow::Owned(all))
    }

    /// Reads the bytes after the tag of a large number.
    #[cold]
    fn big(&mut self, item: fn(u128) -> Item<'a>) -> Result<Item<'a>> {
        let add = |sum: u128, byte: &u8| Some(sum.checked_mul(256)? | u128::from(*byte));
        let number = self.string(BYTES)?.iter().try_fold(0, add);
        Ok(number.map_or(Item::Unsupported, item))
    }
}

/// Returns the depth that is left for the parts of an item.
pub(super) fn deeper(depth: u32) -> Result<u32> {
    depth.checked_sub(1).ok_or_else(|| {
        exceed(DecodeError::exceeded(format!(
            "the value is nested more than {MAX_LEVELS} levels deep, the limit for one message: send a list of parts that refer to each other"
        )))
    })
}

/// Converts a float of 16 bits: a sign, five bits of exponent and ten of fraction.
fn half(bits: u16) -> f32 {
    let (exponent, fraction) = (u32::from(bits >> 10 & 0x1f), bits & 0x3ff);
    let with_exponent = |exponent: u32| f32::from_bits(exponent << 23 | u32::from(fraction) << 13);
    let size = match exponent {
        0 => f32::from(fraction) / 16_777_216.0,
        0x1f => with_exponent(0xff),
        _ => with_exponent(exponent + 127 - 15),
    };
    if bits >> 15 == 0 { size } else { -size }
}

#[cold]
fn truncated() -> DecodeError {
    DecodeError::malformed("the bytes end in the middle of a value")
}

#[cold]
fn malformed() -> DecodeError {
    DecodeError::malformed("an item is malformed")
}

/// Maximum depth of an item that no type reads. The same limit as in serde_json.
pub(super) const MAX_LEVELS: u32 = 128;

const SELF_DESCRIBED: u64 = 55799;

/// Tags whose content is the value itself: times and dates (0, 1, 100, 1004), hints for a conversion to text (21 to 23), a value that
/// may be shared (28), kinds of text (32 to 36), a UUID (37), arrays of bytes (64, 68), a set (258) and a map (259).
const PLAIN_TAGS: [u64; 19] = [
    0,
    1,
    21,
    22,
    23,
    28,
    32,
    33,
    34,
    35,
    36,
    37,
    64,
    68,
    100,
    258,
    259,
    1004,
    SELF_DESCRIBED,
];
