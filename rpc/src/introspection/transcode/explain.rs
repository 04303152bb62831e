//! Explains why JSON does not match a message: the field, the mistake, and the allowed values.

use jiter::{JiterError, JiterErrorType, JsonErrorType};
use prost_reflect::{EnumDescriptor, Kind, MessageDescriptor};

use super::{
    plan::{Field, is_cbor},
    room::Room,
};
use crate::message::Status;

/// The reason why JSON was refused. The readers of the enclosing values complete it, from the innermost one outwards.
pub(super) struct Mistake(Box<Details>);

#[derive(Default)]
struct Details {
    syntax: Option<JiterError>,
    text: String,
    path: String,
    expected: Option<String>,
}

impl Mistake {
    pub(super) fn invalid(json: &str) -> Self {
        format!("invalid value {}", shortened(json)).into()
    }

    #[cold]
    pub(super) fn below(mut self, name: &str) -> Self {
        self.0.path.insert_str(0, &format!(".{}", shortened(name)));
        self
    }

    #[cold]
    pub(super) fn at_index(mut self, index: usize) -> Self {
        self.0.path.insert_str(0, &format!("[{index}]"));
        self
    }

    #[cold]
    pub(super) fn in_value(mut self, kind: &Kind) -> Self {
        self.0.expected.get_or_insert_with(|| allowed(kind));
        self
    }

    #[cold]
    pub(super) fn in_collection(mut self, field: &Field) -> Self {
        self.0.expected.get_or_insert_with(|| match &field.kind {
            Kind::Message(entry) if field.is_map => {
                let of = |number| entry.get_field(number).map(|it| allowed(&it.kind()));
                let [key, value] = [1, 2].map(|number| of(number).unwrap_or_default());
                format!("an object, each key {key} and each value {value}")
            }
            item => format!("a list, each item {}", allowed(item)),
        });
        self
    }

    pub(super) fn into_status(self, json: &[u8], root: &MessageDescriptor, room: &Room) -> Status {
        let Details {
            syntax,
            text,
            path,
            expected,
        } = *self.0;
        let too_deep = JiterErrorType::JsonError(JsonErrorType::RecursionLimitExceeded);
        if syntax.as_ref().is_some_and(|it| it.error_type == too_deep) {
            room.exceed();
        }
        let place = match shortened(path.strip_prefix('.').unwrap_or(&path)) {
            "" => root.full_name().to_owned(),
            path => format!("field `{path}`"),
        };
        let explanation = match (syntax, expected.unwrap_or_default()) {
            (Some(error), _) => {
                let error = error.description(&jiter::Jiter::new(json));
                format!("the message is not valid JSON: {error}")
            }
            (None, expected) => format!("{place}: {}; expected {expected}", shortened(&text)),
        };
        room.status()
            .unwrap_or_else(|| Status::invalid_argument(explanation))
    }
}

impl From<JiterError> for Mistake {
    #[cold]
    fn from(error: JiterError) -> Self {
        if matches!(error.error_type, JiterErrorType::WrongType { .. }) {
            return error.error_type.to_string().into();
        }
        Self(Box::new(Details {
            syntax: Some(error),
            ..Details::default()
        }))
    }
}

impl From<String> for Mistake {
    #[cold]
    fn from(text: String) -> Self {
        Self(Box::new(Details {
            text,
            ..Details::default()
        }))
    }
}

impl From<&str> for Mistake {
    #[cold]
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

pub(super) fn given_twice(name: &str) -> String {
    format!("'{name}' is given twice")
}

/// Describes a name that is none of the `known` fields.
pub(super) fn unknown_field(name: &str, known: impl IntoIterator<Item = String>) -> String {
    unknown("field name", name, "", known)
}

/// Describes a name that is no value of an enum.
pub(super) fn unknown_value(name: &str, of: &EnumDescriptor) -> String {
    let known = of.values().map(|it| it.name().to_owned());
    unknown("enum value", name, of.name(), known)
}

/// Names the nearest known name. Case, punctuation and a missing `prefix` make no difference.
fn unknown(
    what: &str,
    name: &str,
    prefix: &str,
    known: impl IntoIterator<Item = String>,
) -> String {
    let letters = |text: &str| {
        text.replace(|it: char| !it.is_alphanumeric(), "")
            .to_lowercase()
    };
    let name = &name[..name.floor_char_boundary(MAX_NAME_BYTES)];
    let (typed, prefix) = (letters(name), letters(prefix));
    let distance = |known: &String| {
        let known = letters(known);
        let short = known.strip_prefix(&prefix).unwrap_or(&known);
        strsim::osa_distance(&typed, &known).min(strsim::osa_distance(&typed, short))
    };
    match known.into_iter().min_by_key(distance) {
        Some(nearest) => format!("unrecognized {what} '{name}' (the nearest is '{nearest}')"),
        None => format!("unrecognized {what} '{name}'"),
    }
}

fn allowed(kind: &Kind) -> String {
    let integer = |min: i64, max: u64| format!("an integer from {min} to {max}");
    match kind {
        Kind::Double | Kind::Float => "a number".to_owned(),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => {
            integer(i32::MIN.into(), i32::MAX.unsigned_abs().into())
        }
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => integer(i64::MIN, i64::MAX.unsigned_abs()),
        Kind::Uint32 | Kind::Fixed32 => integer(0, u32::MAX.into()),
        Kind::Uint64 | Kind::Fixed64 => integer(0, u64::MAX),
        Kind::Bool => "true or false".to_owned(),
        Kind::String => "a string".to_owned(),
        Kind::Bytes => "a string in base64".to_owned(),
        Kind::Enum(values) => format!(
            "one of {}",
            list(values.values().map(|it| it.name().to_owned()))
        ),
        Kind::Message(message) if is_cbor(message) => "the value of a serde type".to_owned(),
        Kind::Message(message) => {
            well_known(message).unwrap_or_else(|| match message.fields().len() {
                0 => "the empty object {}".to_owned(),
                count => format!(
                    "an object with the field{} {}",
                    if count == 1 { "" } else { "s" },
                    list(message.fields().map(|it| it.json_name().to_owned()))
                ),
            })
        }
    }
}

/// Describes the types that have a JSON form of their own.
fn well_known(message: &MessageDescriptor) -> Option<String> {
    let text = match message.full_name().strip_prefix("google.protobuf.")? {
        "Duration" => r#"seconds, such as "1.5s""#,
        "Timestamp" => r#"a time, such as "2030-01-31T12:00:00Z""#,
        "FieldMask" => r#"names of fields, such as "name,owner.id""#,
        "Any" => {
            r#"an object with a known "@type", such as "type.googleapis.com/demo.v1.Greeting""#
        }
        "Struct" => "an object",
        "ListValue" => "a list",
        "Value" => "any value",
        _ if message.parent_file().name().ends_with("/wrappers.proto") => {
            let value = message.get_field(1)?.kind();
            return value.as_message().is_none().then(|| allowed(&value));
        }
        _ => return None,
    };
    Some(text.to_owned())
}

fn list(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().saturating_sub(MAX_NAMES);
    let text = names.take(MAX_NAMES).collect::<Vec<_>>().join(", ");
    if more == 0 {
        text
    } else {
        format!("{text} and {more} more")
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_ECHO_BYTES)]
}

/// Maximum number of fields or enum values in an error message.
const MAX_NAMES: usize = 40;

/// Maximum number of bytes of an unknown name that are compared and repeated.
const MAX_NAME_BYTES: usize = 80;

/// Maximum number of bytes of the input that an error message repeats.
const MAX_ECHO_BYTES: usize = 256;
