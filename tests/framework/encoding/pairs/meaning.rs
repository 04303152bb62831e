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
    /// `Some` around an empty value. It means that value, but the field is set.
    Present(Box<Self>),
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

/// The declarations that decide what may happen to a value on its way.
#[derive(Clone, Copy)]
pub(crate) struct Terms {
    /// Identities of the variants that the receiver knows.
    pub(crate) variants: &'static [usize],
    /// Identities of the receiver's fields that are empty if the sender lacks them.
    pub(crate) defaulted: &'static [usize],
    /// Identities of the fields whose values may be dropped. `None` permits all, as in a response.
    pub(crate) ignorable: Option<&'static [usize]>,
}

impl Meaning {
    pub(crate) fn local(self) -> Self {
        Self::Local(self.into())
    }

    /// Returns whether the receiver has got what was sent.
    pub(crate) fn arrives_as(&self, got: &Self, terms: Terms) -> bool {
        match (self, got) {
            (Self::Present(sent), got) => sent.arrives_as(got, terms),
            (sent, Self::Present(got)) => sent.arrives_as(got, terms),
            (Self::Record(sent), Self::Record(got)) => {
                let find = |fields: &[(usize, Self)], identity: usize| {
                    let mut fields = fields.iter();
                    fields.position(|it| it.0 == identity && !matches!(it.1, Self::Local(_)))
                };
                let is_right = |(identity, value): &(usize, Self)| match find(sent, *identity) {
                    Some(at) if !matches!(value, Self::Local(_)) => {
                        sent[at].1.arrives_as(value, terms)
                    }
                    _ => value.may_appear(*identity, terms),
                };
                got.iter().all(is_right)
                    && sent
                        .iter()
                        .all(|it| find(got, it.0).is_some() || it.1.may_vanish(it.0, terms))
            }
            (Self::Variant(sent, _, data), Self::Variant(got, _, got_data)) => {
                sent == got && data.arrives_as(got_data, terms)
            }
            (Self::Variant(sent, ..), Self::Unknown) => !terms.variants.contains(sent),
            // A typed error that the receiver does not know keeps its code.
            (Self::Variant(..), Self::Failed(code, _)) => *code == Code::NotFound,
            (Self::Some(sent), Self::Some(got)) => sent.arrives_as(got, terms),
            (Self::Map(sent), Self::Map(got)) => {
                pair_up(sent, got, |sent, got| sent.arrives_as(got, terms))
            }
            (Self::List(sent), Self::List(got)) | (Self::Tuple(sent), Self::Tuple(got)) => {
                sent.len() == got.len()
                    && sent
                        .iter()
                        .zip(got)
                        .all(|(sent, got)| sent.arrives_as(got, terms))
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
            Self::Present(value) => value.contains(variants),
            _ => false,
        }
    }

    /// Returns whether one of these fields is set.
    pub(crate) fn sets(&self, fields: &[usize]) -> bool {
        match self {
            Self::Variant(_, _, value) | Self::Present(value) => value.sets(fields),
            Self::List(all) | Self::Tuple(all) | Self::Map(all) => {
                all.iter().any(|it| it.sets(fields))
            }
            Self::Record(all) => all.iter().any(|(identity, value)| {
                fields.contains(identity) && !value.is_empty() || value.sets(fields)
            }),
            _ => false,
        }
    }

    /// Returns whether a receiver may find this value in a field that the sender lacks.
    fn may_appear(&self, identity: usize, terms: Terms) -> bool {
        match self {
            Self::None => true,
            Self::Local(value) => value.is_empty(),
            _ if terms.defaulted.contains(&identity) => self.is_empty(),
            Self::Record(fields) => fields.iter().all(|it| it.1.may_appear(it.0, terms)),
            _ => false,
        }
    }

    /// Returns whether this value may be lost with a field that the receiver lacks.
    fn may_vanish(&self, identity: usize, terms: Terms) -> bool {
        match self {
            Self::Local(_) => true,
            _ if terms.ignorable.is_none_or(|it| it.contains(&identity)) => true,
            Self::Record(fields) => fields.iter().all(|it| it.1.may_vanish(it.0, terms)),
            _ => self.is_empty(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Number(digits) => digits == "0",
            Self::Local(_) => true,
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
