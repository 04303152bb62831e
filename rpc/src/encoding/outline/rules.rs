//! The rules for two declarations of a field or a variant. Servers and `blixard-rpc-schema` both use them.

use std::fmt;

use prost_types::{
    FieldDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

/// The place of a field or a variant in another version of its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counterpart<M> {
    /// This member has the same name and number.
    Same(M),
    /// This member has the name and another number, so the value arrives under another name or is lost.
    Moved(M),
    /// This member has the number, and none has the name.
    Renamed(M),
    /// No member has the name or the number.
    Removed,
}

impl<M> Counterpart<M> {
    /// Finds the counterpart among the `members` of the other version. `key` returns the name and the number of a member.
    pub fn of<N: PartialEq>(
        member: M,
        members: impl IntoIterator<Item = M>,
        key: impl Fn(&M) -> (N, i32),
    ) -> Self {
        let ((name, number), mut found) = (key(&member), Self::Removed);
        for other in members {
            let key = key(&other);
            match (key.0 == name, key.1 == number, &found) {
                (true, true, _) => return Self::Same(other),
                (true, false, _) => found = Self::Moved(other),
                (false, true, Self::Removed) => found = Self::Renamed(other),
                _ => {}
            }
        }
        found
    }
}

/// The way in which the number of a field was chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Chosen {
    Neither,
    /// A tag on either side accepts a number in place of an enum or a `bool`.
    Tagged,
    /// A side comes from a `.proto` file, so that only the rules of protobuf apply.
    Imported,
}

/// The type of a field, as far as it affects the bytes and their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldKind {
    /// Number of values.
    pub cardinality: Cardinality,
    /// Type of the values.
    pub value: ValueKind,
}

/// The number of values in a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cardinality {
    /// One value.
    One,
    /// One value or none.
    Optional,
    /// A list.
    List,
    /// A list whose reader drops the duplicates and the order.
    Set,
    /// A map with keys of this type.
    Map(ValueKind),
    /// One value, which excludes the other fields of a `oneof`.
    Variant,
}

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueKind {
    /// Type in protobuf.
    pub proto: Type,
    /// Properties of the Rust type that protobuf does not express.
    pub nature: Nature,
    /// Index of the declaration of a message or an enum, in an outline.
    pub declaration: usize,
}

/// The properties of a Rust type that decide whether it misreads another type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nature {
    /// Follows protobuf: zero is not sent, and a number that is too large is truncated.
    Protobuf,
    /// Zero is not sent, and a number that is too large is an error.
    Checked,
    /// Each value is sent, and a missing value is empty.
    Defaulted,
    /// Each value is sent, and a missing value is an error.
    Required,
    /// The content of a `Json<T>`.
    Json,
    /// Each value is sent, and a missing value becomes the nil UUID.
    Uuid,
    /// An array of this many bytes, which is not sent if all of them are zero.
    Array(u32),
    /// A number as text. Each value is sent, and a missing value is zero.
    Digits,
}

/// A difference between the declaration of a writer and that of a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The wire formats of these two types differ.
    Wire(Type, Type),
    /// One type has 32 bits, and the other 64.
    Width,
    /// One type is signed, and the other is not.
    Sign,
    /// One type is `bool`, and the other a number.
    Bool,
    /// One type is an enum, and the other `int32`.
    EnumAsNumber,
    /// One type is an enum, and the other a number of another range.
    EnumRange,
    /// One type is `string`, and the other `bytes`.
    Utf8,
    /// The values have the same wire format and another meaning.
    Meaning,
    /// The writer omits an empty value, and the reader replaces it with another.
    Empty,
    /// One field is a list of this type, and the other a single value.
    List(Type),
    /// The writer has a list, and the reader a set.
    Set,
    /// One field is a map, and the other is not.
    Map,
    /// One field is optional, and the other is not.
    Presence,
}

