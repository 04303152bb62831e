//! The form in which a client sends an [`Outline`]. PROTOCOL.md draws it.
//!
//! The structure contains names as hashes, so that large schemas fit into a header. The texts of the
//! names follow the structure as far as there is room.
//!
//! Each server must be able to decode the outline of a later release, and to verify its id. The differences
//! that members allow, and the names of the members of a `.proto` file, are therefore entries in the list
//! of removed names, where a server that does not know them ignores them.

use std::{
    collections::{BTreeMap, HashSet},
    mem,
};

use prost::encoding::{decode_varint, encode_varint};
use prost_types::field_descriptor_proto::Type;
use uuid::Uuid;

use super::{
    allowed::Allowed,
    model::{Declaration, Form, Member, Name, Numbering, Outline},
    rules::{Cardinality, FieldKind, Nature, ValueKind},
};

/// An encoded outline.
pub(crate) struct Encoded {
    pub(crate) bytes: Vec<u8>,
    /// Length of the part before the texts.
    pub(crate) structure_bytes: usize,
}

impl Outline {
    pub(crate) fn encode(&self) -> Encoded {
        let mut out = Writer::default();
        out.number(self.types.len());
        out.number(self.request);
        out.number(self.response);
        out.list(&self.errors, |out, (name, declaration)| {
            out.bytes.extend(name.0);
            out.number(*declaration);
        });
        for declaration in &self.types {
            out.declaration(declaration);
        }
        let Writer { mut bytes, names } = out;
        let (structure_bytes, mut seen) = (bytes.len(), HashSet::new());
        for (declaration, number) in &self.serde_options {
            bytes.extend(format!("{declaration}?{number} ").bytes());
        }
        let names = names.iter().filter(|it| seen.insert(**it));
        for text in names.filter_map(|it| self.texts.get(it)) {
            if is_name(text) && bytes.len() + text.len() < NAMED_BYTES {
                bytes.extend([text.as_bytes(), b" "].concat());
            }
        }
        Encoded {
            bytes,
            structure_bytes,
        }
    }

    /// Returns the outline of a peer with the length of its structure, or `None` if the bytes are malformed.
    /// All indexes of the outline are valid.
    pub(crate) fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let mut input = Reader {
            rest: Some(bytes).filter(|it| it.len() <= MAX_OUTLINE_BYTES)?,
            types: 0,
        };
        input.types = input.number()?;
        let mut outline = Self {
            request: input.index()?,
            response: input.index()?,
            errors: input.list(|it| Some((it.name()?, it.index()?)))?,
            types: (0..input.types)
                .map(|_| input.declaration())
                .collect::<Option<_>>()?,
            ..Self::default()
        };
        let texts = str::from_utf8(input.rest).unwrap_or_default();
        for text in texts.split(' ') {
            if let Some((declaration, number)) = text.split_once('?') {
                let option = declaration.parse().ok().zip(number.parse().ok());
                outline.serde_options.extend(option);
            } else if is_name(text) {
                outline.imported_name(text);
            }
        }
        Some((outline, bytes.len() - input.rest.len()))
    }
}

/// Returns the hash by which peers recognise these bytes.
pub(crate) fn identify(bytes: &[u8]) -> [u8; 8] {
    let hash = Uuid::new_v5(&Uuid::nil(), bytes).into_bytes();
    // The other bytes contain the version and the variant of the UUID.
    [0, 1, 2, 3, 4, 5, 14, 15].map(|at| hash[at])
}

#[derive(Default)]
struct Writer {
    bytes: Vec<u8>,
    /// The names in `bytes`, in their order.
    names: Vec<Name>,
}

impl Writer {
    fn declaration(&mut self, declaration: &Declaration) {
        self.bytes.push(declaration.form as u8);
        self.name(declaration.name);
        let is_named = |it: &Member| it.name != Name::default();
        if declaration.form == Form::Imported && declaration.members.iter().all(is_named) {
            self.list(&declaration.members, |out, member| out.name(member.name));
        } else {
            let words = [&declaration.gated[..], &words(&declaration.allowed)].concat();
            self.list(&words, |out, word| out.bytes.extend(word.0));
        }
        let mut next = 1;
        self.list(&declaration.members, |out, member| {
            out.member(declaration.form, member, member.number != next);
            next = member.number.wrapping_add(1);
        });
    }

