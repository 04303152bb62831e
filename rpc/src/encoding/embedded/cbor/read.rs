//! [`Reader`]: decodes CBOR into the data model of serde. It recurses only through visitors, where `Metered` limits depth and memory.
//!
//! A type that says what it expects gets what serde_json would give it. Where that does not decide how an extra is presented, the
//! [`View`] does, and the reader notes the kind of the extra.

use std::{borrow::Cow, iter};

use serde::{
    Deserializer,
    de::{
        DeserializeSeed, IntoDeserializer, MapAccess, SeqAccess, Visitor,
        value::{
            BorrowedStrDeserializer, CowStrDeserializer, MapAccessDeserializer, MapDeserializer,
            SeqDeserializer,
        },
    },
    forward_to_deserialize_any,
};

use super::{
    head::{
        ARRAY, BYTES, FALSE, FLOAT_32, FLOAT_64, INDEFINITE, MAJOR, MAP, NEGATIVE, NULL,
        RAW_MARKER, SOME, TAG, TEXT, TRUE, UNDEFINED, UNSIGNED,
    },
    json,
    scan::{Item, Left, MAX_LEVELS, Result, Scanner},
    view::{
        BIG_INTEGERS, BYTE_STRINGS, Extras, MARKERS, SCALAR_KEYS, SOMES, SPELLED_KEYS, View,
        WHOLE_FLOATS,
    },
};
use crate::encoding::{DecodeError, utf8};

type Name = &'static str;

pub(super) struct Reader<'de> {
    input: Scanner<'de>,
    view: &'de View,
    /// Position of the last key of a map.
    key_at: usize,
    pub(super) notes: Notes,
}

/// What a reader has met.
#[derive(Clone, Copy, Default)]
pub(super) struct Notes {
    /// The kinds of extras whose presentation the view has decided.
    pub(super) extras: Extras,
    /// The number of serde_json's markers.
    pub(super) markers: usize,
}

impl<'de> Reader<'de> {
    #[inline]
    pub(super) fn new(bytes: &'de [u8], view: &'de View) -> Self {
        Self {
            input: Scanner::new(bytes),
            view,
            key_at: usize::MAX,
            notes: Notes::default(),
        }
    }

    pub(super) fn finish(&self) -> Result<()> {
        match self.input.rest {
            [] => Ok(()),
            _ => Err(DecodeError::malformed("bytes are left after the value")),
        }
    }

    /// Returns the first byte of the next item.
    #[inline]
    fn peek(&mut self) -> Result<u8> {
        match self.input.rest {
            [first, ..] if first & MAJOR != TAG => Ok(*first),
            _ => self.skip_tags(),
        }
    }

    #[cold]
    fn skip_tags(&mut self) -> Result<u8> {
        loop {
            let first = self.input.peek()?;
            if !self.input.is_at_some() || !self.is_like_json(SOMES, self.input.at()) {
                return Ok(first);
            }
            self.input.argument()?;
        }
    }

    fn is_like_json(&mut self, kind: Extras, at: usize) -> bool {
        self.notes.extras |= kind;
        self.view.is_like_json(kind, at)
    }