impl FieldKind {
    /// Returns the kind of a field of a `.proto` file. `entry` has the key and the value if the field is a map.
    #[must_use]
    pub fn of(field: &FieldDescriptorProto, entry: Option<&[FieldDescriptorProto]>) -> Self {
        let cardinality = match entry {
            Some([key, value]) => {
                return Self {
                    cardinality: Cardinality::Map(ValueKind::of(key.r#type())),
                    value: ValueKind::of(value.r#type()),
                };
            }
            _ if field.label() == Label::Repeated => Cardinality::List,
            // Fields that contain a message are always optional.
            _ if field.proto3_optional() || field.r#type() == Type::Message => {
                Cardinality::Optional
            }
            _ if field.oneof_index.is_some() => Cardinality::Variant,
            _ => Cardinality::One,
        };
        let value = ValueKind::of(field.r#type());
        Self { cardinality, value }
    }

    /// Returns the difference in the number of values.
    #[must_use]
    pub fn cardinality_change(self, reader: Self) -> Option<Change> {
        use Cardinality::{List, Map, One, Optional, Set};
        match (self.cardinality, reader.cardinality) {
            (Map(_), Map(_)) | (List | Set, List) | (Set, Set) => None,
            (List, Set) => Some(Change::Set),
            (Map(_), _) | (_, Map(_)) => Some(Change::Map),
            (List | Set, _) | (_, List | Set) => Some(Change::List(self.value.proto)),
            (One, Optional) | (Optional, One) => Some(Change::Presence),
            _ => None,
        }
    }

    /// Returns the change through which `reader` could take a value of this field for another value.
    /// Changes that the reader notices itself fail only the calls with such a value.
    pub(super) fn misread(self, reader: Self, chosen: Chosen) -> Option<Change> {
        let presence = || match self.cardinality {
            // The writer omits zero, which the reader takes for `None`.
            Cardinality::One => self.value.omits_zero(),
            // The reader takes `None` for its default.
            _ => reader.value.nature != Nature::Required,
        };
        let omitted = |written: ValueKind, read| {
            written
                .misread_empty(read)
                .filter(|_| chosen != Chosen::Imported)
        };
        let part = match (self.cardinality, reader.cardinality) {
            (Cardinality::Map(written), Cardinality::Map(read)) => written
                .misread(read, chosen)
                .or_else(|| omitted(written, read))
                .or_else(|| omitted(self.value, reader.value)),
            (Cardinality::One, Cardinality::One) => omitted(self.value, reader.value),
            _ => None,
        };
        let cardinality = self.cardinality_change(reader);
        self.value
            .misread(reader.value, chosen)
            .or(part)
            .or_else(|| {
                cardinality.filter(|it| match it {
                    Change::Presence => chosen != Chosen::Imported && presence(),
                    Change::Set => chosen != Chosen::Imported,
                    _ => true,
                })
            })
    }
}

impl ValueKind {
    /// Returns the kind of a value of a `.proto` file.
    #[must_use]
    pub const fn of(proto: Type) -> Self {
        Self {
            proto,
            nature: Nature::Protobuf,
            declaration: 0,
        }
    }

    /// Returns the difference between the types in protobuf. Messages and enums are compared by their members.
    #[must_use]
    pub fn change(self, reader: Self) -> Option<Change> {
        use Type::{Bool, Bytes, Enum, Int32, String};
        let (written, read) = (self.proto, reader.proto);
        Some(match (written, read) {
            _ if written == read => return None,
            _ if wire(written) != wire(read) => Change::Wire(written, read),
            (Bool, _) | (_, Bool) => Change::Bool,
            (Enum, Int32) | (Int32, Enum) => Change::EnumAsNumber,
            (Enum, _) | (_, Enum) => Change::EnumRange,
            (Bytes, String) | (String, Bytes) => Change::Utf8,
            _ if range(written).0 == range(read).0 => Change::Sign,
            _ => Change::Width,
        })
    }

    fn misread(self, reader: Self, chosen: Chosen) -> Option<Change> {
        let content = |it: Self| [Nature::Json, Nature::Digits].map(|of| it.nature == of);
        match self.change(reader) {
            Some(Change::EnumAsNumber | Change::EnumRange) if chosen == Chosen::Neither => {
                Some(Change::Meaning)
            }
            Some(Change::EnumAsNumber) => None,
            Some(Change::Bool) if chosen != Chosen::Neither && self.proto == Type::Bool => None,
            Some(change @ (Change::Width | Change::Sign | Change::EnumRange)) => {
                let ((bits, is_signed), (read_bits, reads_signed)) =
                    (range(self.proto), range(reader.proto));
                let fits = bits < read_bits && (reads_signed || !is_signed);
                // On the wire, a negative number equals a `uint64` from 2^63 on, so no reader can notice that.
                let is_ambiguous =
                    is_signed != reads_signed && [self.proto, reader.proto].contains(&Type::Uint64);
                let is_noticed =
                    matches!(reader.nature, Nature::Checked | Nature::Required) && !is_ambiguous;
                let change = if is_ambiguous { Change::Sign } else { change };
                (!fits && !is_noticed).then_some(change)
            }
            // The text of an identifier is not its bytes.
            Some(Change::Utf8)
                if chosen != Chosen::Imported
                    && matches!(self.nature, Nature::Uuid | Nature::Required) =>
            {
                Some(Change::Meaning)
            }
            None | Some(Change::Utf8) => (chosen != Chosen::Imported
                && content(self) != content(reader))
            .then_some(Change::Meaning),
            change => change,
        }
    }

    /// Compares the value that the writer omits with the one that the reader assumes.
    fn misread_empty(self, reader: Self) -> Option<Change> {
        let differs = match (self.nature, reader.nature) {
            (_, Nature::Required) => false,
            (Nature::Array(_), _) | (_, Nature::Array(_) | Nature::Uuid | Nature::Digits) => {
                self.nature != reader.nature
            }
            _ => false,
        };
        // An entry of a map also omits an empty value that a field would contain.
        let can_be_empty = self.omits_zero() || self.nature == Nature::Defaulted;
        (differs && can_be_empty).then_some(Change::Empty)
    }

    /// Returns whether the value is a message or an enum.
    pub(crate) const fn is_declared(self) -> bool {
        matches!(self.proto, Type::Message | Type::Group | Type::Enum)
    }

    fn omits_zero(self) -> bool {
        self.proto != Type::Message
            && matches!(
                self.nature,
                Nature::Protobuf | Nature::Checked | Nature::Array(_)
            )
    }
}

impl Nature {
    /// The natures by their codes. `Array` and `Digits` share the code after these, because their types in protobuf differ.
    ///
    /// Code 5 is reserved. It marked values in postcard, which could be misread, so an outline that contains it is refused.
    pub(super) const BY_CODE: [Option<Self>; 7] = [
        Some(Self::Protobuf),
        Some(Self::Checked),
        Some(Self::Defaulted),
        Some(Self::Required),
        Some(Self::Json),
        None,
        Some(Self::Uuid),
    ];
}

/// Describes the effect of the change.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Self::Wire(one, other) => {
                let (one, other) = (wire(one), wire(other));
                return write!(f, "the wire formats differ ({one} and {other}): peers with the other type skip the field or reject the message");
            }
            Self::Width => "the wire format is the same, and values in the range of both types are read correctly; but numbers that do not fit in 32 bits are truncated by the side with the smaller type, or rejected if they are outside of the range of a type of blixard-rpc",
            Self::Sign => "the wire format is the same, and values in the range of both types are read correctly; but negative numbers and very large numbers are confused with each other, and values outside of the range of one type are read as other values",
            Self::Bool => "the wire format is the same, but every number except 0 is read as true, and true as 1",
            Self::EnumAsNumber => "the bytes are the same, but JSON contains the name of a value where the other side expects a number",
            Self::EnumRange => "the wire format is the same, but values of an enum are signed 32-bit numbers",
            Self::Utf8 => "the wire format is the same, but peers that expect a string reject data that is not UTF-8, and JSON contains bytes as base64",
            Self::Meaning => "the wire format is the same, but the values have another meaning",
            Self::Empty => "an empty value or an array of zeros is not sent, and the other type has another default",
            Self::List(Type::String | Type::Bytes | Type::Message | Type::Group) => "peers that expect a single value read only the last value of the list",
            Self::List(_) => "a list is encoded in one piece: peers that expect a single value skip the field or reject the message",
            Self::Set => "a set drops the duplicates and the order of a list",
            Self::Map => "map entries are messages with a key and a value, which peers with the other schema do not send or do not expect",
            Self::Presence => "a zero or empty value cannot be distinguished from an unset field",
        })
    }
}