    fn member(&mut self, form: Form, member: &Member, has_number: bool) {
        let cardinality = match member.kind.map(|it| it.cardinality) {
            None => 0,
            Some(Cardinality::One) => 1,
            Some(Cardinality::Optional) => 2,
            Some(Cardinality::List) => 3,
            Some(Cardinality::Map(_)) => 4,
            Some(Cardinality::Variant) => 5,
            Some(Cardinality::Set) => 6,
        };
        self.bytes
            .push(cardinality << 3 | u8::from(has_number) << 2 | member.numbering as u8);
        if has_number {
            self.number(member.number as u32 as usize);
        }
        if form.compares_name(member.numbering) {
            self.name(member.name);
        }
        if let Some(kind) = member.kind {
            if let Cardinality::Map(key) = kind.cardinality {
                self.value(key);
            }
            self.value(kind.value);
        }
    }

    fn value(&mut self, value: ValueKind) {
        let nature = Nature::BY_CODE
            .iter()
            .take_while(|it| **it != Some(value.nature));
        self.bytes
            .push((nature.count() as u8) << 5 | value.proto as u8);
        if let Nature::Array(length) = value.nature {
            self.number(length as usize);
        }
        if value.is_declared() {
            self.number(value.declaration);
        }
    }

    fn list<T>(&mut self, items: &[T], mut write: impl FnMut(&mut Self, &T)) {
        self.number(items.len());
        items.iter().for_each(|it| write(self, it));
    }

    fn name(&mut self, name: Name) {
        self.bytes.extend(name.0);
        self.names.push(name);
    }

    fn number(&mut self, number: usize) {
        encode_varint(number as u64, &mut self.bytes);
    }
}

/// Each item of a list takes at least one byte, so the length of the input limits the memory.
struct Reader<'a> {
    rest: &'a [u8],
    /// Number of declarations.
    types: usize,
}

impl Reader<'_> {
    fn declaration(&mut self) -> Option<Declaration> {
        let mut next = 1;
        let form = *Form::ALL.get(usize::from(self.byte()?))?;
        let (name, words) = (self.name()?, self.list(Self::name)?);
        let mut parts = words.splitn(2, |it| *it == SEPARATOR);
        let mut declaration = Declaration {
            form,
            name,
            gated: parts.next()?.to_vec(),
            allowed: allowed(parts.next().unwrap_or_default())?,
            members: self.list(|input| {
                let member = input.member(form, next)?;
                next = member.number.wrapping_add(1);
                Some(member)
            })?,
        };
        if form == Form::Imported {
            // A writer names all members or none, and states no differences beside the names.
            let names = mem::take(&mut declaration.gated);
            let names = names.get(..declaration.members.len());
            if let Some(names) = names.filter(|it| !it.contains(&Name::default())) {
                declaration.allowed.clear();
                for (member, name) in declaration.members.iter_mut().zip(names) {
                    member.name = *name;
                }
            }
        }
        let is_sorted = declaration.members.is_sorted_by(|a, b| a.number < b.number);
        is_sorted.then_some(declaration)
    }

    fn member(&mut self, form: Form, next: i32) -> Option<Member> {
        let head = self.byte()?;
        let numbering = *Numbering::ALL.get(usize::from(head & 3))?;
        let number = match head & 4 {
            0 => next,
            _ => u32::try_from(self.number()?).ok()? as i32,
        };
        let name = if form.compares_name(numbering) {
            self.name()?
        } else {
            Name::default()
        };
        let cardinality = match head >> 3 {
            0 => None,
            1 => Some(Cardinality::One),
            2 => Some(Cardinality::Optional),
            3 => Some(Cardinality::List),
            4 => Some(Cardinality::Map(self.value()?)),
            5 => Some(Cardinality::Variant),
            6 => Some(Cardinality::Set),
            _ => return None,
        };
        let kind = match cardinality {
            Some(cardinality) => Some(FieldKind {
                cardinality,
                value: self.value()?,
            }),
            None => None,
        };
        Some(Member {
            number,
            numbering,
            name,
            kind,
        })
    }

    fn value(&mut self) -> Option<ValueKind> {
        let byte = self.byte()?;
        let mut value = ValueKind::of(Type::try_from(i32::from(byte & 31)).ok()?);
        value.nature = match Nature::BY_CODE.get(usize::from(byte >> 5)) {
            Some(nature) => (*nature)?,
            None if value.proto == Type::String => Nature::Digits,
            None => Nature::Array(self.number()?.try_into().ok()?),
        };
        if value.is_declared() {
            value.declaration = self.index()?;
        }
        Some(value)
    }

    fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (0..self.number()?).map(|_| read(self)).collect()
    }

    fn index(&mut self) -> Option<usize> {
        self.number().filter(|it| *it < self.types)
    }

    fn number(&mut self) -> Option<usize> {
        decode_varint(&mut self.rest).ok()?.try_into().ok()
    }

    fn name(&mut self) -> Option<Name> {
        self.rest.split_off(..4)?.try_into().ok().map(Name)
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }
}

