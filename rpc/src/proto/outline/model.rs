//! [`Outline`]: the types of one method, without their comments.

use std::collections::HashMap;

use super::rules::FieldKind;

/// The types that a call of one method can carry. Other fields refer to a type by its index in `types`.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Outline {
    pub(crate) request: usize,
    pub(crate) response: usize,
    /// Details of typed errors, each with its full name in protobuf.
    pub(crate) errors: Vec<(Name, usize)>,
    pub(crate) types: Vec<Declaration>,
    /// Texts of the names, for error messages. A peer may omit any of them.
    pub(crate) texts: HashMap<Name, String>,
}

impl Outline {
    /// Returns the name with this text, and remembers the text.
    pub(crate) fn name(&mut self, text: &str) -> Name {
        let name = Name::of(text);
        self.texts.entry(name).or_insert_with(|| text.to_owned());
        name
    }
}

/// A message or an enum.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Declaration {
    pub(crate) form: Form,
    /// Name without the package.
    pub(crate) name: Name,
    /// Ordered by their numbers, which are unique.
    pub(crate) members: Vec<Member>,
    /// Members that the source declares, but that `#[cfg]` or `#[not_sent]` has removed from this build.
    pub(crate) gated: Vec<Name>,
}

impl Declaration {
    pub(crate) fn member(&self, number: i32) -> Option<&Member> {
        let at = self.members.binary_search_by_key(&number, |it| it.number);
        at.ok().map(|at| &self.members[at])
    }
}

/// The kind of a declaration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Form {
    /// A type of prost whose `.proto` file is unknown. It is not compared.
    #[default]
    Unknown,
    /// A struct, the arguments of a method, or the fields of a variant.
    Struct,
    /// An enum with data.
    Choice,
    /// An enum without data.
    Numbers,
    /// A message of a `.proto` file.
    Imported,
    /// `Duration` or `Timestamp`, which have the same fields and another meaning.
    Time,
    /// A tuple, or a struct or a variant whose fields have no names.
    Tuple,
    /// A range or a value in CBOR, whose name gives the fields their meaning.
    Standard,
}

impl Form {
    /// Returns whether a member with this numbering has a name that a Rust programmer has given it.
    pub(super) fn compares_name(self, numbering: Numbering) -> bool {
        !matches!(self, Self::Imported | Self::Time) && numbering != Numbering::Wrapped
    }

    pub(super) const ALL: [Self; 8] = [
        Self::Unknown,
        Self::Struct,
        Self::Choice,
        Self::Numbers,
        Self::Imported,
        Self::Time,
        Self::Tuple,
        Self::Standard,
    ];
}

/// A field or a variant.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Member {
    pub(crate) number: i32,
    pub(crate) numbering: Numbering,
    /// A peer sends only the names that [are compared](Form::compares_name).
    pub(crate) name: Name,
    /// `None` for the variants of an enum without data.
    pub(crate) kind: Option<FieldKind>,
}

/// The origin of a member's number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbering {
    /// `#[tag]`, a discriminant or a `.proto` file states the number.
    Chosen,
    /// The number follows from the order of the members.
    Order,
    /// The member is the only field of a message that the framework puts around a value.
    Wrapped,
}

impl Numbering {
    pub(super) const ALL: [Self; 3] = [Self::Chosen, Self::Order, Self::Wrapped];
}

/// The FNV-1a hash of a name. The default stands for a name that is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Name(pub(crate) [u8; 4]);

impl Name {
    pub(crate) fn of(text: &str) -> Self {
        let hash = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        });
        Self(hash.to_be_bytes())
    }
}