    /// Reads the next item for a type that has said what it expects. JSON has only text as keys, so a key is converted to that type.
    fn item_for(&mut self, expected: Expected) -> Result<Item<'de>> {
        self.peek()?;
        let at = self.input.at();
        self.note_marker();
        let item = self.input.item()?;
        let is_key = at == self.key_at;
        let converted = match (expected, &item) {
            (Expected::Bool, Item::Text(key)) if is_key => {
                Some(Item::Bool(key.parse().map_err(|_| invalid_key(key))?))
            }
            (Expected::Integer | Expected::Float, Item::Text(key)) if is_key => {
                Some(Item::number(key).ok_or_else(|| invalid_key(key))?)
            }
            (Expected::Integer, _) => item.whole(),
            (Expected::Float, _) => item.rounded(),
            (Expected::Bytes, Item::Text(Cow::Borrowed(text))) => {
                Some(Item::Bytes(Cow::Borrowed(text.as_bytes())))
            }
            (Expected::Name | Expected::Any, Item::Text(key))
                if is_key && json::is_spelled(key) =>
            {
                self.notes.extras |= SPELLED_KEYS;
                None
            }
            (Expected::Name | Expected::Text | Expected::Any, Item::Text(_)) => None,
            (Expected::Name | Expected::Text | Expected::Any, _) if is_key => {
                // A flattened map gets its keys from a type that has asked for names.
                let text = item.text();
                let text = text
                    .filter(|_| expected == Expected::Text || self.is_like_json(SCALAR_KEYS, at));
                text.map(|it| Item::Text(Cow::Owned(it.into_owned())))
            }
            // serde would take the number for the position of a field or a variant.
            (Expected::Name, Item::Unsigned(_)) => {
                return Err(DecodeError::malformed("expected a name, found a number"));
            }
            (Expected::Any, _) => (item.whole().filter(|_| self.is_like_json(WHOLE_FLOATS, at)))
                .or_else(|| {
                    item.rounded()
                        .filter(|_| self.view.is_like_json(BIG_INTEGERS, at))
                }),
            _ => None,
        };
        Ok(converted.unwrap_or(item))
    }

    /// Returns whether a marker of serde_json is next.
    #[inline]
    fn note_marker(&mut self) -> bool {
        let mut ahead = self.input;
        let is_marker = ahead.marker().is_some();
        if is_marker {
            self.notes.extras |= MARKERS;
            self.notes.markers += 1;
        }
        is_marker
    }

    /// Reads the head of a map for a type that expects one, and so does not expect a marker.
    #[inline]
    fn open_map(&mut self) -> Result<Left> {
        if self.note_marker() {
            return Err(DecodeError::malformed("a key is reserved for serde_json"));
        }
        self.input.open(MAP)
    }

    /// Visits the next item.
    #[inline]
    fn visit<V: Visitor<'de>>(&mut self, expected: Expected, visitor: V) -> Result<V::Value> {
        let item = self.item_for(expected)?;
        self.visit_item(item, visitor)
    }

    fn visit_item<V: Visitor<'de>>(&mut self, item: Item<'de>, visitor: V) -> Result<V::Value> {
        match item {
            Item::Null => visitor.visit_unit(),
            Item::Bool(value) => visitor.visit_bool(value),
            Item::Unsigned(number) => match number.try_into() {
                Ok(number) => visitor.visit_u64(number),
                Err(_) => visitor.visit_u128(number),
            },
            Item::Negative(number) => match (i64::try_from(number), i128::try_from(number)) {
                (Ok(number), _) => visitor.visit_i64(!number),
                (_, Ok(number)) => visitor.visit_i128(!number),
                _ => Err(unsupported(None)),
            },
            Item::Single(number) => visitor.visit_f32(number),
            Item::Double(number) => visitor.visit_f64(number),
            Item::Text(Cow::Borrowed(text)) => visitor.visit_borrowed_str(text),
            Item::Text(Cow::Owned(text)) => visitor.visit_string(text),
            Item::Bytes(Cow::Borrowed(bytes)) => visitor.visit_borrowed_bytes(bytes),
            Item::Bytes(Cow::Owned(bytes)) => visitor.visit_byte_buf(bytes),
            Item::List(left) => self.parts(left, &[], |parts| visitor.visit_seq(parts)),
            Item::Map(left) => self.parts(left, &[], |parts| visitor.visit_map(parts)),
            Item::Some => visitor.visit_some(self),
            Item::Tag(tag) => Err(unsupported(Some(tag))),
            Item::Unsupported => Err(unsupported(None)),
        }
    }

    /// Lets `visit` read a list or a map, and checks that it has read all parts.
    #[inline]
    fn parts<T>(
        &mut self,
        left: Left,
        names: &'static [Name],
        visit: impl FnOnce(&mut Parts<'_, 'de>) -> Result<T>,
    ) -> Result<T> {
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

    /// Reads the next item as the text of a `RawValue`.
    #[cold]
    fn raw(&mut self) -> Result<String> {
        self.peek()?;
        let (mut ahead, mut text) = (self.input, String::new());
        self.notes.markers += usize::from(ahead.marker().is_some());
        json::print(&mut self.input, MAX_LEVELS, &mut text)?;
        Ok(text)
    }
}

/// What a type has asked for.
#[derive(Clone, Copy, PartialEq)]
enum Expected {
    Bool,
    Integer,
    Float,
    Text,
    Bytes,
    /// The name of a field or a variant.
    Name,
    /// A value that needs no conversion.
    Other,
    Any,
}

