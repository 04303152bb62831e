//! [`Place`]: a message within a type of prost, to whose decoder samples are sent.

use std::{collections::BTreeSet, fmt::Debug};

use bytes::Bytes;
use prost::{
    DecodeError,
    encoding::{WireType, encode_key, encode_varint},
};
use prost_types::field_descriptor_proto::Type;

/// A decoded message. Only `Debug` tells `int64`, `uint64` and `sint64` apart, because each of them encodes the bytes that it has read.
pub(super) trait Decoded: prost::Message + Debug {}

impl<T: prost::Message + Debug> Decoded for T {}

pub(super) type Decode = fn(Bytes) -> Result<Box<dyn Decoded>, DecodeError>;

/// A field of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Field {
    pub(super) number: u32,
    /// Empty if the name is unknown.
    pub(super) name: String,
    pub(super) proto: Type,
    pub(super) count: Count,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Count {
    One,
    List,
    Map,
}

pub(super) struct Place {
    decode: Decode,
    /// The fields that lead from the outermost message to this one.
    path: Vec<(u32, WireType)>,
    /// Encoded length of the outermost message while this message is empty.
    empty_bytes: Option<usize>,
    /// Number of enclosing messages that name themselves in errors.
    named_depth: usize,
    /// `Debug` of the outermost message without this one.
    outside: String,
}

impl Place {
    pub(super) fn outermost(decode: Decode) -> Self {
        Self::new(decode, Vec::new(), 0)
    }

    fn new(decode: Decode, path: Vec<(u32, WireType)>, named_depth: usize) -> Self {
        let mut place = Self {
            decode,
            path,
            empty_bytes: None,
            named_depth,
            outside: String::new(),
        };
        place.empty_bytes = place.encoded_bytes(&[]);
        place
    }

    /// Returns the place of the message in a field, or `None` for a scalar.
    pub(super) fn enter(&self, field: &Field) -> Option<Self> {
        let wire = match field.proto {
            Type::Message => WireType::LengthDelimited,
            Type::Group => WireType::StartGroup,
            _ => return None,
        };
        let path = [&self.path[..], &[(field.number, wire)]].concat();
        let named_depth = self.named_depth + usize::from(self.names(field.number).is_some());
        Some(Self {
            outside: self.shown(&[])?,
            ..Self::new(self.decode, path, named_depth)
        })
    }

    /// Returns whether `Debug` shows more fields than these numbers explain. It shows a `oneof` as one field.
    pub(super) fn has_more_than(&self, numbers: &[u32]) -> bool {
        let Some(names) = numbers
            .iter()
            .map(|it| self.names(*it))
            .collect::<Option<BTreeSet<_>>>()
        else {
            return false;
        };
        let shown = self.shown(&[]).unwrap_or_default();
        let same = shown
            .bytes()
            .zip(self.outside.bytes())
            .take_while(|it| it.0 == it.1)
            .count();
        let (mut depth, mut fields) = (0, 0);
        for letter in shown.bytes().skip(same) {
            match letter {
                b'{' => depth += 1,
                b'}' | b')' | b']' | b',' if depth == 0 => break,
                b'}' if depth == 1 => break,
                b'}' => depth -= 1,
                b':' if depth == 1 => fields += 1,
                _ => {}
            }
        }
        fields > names.len()
    }

    /// Returns whether the decoder refuses or keeps any of these encoded fields.
    pub(super) fn notices(&self, fields: &[u8]) -> bool {
        self.empty_bytes.is_none() || self.encoded_bytes(fields) != self.empty_bytes
    }

    /// Returns the names of this message and of a field, which the errors of generated code contain. The entry of a map has none.
    pub(super) fn names(&self, number: u32) -> Option<(String, String)> {
        // No field accepts both of these formats.
        let errors = [(WireType::Varint, 1), (WireType::ThirtyTwoBit, 4)].into_iter();
        let mut errors = errors
            .filter_map(|(wire, bytes)| self.read(&field(number, wire, &vec![0; bytes])).err());
        let error = errors.next()?.to_string();
        // The innermost field comes first: `failed to decode Protobuf message: Inner.a: Outer.b: invalid wire type`.
        let fields = error.split(": ").filter(|it| !it.contains(' '));
        let (message, name) = fields.clone().next()?.split_once('.')?;
        let is_own = fields.filter(|it| it.contains('.')).count() > self.named_depth;
        is_own.then(|| (message.to_owned(), name.to_owned()))
    }

    /// Describes the fields with these numbers. It leaves out a number whose type a handwritten `Debug` hides.
    pub(super) fn fields(&self, numbers: &[u32]) -> Vec<Field> {
        let empty = self.shown(&[]).unwrap_or_default();
        let fields = Vec::from_iter(numbers.iter().filter_map(|it| self.field(*it, &empty)));
        // The variants of a `oneof` have its name, unless `Debug` has shown theirs.
        let named = fields.iter().map(|field| {
            let mut field = field.clone();
            let mut namesakes = fields.iter().filter(|it| it.name == field.name);
            if namesakes.nth(1).is_some() {
                field.name.clear();
            }
            field
        });
        named.collect()
    }

