//! The meaning of a value, which is independent of names, numbers and wrappers.

use blixard_rpc::Code;

/// Fields and variants appear by their identity, which no edit changes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Meaning {
    /// The decimal digits, because no integer has the range of both `i128` and `u128`.
    Number(String),
    Bool(bool),
    /// The bits of an `f64`.
    Float(u64),
    Text(Vec<u8>),
    /// The kind of a time, and its nanoseconds.
    Time(&'static str, u128),
    None,
    /// `Some` around a `None`, at any depth. Around other values, `Some` adds no meaning.
    Some(Box<Self>),
    /// The value of a field with `#[not_sent]`.
    Local(Box<Self>),
    List(Vec<Self>),
    Tuple(Vec<Self>),
    /// Tuples of a key and a value, in any order.
    Map(Vec<Self>),
    Record(Vec<(usize, Self)>),
    /// The identity, whether this is the variant that a missing value becomes, and the data.
    Variant(usize, bool, Box<Self>),
    /// The variant that stands for those of a newer peer.
    Unknown,
    /// The call has failed without a typed error.
    Failed(Code, String),
}

impl Meaning {
    pub(crate) fn local(self) -> Self {
        Self::Local(self.into())
    }

    /// Returns whether a receiver that knows these variants has got what was sent.
    pub(crate) fn arrives_as(&self, got: &Self, known: &[usize]) -> bool {
        match (self, got) {
            (Self::Local(_), _) | (_, Self::Local(_)) => got.is_empty(),
            // Only one of the sides may have a field. The receiver must not find a value in it then.
            (Self::Record(sent), Self::Record(got)) => got.iter().all(|(identity, got)| {
                let sent = sent.iter().find(|it| it.0 == *identity);
                sent.map_or_else(|| got.is_empty(), |it| it.1.arrives_as(got, known))
            }),
            (Self::Variant(sent, _, data), Self::Variant(got, _, got_data)) => {
                sent == got && data.arrives_as(got_data, known)
            }
            (Self::Variant(sent, ..), Self::Unknown) => !known.contains(sent),
            // A typed error that the receiver does not know keeps its code.
            (Self::Variant(..), Self::Failed(code, _)) => *code == Code::NotFound,
            (Self::Some(sent), Self::Some(got)) => sent.arrives_as(got, known),
            (Self::Map(sent), Self::Map(got)) => {
                pair_up(sent, got, |sent, got| sent.arrives_as(got, known))
            }
            (Self::List(sent), Self::List(got)) | (Self::Tuple(sent), Self::Tuple(got)) => {
                sent.len() == got.len()
                    && sent
                        .iter()
                        .zip(got)
                        .all(|(sent, got)| sent.arrives_as(got, known))
            }
            _ => self == got,
        }
    }

    /// Returns whether the value contains one of these variants.
    pub(crate) fn contains(&self, variants: &[usize]) -> bool {
        match self {
            Self::Variant(identity, _, data) => {
                variants.contains(identity) || data.contains(variants)
            }
            Self::List(all) | Self::Tuple(all) | Self::Map(all) => {
                all.iter().any(|it| it.contains(variants))
            }
            Self::Record(fields) => fields.iter().any(|it| it.1.contains(variants)),
            _ => false,
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Number(digits) => digits == "0",
            Self::Local(value) => value.is_empty(),
            Self::Tuple(parts) => parts.iter().all(Self::is_empty),
            Self::Bool(false) | Self::Float(0) | Self::Time(_, 0) | Self::None | Self::Unknown => {
                true
            }
            Self::Text(text) => {
                text.iter().all(|it| *it == 0) || text == uuid::Uuid::nil().to_string().as_bytes()
            }
            Self::List(items) | Self::Map(items) => items.is_empty(),
            Self::Record(fields) => fields.iter().all(|it| it.1.is_empty()),
            Self::Variant(_, is_default, _) => *is_default,
            _ => false,
        }
    }
}

/// Returns whether two maps have matching entries. The rotations are all orders of a sample's two entries.
pub(crate) fn pair_up<T>(
    sent: &[Meaning],
    got: &[T],
    matches: impl Fn(&Meaning, &T) -> bool,
) -> bool {
    sent.len() == got.len()
        && (0..=got.len()).any(|shift| {
            let mut pairs = sent.iter().zip(got.iter().cycle().skip(shift));
            pairs.all(|(sent, got)| matches(sent, got))
        })
}
