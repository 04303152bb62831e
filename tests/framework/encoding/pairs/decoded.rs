//! The values that prost-reflect finds in a message, and their comparison with a sample.

use protox::prost_reflect::{DynamicMessage, Kind, ReflectMessage as _, Value};

use crate::{
    forms::NAMES,
    meaning::{Meaning, pair_up},
    sample::Sample,
};

/// A value as a client in another language sees it.
#[derive(Debug)]
pub(crate) enum Decoded {
    Scalar(Meaning),
    /// The name of a value of an enum, in lower case.
    Constant(String),
    /// A list, or the entries of a map.
    List(Vec<Self>),
    /// The fields by name. Of a `oneof`, only the field that is set appears.
    Message(Vec<(String, Self)>),
    /// A serde type, whose content is opaque to protobuf.
    Cbor,
    /// A message with fields that the `.proto` file lacks, which shows no sample.
    UnknownFields,
}

impl Decoded {
    pub(crate) fn message(message: &DynamicMessage) -> Self {
        let descriptor = message.descriptor();
        let time = |kind| {
            let time = message.transcode_to::<prost_types::Duration>().unwrap();
            Self::Scalar(Meaning::Time(
                kind,
                time.seconds as u128 * 1_000_000_000 + time.nanos as u128,
            ))
        };
        match descriptor.name() {
            _ if message.unknown_fields().next().is_some() => return Self::UnknownFields,
            "CborValue" => return Self::Cbor,
            "Duration" => return time("duration"),
            "Timestamp" => return time("time"),
            _ => {}
        }
        // An entry omits an empty value, also if its map is declared as a list.
        let is_entry = descriptor.name().ends_with("Entry");
        let fields = descriptor.fields().filter_map(|field| {
            let value = if is_entry || message.has_field(&field) || !field.supports_presence() {
                Self::value(&message.get_field(&field), &field.kind())
            } else if field
                .containing_oneof()
                .is_some_and(|it| !it.is_synthetic())
            {
                return None;
            } else {
                Self::Scalar(Meaning::None)
            };
            Some((field.name().to_owned(), value))
        });
        Self::Message(fields.collect())
    }

    /// Joins the messages of a body. Arguments and the item beside them become two fields.
    pub(crate) fn join(self, next: Self) -> Self {
        match (self, next) {
            (Self::Message(mut fields), Self::Message(more)) => {
                fields.extend(more);
                Self::Message(fields)
            }
            (first, next) => Self::List(vec![first, next]),
        }
    }

    /// Returns whether this is the value of `sample`, with each member under its name.
    pub(crate) fn shows(&self, sample: &Meaning, names: &[(usize, &str)]) -> bool {
        let name = |identity: usize| {
            names
                .iter()
                .chain(NAMES)
                .find(|it| it.0 == identity)
                .map_or("", |it| it.1)
        };
        let has = |name: &str, sample| {
            self.fields()
                .iter()
                .any(|it| it.0 == name && it.1.shows(sample, names))
        };
        let is_equal = match (self, sample) {
            (Self::Cbor, _) => true,
            (_, Meaning::Present(inner)) => return self.shows(inner, names),
            (Self::Scalar(Meaning::Text(text)), Meaning::Number(digits)) => {
                text == digits.as_bytes()
            }
            // `Json<String>` is quoted, and an array of zeros is not sent.
            (Self::Scalar(Meaning::Text(text)), Meaning::Text(sent)) => {
                text == sent
                    || serde_json::from_slice(text).is_ok_and(|it: String| it.as_bytes() == sent)
                    || text.is_empty() && sent.iter().all(|it| *it == 0)
            }
            // The message around an empty container is omitted like other empty values.
            (Self::Scalar(Meaning::None), Meaning::List(sent) | Meaning::Map(sent)) => {
                sent.is_empty()
            }
            (Self::Scalar(value), _) => value == sample,
            (Self::Constant(constant), Meaning::Variant(identity, ..)) => {
                constant.rsplit('_').next() == Some(name(*identity))
            }
            (Self::List(items), Meaning::List(sent)) => {
                items.len() == sent.len()
                    && items
                        .iter()
                        .zip(sent)
                        .all(|(it, sent)| it.shows(sent, names))
            }
            (Self::List(entries), Meaning::Map(sent)) => {
                pair_up(sent, entries, |sent, it| it.shows(sent, names))
            }
            (Self::Message(fields), Meaning::Tuple(sent)) => {
                fields.len() == sent.len()
                    && fields
                        .iter()
                        .zip(sent)
                        .all(|(it, sent)| it.1.shows(sent, names))
            }
            (Self::Message(fields), Meaning::Record(sent)) => {
                let mut sent = sent.iter().filter(|it| !matches!(it.1, Meaning::Local(_)));
                fields.len() == sent.clone().count() && sent.all(|it| has(name(it.0), &it.1))
            }
            (_, Meaning::Variant(identity, _, data)) => has(name(*identity), data),
            (_, Meaning::Some(inner)) => has("value", inner),
            _ => false,
        };
        // A meaning omits wrappers such as `ListOfT`, and protobuf omits the record around a single argument or the value of a variant.
        is_equal
            || matches!(self.fields(), [(_, only)] if only.shows(sample, names))
            || matches!(sample, Meaning::Record(sent) if sent.len() == 1 && self.shows(&sent[0].1, names))
    }

    fn fields(&self) -> &[(String, Self)] {
        match self {
            Self::Message(fields) => fields,
            _ => &[],
        }
    }

    fn value(value: &Value, kind: &Kind) -> Self {
        match value {
            Value::Bool(it) => Self::Scalar(it.meaning()),
            Value::I32(it) => Self::Scalar(it.meaning()),
            Value::I64(it) => Self::Scalar(it.meaning()),
            Value::U32(it) => Self::Scalar(it.meaning()),
            Value::U64(it) => Self::Scalar(it.meaning()),
            Value::F32(it) => Self::Scalar(it.meaning()),
            Value::F64(it) => Self::Scalar(it.meaning()),
            Value::String(it) => Self::Scalar(it.meaning()),
            Value::Bytes(it) => Self::Scalar(it.meaning()),

            Value::EnumNumber(number) => {
                let constant = kind.as_enum().unwrap().get_value(*number);
                Self::Constant(
                    constant.map_or_else(|| number.to_string(), |it| it.name().to_lowercase()),
                )
            }
            Value::Message(it) => Self::message(it),
            Value::List(items) => {
                Self::List(items.iter().map(|it| Self::value(it, kind)).collect())
            }
            Value::Map(entries) => {
                let kind = kind.as_message().unwrap().map_entry_value_field().kind();
                let entries = entries.iter().map(|(key, value)| {
                    Self::Message(vec![
                        ("key".to_owned(), Self::value(&key.clone().into(), &kind)),
                        ("value".to_owned(), Self::value(value, &kind)),
                    ])
                });
                Self::List(entries.collect())
            }
        }
    }
}
