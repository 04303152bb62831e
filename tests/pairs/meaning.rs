//! The meaning of a value, which is independent of names, numbers and wrappers.

use blixard_rpc::Code;

/// Fields and variants appear by their identity, which no edit changes.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Meaning {
    Number(i128),
    Bool(bool),
    /// The bits of an `f64`.
    Float(u64),
    Text(Vec<u8>),
    /// The kind of a time, and its nanoseconds.
    Time(&'static str, u128),
    None,
    List(Vec<Self>),
    Record(Vec<(usize, Self)>),
    /// The identity, whether this is the variant that a missing value becomes, and the data.
    Variant(usize, bool, Box<Self>),
    /// The variant that stands for those of a newer peer.
    Unknown,
    /// The call has failed without a typed error.
    Failed(Code, String),
}

impl Meaning {
    /// Returns whether a receiver that knows these variants has got what was sent.
    pub(crate) fn arrives_as(&self, got: &Self, known: &[usize]) -> bool {
        match (self, got) {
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
            (Self::List(sent), Self::List(got)) => {
                sent.len() == got.len()
                    && sent
                        .iter()
                        .zip(got)
                        .all(|(sent, got)| sent.arrives_as(got, known))
            }
            _ => self == got,
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Number(0)
            | Self::Bool(false)
            | Self::Float(0)
            | Self::Time(_, 0)
            | Self::None
            | Self::Unknown => true,
            Self::Text(text) => {
                text.iter().all(|it| *it == 0) || text == uuid::Uuid::nil().to_string().as_bytes()
            }
            Self::List(items) => items.is_empty(),
            Self::Record(fields) => fields.iter().all(|it| it.1.is_empty()),
            Self::Variant(_, is_default, _) => *is_default,
            _ => false,
        }
    }
}
