//! [`Outline`]: the names of the fields and variants that a type accepts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The shapes of a type and of its parts. The first shape is that of the type itself. Members send and store outlines in postcard.
///
/// An outline can prove that a type lacks a name. It cannot prove that the type reads a value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Outline(pub(super) Vec<Shape>);

/// Each number is the position of a shape in the outline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Shape {
    /// A value without names, or one whose names serde does not reveal.
    Opaque,
    Struct(BTreeMap<String, usize>),
    Enum(BTreeMap<String, usize>),
    /// An enum with `#[serde(tag)]`: the name of the tag, and the names of the variants.
    Tagged(String, Vec<String>),
    Tuple(Vec<usize>),
    List(usize),
    /// A map, with the shape of its values.
    Map(usize),
}

impl Outline {
    /// Describes the first variant or set field of a stored value that the type lacks.
    pub(super) fn lacks(&self, stored: &[u8]) -> Option<String> {
        match self.walk(0, &mut Items(stored)) {
            Err(Stop::Unknown(kind, name)) => Some(format!("unknown {kind} `{name}`")),
            Ok(()) | Err(Stop::Malformed) => None,
        }
    }

    /// Consumes one value. The recursion follows the nesting of the value, which this program has written.
    fn walk<'a>(&self, shape: usize, items: &mut Items<'a>) -> Result<(), Stop<'a>> {
        let find = |names: &BTreeMap<String, usize>, kind, name| {
            names.get(name).copied().ok_or(Stop::Unknown(kind, name))
        };
        items.take_marks();
        let mut content = *items;
        match (self.0.get(shape), content.head()?) {
            (Some(Shape::Struct(fields)), (MAP, count)) => {
                for _ in 0..count {
                    let has_default = content.take_marks();
                    match find(fields, "field", content.text()?) {
                        Err(_) if has_default => content.skip()?,
                        field => self.walk(field?, &mut content)?,
                    }
                }
            }
            (Some(Shape::Enum(variants)), (TEXT, _)) => {
                return find(variants, "variant", items.text()?).map(drop);
            }
            (Some(Shape::Enum(variants)), (MAP, 1)) => {
                self.walk(find(variants, "variant", content.text()?)?, &mut content)?;
            }
            (Some(Shape::Tagged(tag, variants)), (MAP, 1..)) => {
                // serde writes the tag first.
                if content.text().is_ok_and(|it| it == tag)
                    && let Ok(name) = content.text()
                    && !variants.iter().any(|it| it == name)
                {
                    return Err(Stop::Unknown("variant", name));
                }
                return items.skip();
            }
            (Some(Shape::Tuple(parts)), (ARRAY, count)) if count == parts.len() => {
                for part in parts {
                    self.walk(*part, &mut content)?;
                }
            }
            (Some(Shape::List(element)), (ARRAY, count)) => {
                for _ in 0..count {
                    self.walk(*element, &mut content)?;
                }
            }
            (Some(Shape::Map(value)), (MAP, count)) => {
                for _ in 0..count {
                    content.skip()?;
                    self.walk(*value, &mut content)?;
                }
            }
            _ => return items.skip(),
        }
        *items = content;
        Ok(())
    }
}

enum Stop<'a> {
    Unknown(&'static str, &'a str),
    Malformed,
}

/// The rest of a stored value. This is CBOR with definite lengths, in which a tag marks each field that has its default value.
#[derive(Clone, Copy)]
struct Items<'a>(&'a [u8]);

impl<'a> Items<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], Stop<'a>> {
        self.0.split_off(..count).ok_or(Stop::Malformed)
    }

    fn take_marks(&mut self) -> bool {
        let before = self.0.len();
        while let Some(rest) = self.0.strip_prefix(&MARK) {
            self.0 = rest;
        }
        self.0.len() < before
    }

    /// Returns the major type and the argument of the next item (RFC 8949, section 3).
    fn head(&mut self) -> Result<(u8, usize), Stop<'a>> {
        let first = self.take(1)?[0];
        let argument = match first & 31 {
            short @ ..24 => usize::from(short),
            long @ 24..28 => {
                let bytes = self.take(1 << (long - 24))?.iter();
                bytes.fold(0, |number, byte| number << 8 | usize::from(*byte))
            }
            _ => return Err(Stop::Malformed),
        };
        Ok((first >> 5, argument))
    }

    fn text(&mut self) -> Result<&'a str, Stop<'a>> {
        let (TEXT, length) = self.head()? else {
            return Err(Stop::Malformed);
        };
        str::from_utf8(self.take(length)?).map_err(|_| Stop::Malformed)
    }

    fn skip(&mut self) -> Result<(), Stop<'a>> {
        let mut open = 1_usize;
        while open > 0 {
            let parts = match self.head()? {
                (BYTES | TEXT, length) => self.take(length).map(|_| 0)?,
                (ARRAY, count) => count,
                (MAP, count) => count.saturating_mul(2),
                (TAG, _) => 1,
                _ => 0,
            };
            open = (open - 1).saturating_add(parts);
        }
        Ok(())
    }
}

const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
/// Stands before a field that has its default value, and before a `Some` around `null`.
const MARK: [u8; 3] = [0xd9, 0xd9, 0xf7];