/// Declares methods that read their usual items directly, which is faster.
macro_rules! scalars {
    ($($($method:ident)+: $expected:ident, |$reader:ident, $visitor:ident, $first:ident| $arms:tt)*) => {$($(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $visitor: V) -> Result<V::Value> {
            let $reader = self;
            let $first = $reader.peek()?;
            $arms
            $reader.visit(Expected::$expected, $visitor)
        }
    )+)*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.peek()?;
        let at = self.input.at();
        match self.item_for(Expected::Any)? {
            Item::Bytes(bytes) if self.is_like_json(BYTE_STRINGS, at) => as_list(&bytes, visitor),
            Item::Tag(tag) => {
                self.input.skip()?;
                Opaque::visit(Some(tag), visitor)
            }
            Item::Unsupported => Opaque::visit(None, visitor),
            item => self.visit_item(item, visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        // A type can ignore the error too. Nothing can be read after it.
        self.input
            .skip()
            .inspect_err(|_| self.input.rest = &[UNSIGNED | INDEFINITE])?;
        visitor.visit_unit()
    }

    scalars! {
        deserialize_bool: Bool, |reader, visitor, first| {
            if matches!(first, FALSE | TRUE) {
                reader.input.eat(first);
                return visitor.visit_bool(first == TRUE);
            }
        }
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64: Integer, |reader, visitor, first| {
            if first & MAJOR == UNSIGNED {
                return visitor.visit_u64(reader.input.argument()?);
            }
            // The argument has at most 32 bits.
            if (NEGATIVE..NEGATIVE | 27).contains(&first) {
                return visitor.visit_i64(!(reader.input.argument()? as i64));
            }
        }
        deserialize_f32 deserialize_f64: Float, |reader, visitor, first| {
            match first {
                FLOAT_32 => return visitor.visit_f32(f32::from_bits(reader.input.argument()? as u32)),
                FLOAT_64 => return visitor.visit_f64(f64::from_bits(reader.input.argument()?)),
                _ => {}
            }
        }
        deserialize_str deserialize_string deserialize_char: Text, |reader, visitor, first| {
            if (TEXT..TEXT | INDEFINITE).contains(&first) {
                return visitor.visit_borrowed_str(utf8(reader.input.slice()?)?);
            }
        }
        deserialize_identifier: Name, |reader, visitor, first| {
            if (TEXT..TEXT | INDEFINITE).contains(&first) {
                return visitor.visit_borrowed_str(utf8(reader.input.slice()?)?);
            }
        }
        deserialize_bytes deserialize_byte_buf: Bytes, |reader, visitor, first| {
            if (BYTES..BYTES | INDEFINITE).contains(&first) {
                return visitor.visit_borrowed_bytes(reader.input.slice()?);
            }
        }
        deserialize_unit: Other, |reader, visitor, first| {
            if first == NULL {
                reader.input.eat(first);
                return visitor.visit_unit();
            }
        }
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.item_for(Expected::Integer)? {
            Item::Unsigned(number) => visitor.visit_u128(number),
            item => self.visit_item(item, visitor),
        }
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        const MAX: u128 = i128::MAX as u128;
        match self.item_for(Expected::Integer)? {
            Item::Unsigned(number @ ..=MAX) => visitor.visit_i128(number as i128),
            Item::Negative(number @ ..=MAX) => visitor.visit_i128(!(number as i128)),
            item => self.visit_item(item, visitor),
        }
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.peek()? {
            first @ (NULL | UNDEFINED) => {
                self.input.eat(first);
                return visitor.visit_none();
            }
            first if first == SOME[0] && self.input.is_at_some() => drop(self.input.argument()?),
            _ => {}
        }
        visitor.visit_some(self)
    }

    #[inline]
    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value> {
        self.deserialize_unit(visitor)
    }

    #[inline]
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: Name,
        visitor: V,
    ) -> Result<V::Value> {
        // `RawValue` asks for a newtype, and expects its marker.
        if name == RAW_MARKER {
            return visitor.visit_map(MapDeserializer::new(iter::once((name, self.raw()?))));
        }
        visitor.visit_newtype_struct(self)
    }

    #[inline]
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.peek()? & MAJOR == ARRAY {
            let left = self.input.open(ARRAY)?;
            return self.parts(left, &[], |parts| visitor.visit_seq(parts));
        }
        match self.item_for(Expected::Other)? {
            Item::Bytes(bytes) => as_list(&bytes, visitor),
            item => self.visit_item(item, visitor),
        }
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    #[inline]
    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: Name,
        _: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    #[inline]
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_struct("", &[], visitor)
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        names: &'static [Name],
        visitor: V,
    ) -> Result<V::Value> {
        if self.peek()? & MAJOR != MAP {
            return self.deserialize_seq(visitor);
        }
        let left = self.open_map()?;
        self.parts(left, names, |parts| visitor.visit_map(parts))
    }

    #[inline]
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: Name,
        variants: &'static [Name],
        visitor: V,
    ) -> Result<V::Value> {
        let first = self.peek()?;
        let name = if (TEXT..TEXT | INDEFINITE).contains(&first) {
            Cow::Borrowed(utf8(self.input.slice()?)?)
        } else if first & MAJOR == MAP {
            let left = self.open_map()?;
            let mut likely = variants.chunks(1).take(MAX_COMPARED_VARIANTS);
            let names = likely.find(|name| after_name(self.input.rest, name[0]).is_some());
            return self.parts(left, names.unwrap_or_default(), |parts| {
                visitor.visit_enum(MapAccessDeserializer::new(parts))
            });
        } else if let Item::Text(name) = self.item_for(Expected::Text)? {
            name
        } else {
            return Err(no_variant(&visitor));
        };
        visitor.visit_enum(CowStrDeserializer::new(name))
    }
}