/// Returns the separator, followed by a number and a word for each difference that a member allows.
fn words(allowed: &BTreeMap<i32, Allowed<Name>>) -> Vec<Name> {
    let mut words = Vec::from_iter((!allowed.is_empty()).then_some(SEPARATOR));
    for (number, it) in allowed {
        let flags = [
            it.may_be_missing.then_some(MAY_BE_MISSING),
            it.may_be_ignored.then_some(MAY_BE_IGNORED),
        ];
        let names = it.former_names.iter().map(|it| inverted(*it));
        for word in flags.into_iter().flatten().chain(names) {
            words.extend([Name(number.to_be_bytes()), word]);
        }
    }
    words
}

/// Reads the [`words`] after the separator.
fn allowed(words: &[Name]) -> Option<BTreeMap<i32, Allowed<Name>>> {
    let mut allowed = BTreeMap::<_, Allowed<_>>::new();
    for pair in words.chunks(2) {
        let member = allowed.entry(i32::from_be_bytes(pair[0].0)).or_default();
        match *pair.get(1)? {
            MAY_BE_MISSING => member.may_be_missing = true,
            MAY_BE_IGNORED => member.may_be_ignored = true,
            word => member.former_names.push(inverted(word)),
        }
    }
    Some(allowed)
}

/// A former name must not pass for a removed one.
fn inverted(name: Name) -> Name {
    Name(name.0.map(|byte| !byte))
}

const SEPARATOR: Name = Name([0xff; 4]);
const MAY_BE_MISSING: Name = Name([0, 0, 0, 1]);
const MAY_BE_IGNORED: Name = Name([0, 0, 0, 2]);

/// Returns whether a text may appear as a name in errors and logs.
fn is_name(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.".contains(&byte);
    (1..=MAX_NAME_BYTES).contains(&text.len()) && text.bytes().all(is_plain)
}

/// Maximum size of the outline of one method, which is enough for about 3,000 fields. The headers
/// of a gRPC call have less room.
pub(crate) const MAX_OUTLINE_BYTES: usize = 20 << 10;

/// Size up to which an outline is filled with the texts of its names. HTTP/2 sends a header of this
/// size only once for each connection.
pub(crate) const NAMED_BYTES: usize = 1536;

/// Maximum length of the text of a name.
const MAX_NAME_BYTES: usize = 80;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn natures_keep_their_codes_and_the_reserved_one_is_refused() {
        for (code, nature) in [
            (0, Some(Nature::Protobuf)),
            (4, Some(Nature::Json)),
            (5, None),
            (6, Some(Nature::Uuid)),
            (7, Some(Nature::Digits)),
        ] {
            let rest = &[code << 5 | Type::String as u8];
            let value = Reader { rest, types: 0 }.value();
            assert_eq!(value.map(|value| value.nature), nature, "{code}");
            if let Some(value) = value {
                let mut writer = Writer::default();
                writer.value(value);
                assert_eq!(writer.bytes, rest);
            }
        }
    }
}
