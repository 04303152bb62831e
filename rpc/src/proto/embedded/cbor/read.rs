//! [`Reader`]: decodes CBOR into the data model of serde. It recurses only through visitors, where `Metered` limits depth and memory.

use serde::{
    Deserialize as _, Deserializer,
    de::{
        DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor,
        value::{BorrowedStrDeserializer, MapAccessDeserializer, SeqDeserializer},
    },
};

use super::head::{
    ARRAY, BIG_NEGATIVE, BIG_UNSIGNED, BREAK, BYTES, Extras, FALSE, FLOAT_16, FLOAT_32, FLOAT_64,
    INDEFINITE, MAJOR, MAP, NEGATIVE, NULL, SOME, TAG, TEXT, TRUE, UNSIGNED, is_nullish,
};
use crate::proto::DecodeError;

type Result<T> = std::result::Result<T, DecodeError>;
type Name = &'static str;

/// The items that a reader presents as JSON would.
#[derive(Clone, Copy, Default)]
pub(super) struct LikeJson {
    /// [`SOME`] is skipped.
    pub(super) somes: bool,
    /// Bytes for an unknown type are a list of numbers.
    pub(super) byte_strings: bool,
}

pub(super) struct Reader<'de> {
    rest: &'de [u8],
    /// Length of `rest` at the last key of a map.
    key_at: usize,
    like_json: LikeJson,
    pub(super) extras: Extras,
    /// Whether a type may have mistaken one of the `extras`.
    pub(super) is_in_doubt: bool,
}

impl<'de> Reader<'de> {
    pub(super) fn new(rest: &'de [u8], like_json: LikeJson) -> Self {
        Self {
            rest,
            key_at: 0,
            like_json,
            extras: Extras::default(),
            is_in_doubt: false,
        }
    }

    fn count_some(&mut self) {
        self.extras.somes += 1;
        self.is_in_doubt = true;
    }

    pub(super) fn finish(&self) -> Result<()> {
        match self.rest {
            [] => Ok(()),
            _ => Err(DecodeError::malformed("bytes are left after the value")),
        }
    }