/// The rest of a list or a map.
struct Parts<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: Left,
    /// The fields of a struct that probably follow.
    names: &'static [Name],
}

impl Parts<'_, '_> {
    #[inline]
    fn has_next(&mut self) -> bool {
        self.reader.input.has_next(&mut self.left)
    }

    /// Reads the name of the next field if it comes in the order of the declaration. That is faster than a check of its UTF-8.
    #[inline]
    fn expected_name(&mut self) -> Option<Name> {
        let (name, names) = self.names.split_first()?;
        self.reader.input.rest = after_name(self.reader.input.rest, name)?;
        self.names = names;
        Some(name)
    }
}

/// Returns the rest of `bytes`, if they begin with this name.
#[inline]
fn after_name(bytes: &[u8], name: Name) -> Option<&[u8]> {
    let rest = match bytes {
        [first, rest @ ..] if name.len() < 24 && *first == TEXT | name.len() as u8 => rest,
        [first, len, rest @ ..] if *first == TEXT | 24 && usize::from(*len) == name.len() => rest,
        _ => return None,
    };
    let (sent, rest) = rest.split_at_checked(name.len())?;
    // Names are too short to pay for a call of `memcmp`.
    iter::zip(sent, name.as_bytes())
        .all(|(sent, own)| sent == own)
        .then_some(rest)
}

/// Number of variants whose names are tried before the UTF-8 of a name is checked.
const MAX_COMPARED_VARIANTS: usize = 8;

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
        self.reader.input.peek()?;
        self.reader.key_at = self.reader.input.at();
        seed.deserialize(&mut *self.reader).map(Some)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.reader)
    }
}

/// Stands for an item that serde cannot represent, as this number of newtypes around `()`. The buffer of serde takes it, so that an unknown
/// field can hold any item. A type that reads it from there fails.
struct Opaque(u8);

impl Opaque {
    fn visit<'de, V: Visitor<'de>>(tag: Option<u64>, visitor: V) -> Result<V::Value> {
        Self(3)
            .deserialize_any(visitor)
            .map_err(|_| unsupported(tag))
    }
}

impl<'de> Deserializer<'de> for Opaque {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.0.checked_sub(1) {
            Some(inner) => visitor.visit_newtype_struct(Self(inner)),
            None => visitor.visit_unit(),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq
        tuple tuple_struct map struct enum identifier ignored_any
    }
}

/// Visits bytes as the list of numbers that they are in JSON.
fn as_list<'de, V: Visitor<'de>>(bytes: &[u8], visitor: V) -> Result<V::Value> {
    SeqDeserializer::new(bytes.iter().copied().map(Byte)).deserialize_any(visitor)
}

/// One number of such a list.
struct Byte(u8);

impl IntoDeserializer<'_, DecodeError> for Byte {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Byte {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_u64(self.0.into())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: Name,
        visitor: V,
    ) -> Result<V::Value> {
        if name == RAW_MARKER {
            return visitor.visit_map(MapDeserializer::new(iter::once((name, self.0.to_string()))));
        }
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map
        struct enum identifier ignored_any
    }
}

#[cold]
fn invalid_key(key: &str) -> DecodeError {
    DecodeError::malformed(format!("the key {key:?} is not a valid number or boolean"))
}

#[cold]
fn no_variant(expected: &dyn serde::de::Expected) -> DecodeError {
    DecodeError::malformed(format!(
        "expected {expected} as a name or a map with one entry"
    ))
}

#[cold]
fn unsupported(tag: Option<u64>) -> DecodeError {
    DecodeError::malformed(match tag {
        Some(tag) => format!("the tag {tag} is not supported: send the value as JSON would"),
        None => "an unassigned simple value, or a number of more than 128 bits, is not supported"
            .to_owned(),
    })
}