/// Returns the name of a type in a `.proto` file.
#[must_use]
pub const fn type_name(of: Type) -> &'static str {
    match of {
        Type::Double => "double",
        Type::Float => "float",
        Type::Int64 => "int64",
        Type::Uint64 => "uint64",
        Type::Int32 => "int32",
        Type::Fixed64 => "fixed64",
        Type::Fixed32 => "fixed32",
        Type::Bool => "bool",
        Type::String => "string",
        Type::Bytes => "bytes",
        Type::Uint32 => "uint32",
        Type::Sfixed32 => "sfixed32",
        Type::Sfixed64 => "sfixed64",
        Type::Sint32 => "sint32",
        Type::Sint64 => "sint64",
        Type::Message => "message",
        Type::Group => "group",
        Type::Enum => "enum",
    }
}

/// Returns whether protobuf allows this type as the key of a `map`.
pub(crate) const fn is_key(of: Type) -> bool {
    !matches!(
        of,
        Type::Bytes | Type::Double | Type::Enum | Type::Float | Type::Message
    )
}

/// Returns the wire format of a type.
const fn wire(of: Type) -> &'static str {
    match of {
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => {
            "varint"
        }
        Type::Sint32 | Type::Sint64 => "zigzag varint",
        Type::Fixed32 | Type::Sfixed32 => "fixed 32 bits",
        Type::Fixed64 | Type::Sfixed64 => "fixed 64 bits",
        Type::Float => "a float of 32 bits",
        Type::Double => "a float of 64 bits",
        Type::String | Type::Bytes => "bytes with a length",
        Type::Message => "a message",
        Type::Group => "a group",
    }
}

/// Returns the number of bits of an integer, and whether it is signed.
const fn range(of: Type) -> (u8, bool) {
    match of {
        Type::Int32 | Type::Sint32 | Type::Sfixed32 | Type::Enum => (32, true),
        Type::Uint32 | Type::Fixed32 => (32, false),
        Type::Uint64 | Type::Fixed64 => (64, false),
        _ => (64, true),
    }
}