    /// Returns the encoded items of an array, or the keys and values of a map. The caller has checked the depth.
    pub(super) fn into_items(mut self) -> impl Iterator<Item = &'de [u8]> {
        let _ = self.argument();
        std::iter::from_fn(move || {
            let before = Some(self.rest).filter(|it| !it.is_empty())?;
            IgnoredAny::deserialize(&mut self).ok()?;
            Some(&before[..before.len() - self.rest.len()])
        })
    }

    /// Returns the first byte of the next item.
    #[inline]
    fn peek(&mut self) -> Result<u8> {
        match self.rest {
            [first, ..] if first & MAJOR != TAG => Ok(*first),
            _ => self.skip_tags(),
        }
    }

    /// Skips the tags that do not change their content, such as those of a set, a date and a URL. Other tags are refused.
    #[cold]
    fn skip_tags(&mut self) -> Result<u8> {
        loop {
            let first = *self.rest.first().ok_or_else(truncated)?;
            let is_some = self.rest.strip_prefix(&SOME).is_some_and(is_nullish);
            if first & MAJOR != TAG
                || is_some && !self.like_json.somes
                || matches!(first, BIG_UNSIGNED | BIG_NEGATIVE)
            {
                return Ok(first);
            }
            self.extras.somes += usize::from(is_some);
            let tag = self.argument()?;
            if !PLAIN_TAGS.contains(&tag) {
                return Err(DecodeError::malformed(format!(
                    "the tag {tag} is not supported"
                )));
            }
        }
    }

    #[inline]
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a head, and returns its argument.
    #[inline]
    fn argument(&mut self) -> Result<u64> {
        match self.fixed::<1>()?[0] & !MAJOR {
            small @ ..24 => Ok(small.into()),
            width => self.long_argument(width),
        }
    }

    fn long_argument(&mut self, width: u8) -> Result<u64> {
        Ok(match width {
            24 => u8::from_be_bytes(self.fixed()?).into(),
            25 => u16::from_be_bytes(self.fixed()?).into(),
            26 => u32::from_be_bytes(self.fixed()?).into(),
            27 => u64::from_be_bytes(self.fixed()?),
            _ => return Err(malformed()),
        })
    }

    /// Reads this byte if it is the next one.
    #[inline]
    fn eat(&mut self, byte: u8) -> bool {
        let rest = self.rest.strip_prefix(&[byte]);
        rest.map(|rest| self.rest = rest).is_some()
    }

    #[inline]
    fn bytes(&mut self) -> Result<&'de [u8]> {
        let len = usize::try_from(self.argument()?).unwrap_or(usize::MAX);
        self.rest.split_off(..len).ok_or_else(truncated)
    }

    #[inline]
    fn text(&mut self) -> Result<&'de str> {
        utf8(self.bytes()?)
    }

    /// Reads the parts of a string without a length.
    #[cold]
    fn chunks(&mut self, major: u8) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        while !self.eat(BREAK) {
            if self.peek()? & MAJOR != major {
                return Err(malformed());
            }
            all.extend(self.bytes()?);
        }
        Ok(all)
    }

    /// Reads the bytes after the tag of a large number.
    #[cold]
    fn big(&mut self) -> Result<u128> {
        if self.peek()? & MAJOR != BYTES {
            return Err(malformed());
        }
        let add = |sum: u128, byte: &u8| Some(sum.checked_mul(256)? | u128::from(*byte));
        self.bytes()?.iter().try_fold(0, add).ok_or_else(too_big)
    }

    /// Lets `visit` read an array or a map, and checks that it has read all parts.
    #[inline]
    fn parts<T>(
        &mut self,
        major: u8,
        names: &'static [Name],
        visit: impl FnOnce(&mut Parts<'_, 'de>) -> Result<T>,
    ) -> Result<T> {
        let left = if self.eat(major | INDEFINITE) {
            None
        } else {
            Some(self.argument()?)
        };
        let mut parts = Parts {
            reader: self,
            left,
            names,
        };
        let value = visit(&mut parts);
        if value.is_ok() && parts.has_next() {
            return Err(DecodeError::malformed(
                "a list or a map has more parts than its type",
            ));
        }
        value
    }

    /// Visits the next item as what it is.
    fn item<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let first = self.peek()?;
        self.extras.byte_strings += usize::from(first & MAJOR == BYTES);
        match first & MAJOR {
            UNSIGNED => visitor.visit_u64(self.argument()?),
            NEGATIVE => visit_negative(self.argument()?.into(), visitor),
            BYTES if self.eat(BYTES | INDEFINITE) => visitor.visit_byte_buf(self.chunks(BYTES)?),
            BYTES => visitor.visit_borrowed_bytes(self.bytes()?),
            TEXT if self.eat(TEXT | INDEFINITE) => visitor.visit_str(utf8(&self.chunks(TEXT)?)?),
            TEXT => visitor.visit_borrowed_str(self.text()?),
            ARRAY => self.parts(ARRAY, &[], |parts| visitor.visit_seq(parts)),
            MAP => self.parts(MAP, &[], |parts| visitor.visit_map(parts)),
            major => match (first, self.argument()?) {
                (BIG_UNSIGNED, _) => visitor.visit_u128(self.big()?),
                (BIG_NEGATIVE, _) => visit_negative(self.big()?, visitor),
                // `peek` leaves no other tag than `SOME`.
                _ if major == TAG => {
                    self.count_some();
                    visitor.visit_some(self)
                }
                (FALSE | TRUE, _) => visitor.visit_bool(first == TRUE),
                (NULL, _) => visitor.visit_unit(),
                (FLOAT_16, bits) => visitor.visit_f32(half(bits as u16)),
                (FLOAT_32, bits) => visitor.visit_f32(f32::from_bits(bits as u32)),
                (FLOAT_64, bits) => visitor.visit_f64(f64::from_bits(bits)),
                _ => Err(malformed()),
            },
        }
    }

    /// Reads a key that is text, for a type that is a number or `bool`. JSON, from which tools convert, has no other keys.
    #[cold]
    fn parse_key<T: std::str::FromStr>(&mut self) -> Result<T> {
        let text = self.text()?;
        text.parse().map_err(|_| {
            DecodeError::malformed(format!("the key {text:?} is not a valid number or boolean"))
        })
    }
}

macro_rules! items {
    ($($method:ident($($argument:ty),*))*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value> {
            self.item(visitor)
        }
    )*};
}