    fn field(&self, number: u32, empty: &str) -> Option<Field> {
        let (proto, sample, shown) = samples().into_iter().find_map(|(proto, wire, value)| {
            let sample = field(number, wire, &value);
            self.shown(&sample).map(|shown| (proto, sample, shown))
        })?;
        let is_list = self.encoded_bytes(&sample.repeat(2)) > self.encoded_bytes(&sample);
        let count = match proto {
            _ if is_list => Count::List,
            Type::Message if self.is_map(number) => Count::Map,
            _ => Count::One,
        };
        let one = || self.encoded_bytes(&field(number, WireType::Varint, &[1]));
        let proto = match proto {
            Type::Uint64 if self.encoded_bytes(&sample) == one() => Type::Bool,
            Type::Uint64 | Type::Fixed32 | Type::Fixed64 => number_type(proto, &shown)?,
            proto => proto,
        };
        let declared = self.names(number).unwrap_or_default().1;
        let name = variant(empty, &shown).unwrap_or(&declared);
        // The fields of a tuple struct have numbers as their names.
        let name = Some(name).filter(|it| !it.starts_with(char::is_numeric));
        Some(Field {
            number,
            name: name.unwrap_or_default().replace("r#", ""),
            proto,
            count,
        })
    }

    /// Returns whether an empty message adds an entry after one with a key. It adds nothing to a single message.
    fn is_map(&self, number: u32) -> bool {
        let entry = |content: &[u8]| field(number, WireType::LengthDelimited, content);
        samples().into_iter().any(|(_, wire, value)| {
            let keyed = entry(&field(1, wire, &value));
            self.encoded_bytes(&[&keyed[..], &entry(&[])].concat()) > self.encoded_bytes(&keyed)
        })
    }

    fn shown(&self, fields: &[u8]) -> Option<String> {
        self.read(fields).ok().map(|it| format!("{it:?}"))
    }

    fn encoded_bytes(&self, fields: &[u8]) -> Option<usize> {
        self.read(fields).ok().map(|it| it.encoded_len())
    }

    fn read(&self, fields: &[u8]) -> Result<Box<dyn Decoded>, DecodeError> {
        let enclose =
            |inner: Vec<u8>, (number, wire): &(u32, WireType)| field(*number, *wire, &inner);
        (self.decode)(self.path.iter().rfold(fields.to_vec(), enclose).into())
    }
}

/// Encodes a field.
pub(super) fn field(number: u32, wire: WireType, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_key(number, wire, &mut out);
    if wire == WireType::LengthDelimited {
        encode_varint(value.len() as u64, &mut out);
    }
    out.extend_from_slice(value);
    if wire == WireType::StartGroup {
        encode_key(number, WireType::EndGroup, &mut out);
    }
    out
}

/// Returns a value for each wire format. A field has the type of the first value that it accepts.
fn samples() -> [(Type, WireType, Vec<u8>); 7] {
    let mut varint = Vec::new();
    encode_varint(BITS, &mut varint);
    let bytes = BITS.to_le_bytes();
    [
        (Type::Uint64, WireType::Varint, varint),
        (Type::Fixed32, WireType::ThirtyTwoBit, bytes[..4].to_vec()),
        (Type::Fixed64, WireType::SixtyFourBit, bytes.to_vec()),
        (Type::Bytes, WireType::LengthDelimited, vec![0xff]),
        (Type::String, WireType::LengthDelimited, vec![0]),
        (Type::Message, WireType::LengthDelimited, Vec::new()),
        (Type::Group, WireType::StartGroup, Vec::new()),
    ]
}

/// Returns the type with the wire format of `like` whose reading of [`BITS`] appears in `shown`. An enum counts as `int32`.
fn number_type(like: Type, shown: &str) -> Option<Type> {
    let (long, short) = (BITS, BITS as u32);
    let readings: &[(Type, &dyn Debug)] = match like {
        Type::Fixed32 => &[
            (Type::Fixed32, &short),
            (Type::Sfixed32, &short.cast_signed()),
            (Type::Float, &f32::from_bits(short)),
        ],
        Type::Fixed64 => &[
            (Type::Fixed64, &long),
            (Type::Sfixed64, &long.cast_signed()),
            (Type::Double, &f64::from_bits(long)),
        ],
        _ => &[
            (Type::Uint64, &long),
            (Type::Int64, &long.cast_signed()),
            (Type::Sint64, &!(long >> 1).cast_signed()),
            (Type::Uint32, &short),
            (Type::Int32, &short.cast_signed()),
            (Type::Sint32, &!(short >> 1).cast_signed()),
        ],
    };
    let words = shown.split(|it: char| !it.is_ascii_alphanumeric() && !".-".contains(it));
    readings.iter().find_map(|(proto, reading)| {
        let reading = format!("{reading:?}");
        words.clone().any(|it| it == reading).then_some(*proto)
    })
}

/// Returns the name of the variant, if `shown` has `Some(Variant(..))` where `empty` has `None`.
fn variant<'a>(empty: &str, shown: &'a str) -> Option<&'a str> {
    let pairs = empty.bytes().zip(shown.bytes());
    let equal_bytes = pairs.take_while(|(one, other)| one == other).count();
    let (name, _) = shown
        .get(equal_bytes..)?
        .strip_prefix("Some(")?
        .split_once('(')?;
    let is_name = name.chars().all(|it| it.is_alphanumeric() || it == '_');
    is_name.then_some(name)
}

/// The sample of all numbers. It is odd, and its halves are negative, so that each type reads another value.
const BITS: u64 = 0xc123_4567_c9ab_cdef;
