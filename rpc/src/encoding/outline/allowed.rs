//! The rules for a member that only one version has, or that has another name. Servers and `blixard-rpc-schema` both use them.

use super::rules::Cardinality;

/// The differences between versions that the declaration of a field or a variant allows. `N` is the type of a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Allowed<N> {
    /// Whether the field has `#[empty_if_missing]`.
    pub may_be_missing: bool,
    /// Whether the field has `#[ignorable]`.
    pub may_be_ignored: bool,
    /// The names in `#[renamed_from(..)]`.
    pub former_names: Vec<N>,
}

impl<N: PartialEq> Allowed<N> {
    /// Judges a field of the reader that the writer's type lacks.
    #[must_use]
    pub fn if_missing(&self, cardinality: Cardinality) -> Option<Gap> {
        let is_optional = matches!(cardinality, Cardinality::Optional | Cardinality::Variant);
        (!is_optional && !self.may_be_missing).then_some(Gap::Missing)
    }

    /// Judges a field that is set in a request, and that the server's type lacks.
    #[must_use]
    pub fn if_unknown(&self) -> Option<Gap> {
        (!self.may_be_ignored).then_some(Gap::Unknown)
    }

    /// Judges two members with the same number, unless both sides state that number.
    #[must_use]
    pub fn if_paired([one, other]: [(&N, &Self); 2]) -> Option<Gap> {
        let is_same = one.0 == other.0
            || one.1.former_names.contains(other.0)
            || other.1.former_names.contains(one.0);
        (!is_same).then_some(Gap::Replaced)
    }
}

impl Allowed<String> {
    /// Returns the attributes as lines for the comment of a member in a `.proto` file.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let flags = [
            self.may_be_missing.then_some(MISSING),
            self.may_be_ignored.then_some(IGNORED),
        ];
        let names = self.former_names.iter();
        let names = names.map(|name| format!("{}{name}{}", RENAMED.0, RENAMED.1));
        flags.into_iter().flatten().map(str::to_owned).chain(names)
    }

    /// Reads the attributes in the comment of a member in a `.proto` file.
    #[must_use]
    pub fn of_comment(comment: &str) -> Self {
        let lines = || comment.lines().map(str::trim);
        let names = lines().filter_map(|it| it.strip_prefix(RENAMED.0)?.strip_suffix(RENAMED.1));
        Self {
            may_be_missing: lines().any(|it| it == MISSING),
            may_be_ignored: lines().any(|it| it == IGNORED),
            former_names: names.map(str::to_owned).collect(),
        }
    }
}

/// A difference between the members of two versions through which a value would be invented, dropped or taken for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// The reader has a field that the writer cannot send.
    Missing,
    /// The client has set a field that the server cannot read.
    Unknown,
    /// A number has two names.
    Replaced,
}

impl Gap {
    /// Describes what would happen to the value.
    #[must_use]
    pub const fn effect(self) -> &'static str {
        match self {
            Self::Missing => "the receiver would read a value that nobody has sent",
            Self::Unknown => "the field is set, and the handler would run without its value",
            Self::Replaced => "the names differ, so a value could arrive with another meaning",
        }
    }

    /// Describes the declaration that allows the difference.
    #[must_use]
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Missing => {
                "make the field an `Option`, or write `#[empty_if_missing]` before it if zero or an empty value is right for peers without it"
            }
            Self::Unknown => {
                "leave the field unset for servers without it, or write `#[ignorable]` before it if they may drop its value"
            }
            Self::Replaced => {
                "write `#[renamed_from(\"earlier name\")]` before an item that was renamed, and give a new item a new number"
            }
        }
    }
}

/// Trailing comment of the syntax in the descriptor of a file that describes Rust types. The `.proto` text has no trailing comments.
pub const FROM_RUST: &str = " Generated from Rust types.\n";

/// Trailing comment of a field that holds one message and is not an `Option`. Protobuf declares both alike.
pub const ALWAYS_SET: &str = " Always set.\n";

const MISSING: &str = "#[empty_if_missing]";
const IGNORED: &str = "#[ignorable]";
const RENAMED: (&str, &str) = ("#[renamed_from(\"", "\")]");