macro_rules! scalars {
    ($($method:ident $visit:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            match self.peek()? & MAJOR {
                UNSIGNED => visitor.visit_u64(self.argument()?),
                TEXT if self.key_at == self.rest.len() => visitor.$visit(self.parse_key()?),
                _ => self.item(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.peek()? & MAJOR == BYTES {
            if self.like_json.byte_strings {
                self.extras.byte_strings += 1;
                return self.deserialize_seq(visitor);
            }
            self.is_in_doubt = true;
        }
        self.item(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let before = (self.extras, self.is_in_doubt);
        let value = self.item(visitor);
        (self.extras, self.is_in_doubt) = before;
        value
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.peek()? {
            first if first & MAJOR == TEXT && first != TEXT | INDEFINITE => {
                visitor.visit_borrowed_str(self.text()?)
            }
            // In JSON, a key that is a number is text.
            ..BYTES if self.key_at == self.rest.len() => {
                visitor.visit_str(&i128::deserialize(self)?.to_string())
            }
            _ => self.item(visitor),
        }
    }

    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_str(visitor)
    }

    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_struct("", &[], visitor)
    }

    scalars! {
        deserialize_bool visit_bool
        deserialize_i8 visit_i64 deserialize_i16 visit_i64 deserialize_i32 visit_i64 deserialize_i64 visit_i64 deserialize_i128 visit_i128
        deserialize_u8 visit_u64 deserialize_u16 visit_u64 deserialize_u32 visit_u64 deserialize_u64 visit_u64 deserialize_u128 visit_u128
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.peek()? == SOME[0] {
            self.argument()?;
            self.count_some();
        } else if self.eat(NULL) {
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: Name,
        visitor: V,
    ) -> Result<V::Value> {
        // `RawValue` writes a struct, but asks for a newtype.
        if name.starts_with("$serde_json::") {
            return self.item(visitor);
        }
        visitor.visit_newtype_struct(self)
    }

    /// Also accepts bytes, which other languages send for a list of `u8`.
    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.peek()? & MAJOR {
            BYTES => {
                let bytes = self.bytes()?.iter().copied();
                SeqDeserializer::new(bytes).deserialize_any(visitor)
            }
            _ => self.item(visitor),
        }
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    /// Accepts no array, whose values would be assigned to the fields by their order.
    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        names: &'static [Name],
        visitor: V,
    ) -> Result<V::Value> {
        match self.peek()? & MAJOR {
            MAP => self.parts(MAP, names, |parts| visitor.visit_map(parts)),
            _ => Err(expected(&visitor, "a map")),
        }
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        _: &'static [Name],
        visitor: V,
    ) -> Result<V::Value> {
        match self.peek()? & MAJOR {
            TEXT => visitor.visit_enum(BorrowedStrDeserializer::new(self.text()?)),
            MAP => self.parts(MAP, &[], |parts| {
                visitor.visit_enum(MapAccessDeserializer::new(parts))
            }),
            _ => Err(expected(&visitor, "a name or a map with one entry")),
        }
    }

    items! {
        deserialize_f32() deserialize_f64() deserialize_char() deserialize_identifier()
        deserialize_bytes() deserialize_byte_buf() deserialize_unit() deserialize_unit_struct(Name) deserialize_tuple_struct(Name, usize)
    }
}

/// The rest of an array or a map.
struct Parts<'a, 'de> {
    reader: &'a mut Reader<'de>,
    /// `None` until the [`BREAK`] of a container without a length.
    left: Option<u64>,
    /// The fields of a struct that probably follow.
    names: &'static [Name],
}

impl Parts<'_, '_> {
    #[inline]
    fn has_next(&mut self) -> bool {
        match self.left {
            Some(0) => return false,
            Some(left) => self.left = Some(left - 1),
            None if self.reader.eat(BREAK) => {
                self.left = Some(0);
                return false;
            }
            None => {}
        }
        true
    }

    /// Reads the name of the next field if it comes in the order of the declaration. That is faster than a check of its UTF-8.
    #[inline]
    fn expected_name(&mut self) -> Option<Name> {
        let ((name, names), (first, rest)) =
            (self.names.split_first()?, self.reader.rest.split_first()?);
        if name.len() >= 24 || *first != TEXT | name.len() as u8 {
            return None;
        }
        self.reader.rest = rest.strip_prefix(name.as_bytes())?;
        self.names = names;
        Some(name)
    }
}

impl<'de> SeqAccess<'de> for Parts<'_, 'de> {
    type Error = DecodeError;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if !self.has_next() {
            return Ok(None);
        }
        seed.deserialize(&mut *self.reader).map(Some)
    }
}

impl<'de> MapAccess<'de> for Parts<'_, 'de> {
    type Error = DecodeError;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if !self.has_next() {
            return Ok(None);
        }
        if let Some(name) = self.expected_name() {
            return seed
                .deserialize(BorrowedStrDeserializer::new(name))
                .map(Some);
        }
        self.reader.key_at = self.reader.rest.len();
        seed.deserialize(&mut *self.reader).map(Some)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.reader)
    }
}

/// Visits the number `-1 - argument`.
fn visit_negative<'de, V: Visitor<'de>>(argument: u128, visitor: V) -> Result<V::Value> {
    match i64::try_from(argument) {
        Ok(argument) => visitor.visit_i64(!argument),
        Err(_) => visitor.visit_i128(!i128::try_from(argument).map_err(|_| too_big())?),
    }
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

#[inline]
fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|_| DecodeError::malformed("the string is not UTF-8"))
}

#[cold]
fn expected(what: &dyn serde::de::Expected, form: &str) -> DecodeError {
    DecodeError::malformed(format!("expected {what} as {form}"))
}

#[cold]
fn truncated() -> DecodeError {
    DecodeError::malformed("the bytes end in the middle of a value")
}

#[cold]
fn malformed() -> DecodeError {
    DecodeError::malformed("an item is malformed or not supported")
}

#[cold]
fn too_big() -> DecodeError {
    DecodeError::malformed("a number has more than 128 bits")
}

/// A time as text, a URI, a UUID, a set, a date as text, and the mark of CBOR itself.
const PLAIN_TAGS: [u64; 6] = [0, 32, 37, 258, 1004, 55799];
