//! Explains why JSON does not match a message: the field, the mistake, and the allowed values.

use prost_reflect::{EnumDescriptor, Kind, MessageDescriptor};
use serde_path_to_error::{Path, Segment};

/// Returns the explanation of an error at `path` below `root`.
pub(super) fn mismatch(root: &MessageDescriptor, path: &Path, error: &serde_json::Error) -> String {
    if !error.is_data() {
        return format!("the message is not valid JSON: {error}");
    }
    let place = match path.iter().next() {
        Some(_) => format!("field `{}`", shortened(&path.to_string())),
        None => root.full_name().to_owned(),
    };
    let text = error.to_string();
    let mistake = text
        .rsplit_once(" at line ")
        .map_or(&*text, |(mistake, _)| mistake);
    match path
        .iter()
        .try_fold(Expected::One(Kind::Message(root.clone())), Expected::enter)
    {
        Some(expected) => {
            let mistake = mistake
                .rsplit_once(", expected ")
                .map_or(mistake, |(mistake, _)| mistake);
            format!(
                "{place}: {}; expected {}",
                shortened(mistake),
                expected.describe()
            )
        }
        None => format!("{place}: {}", shortened(mistake)),
    }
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

/// Type of a JSON value.
enum Expected {
    One(Kind),
    List(Kind),
    Map(MessageDescriptor),
}

impl Expected {
    fn enter(self, segment: &Segment) -> Option<Self> {
        Some(match (self, segment) {
            (Self::List(item), Segment::Seq { .. }) => Self::One(item),
            (Self::Map(entry), Segment::Map { .. }) => Self::One(entry.get_field(2)?.kind()),
            (Self::One(Kind::Message(message)), Segment::Map { key })
                if well_known(&message).is_none() =>
            {
                let field = message
                    .get_field_by_json_name(key)
                    .or_else(|| message.get_field_by_name(key))?;
                match field.kind() {
                    Kind::Message(entry) if field.is_map() => Self::Map(entry),
                    item if field.is_list() => Self::List(item),
                    kind => Self::One(kind),
                }
            }
            _ => return None,
        })
    }

    fn describe(&self) -> String {
        match self {
            Self::One(kind) => allowed(kind),
            Self::List(item) => format!("a list, each item {}", allowed(item)),
            Self::Map(entry) => format!(
                "an object, each key {} and each value {}",
                allowed(&entry.map_entry_key_field().kind()),
                allowed(&entry.map_entry_value_field().kind()),
            ),
        }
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
