//! [`Outline`]: the types of one method, without their comments.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{allowed::Allowed, rules::FieldKind};

/// The types that a call of one method can carry. Other fields refer to a type by its index in `types`.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Outline {
    pub(crate) request: usize,
    pub(crate) response: usize,
    /// Details of typed errors, each with its full name in protobuf.
    pub(crate) errors: Vec<(Name, usize)>,
    pub(crate) types: Vec<Declaration>,
    /// Index of the declaration and number of each field that is an `Option` within CBOR. The id of the outline does not cover them.
    pub(crate) serde_options: BTreeSet<(usize, i32)>,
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
    /// The members that allow differences between versions, by their numbers.
    pub(crate) allowed: BTreeMap<i32, Allowed<Name>>,
}

impl Declaration {
    pub(crate) fn member(&self, number: i32) -> Option<&Member> {
        let at = self.members.binary_search_by_key(&number, |it| it.number);
        at.ok().map(|at| &self.members[at])
    }

    /// Returns the differences that the member with this number allows.
    pub(crate) fn allows(&self, number: i32) -> &Allowed<Name> {
        static NOTHING: Allowed<Name> = Allowed {
            may_be_missing: false,
            may_be_ignored: false,
            former_names: Vec::new(),
        };
        self.allowed.get(&number).unwrap_or(&NOTHING)
    }

    /// Returns whether the message holds the value of a serde type.
    pub(crate) fn is_cbor(&self) -> bool {
        self.form == Form::Standard && self.name == Name::of("CborValue")
    }

    /// Returns whether this is a wrapper of protobuf, such as `StringValue`, whose field has no meaningful name.
    pub(super) fn is_wrapper(&self) -> bool {
        let kinds = "Double Float Int64 UInt64 Int32 UInt32 Bool String Bytes".split(' ');
        kinds
            .map(|kind| Name::of(&format!("{kind}Value")))
            .any(|name| name == self.name)
    }

    /// Returns whether the rules of protobuf for missing and unknown fields are the contract of this type.
    pub(super) fn follows_protobuf(&self) -> bool {
        match self.form {
            Form::Unknown => true,
            // `Empty` stands for `()`, for a method without arguments and for a variant without data.
            Form::Imported => !self.members.is_empty() || self.name != Name::of("Empty"),
            _ => false,
        }
    }
}

/// The kind of a declaration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Form {
    /// A type that nothing describes, or for which an outline has no room. It is not compared.
    #[default]
    Unknown,
    /// A struct, the arguments of a method, or the fields of a variant.
    Struct,
    /// An enum with data.
    Choice,
    /// An enum without data.
    Numbers,
    /// A message or an enum of a `.proto` file.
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
    /// The default if a peer has not sent the name. A member of a `.proto` file has an [imported name](Outline::imported_name).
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
