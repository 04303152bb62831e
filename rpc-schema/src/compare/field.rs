//! Compares the type, the cardinality and the JSON name of a field. The rules for the first two are those by which servers refuse calls.

use blixard_rpc::internal::outline::{self, Change, FieldKind, ValueKind};
use prost_types::{
    FieldDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use super::{breaks::Whom, enumeration, index::plain, sides::Sides};

/// Compares two fields with the same number.
pub(super) fn compare(
    sides: &mut Sides<'_>,
    place: &str,
    old: &FieldDescriptorProto,
    new: &FieldDescriptorProto,
) {
    if old.name() == new.name() && json_name(old) != json_name(new) {
        sides.report(
            Whom::Text,
            place,
            format!(
                "its name in JSON is now `{}`, and was `{}`",
                json_name(new),
                json_name(old)
            ),
            "the bytes are the same, but users of JSON no longer find the field",
        );
    }
    match (sides.old.map_entry(old), sides.new.map_entry(new)) {
        (Some(was), Some(is)) => {
            for (was, is) in was.field.iter().zip(&is.field) {
                types(
                    sides,
                    &format!("{place}, the {} of the map", was.name()),
                    was,
                    is,
                );
            }
        }
        (None, None) => {
            types(sides, place, old, new);
            labels(sides, place, old, new);
        }
        (was, is) => {
            let describe = |field, entry: Option<_>| match entry {
                Some(_) => "a map".to_owned(),
                None => described(field),
            };
            sides.report_instead(
                Whom::Running,
                place,
                format!(
                    "its type is now {}, and was {}",
                    describe(new, is),
                    describe(old, was)
                ),
                Change::Map.to_string(),
                ANOTHER_FIELD,
            );
        }
    }
}

const ANOTHER_FIELD: &str = "add a new field with its own number";

/// Returns the type of a field, with `repeated` for lists.
fn described(field: &FieldDescriptorProto) -> String {
    let of = match field.r#type() {
        Type::Message | Type::Group | Type::Enum => plain(field.type_name()).to_owned(),
        scalar => outline::type_name(scalar).to_owned(),
    };
    if field.label() == Label::Repeated {
        format!("repeated {of}")
    } else {
        of
    }
}

fn type_name(field: &FieldDescriptorProto) -> &str {
    match field.r#type() {
        Type::Message | Type::Group | Type::Enum => plain(field.type_name()),
        scalar => outline::type_name(scalar),
    }
}

fn types(
    sides: &mut Sides<'_>,
    place: &str,
    old: &FieldDescriptorProto,
    new: &FieldDescriptorProto,
) {
    let what = match (old.r#type(), new.r#type()) {
        (Type::Message, Type::Message) => Named::Message,
        (Type::Enum, Type::Enum) => Named::Enum,
        (was, is) => {
            if let Some(change) = ValueKind::of(was).change(ValueKind::of(is)) {
                sides.report_instead(
                    whom(change),
                    place,
                    format!(
                        "its type is now {}, and was {}",
                        type_name(new),
                        type_name(old)
                    ),
                    change.to_string(),
                    ANOTHER_FIELD,
                );
            }
            return;
        }
    };
    if sides.translate(old.type_name()) == new.type_name() {
        return;
    }
    let found = named(sides, what, type_name(old), type_name(new));
    sides.report(
        found.whom,
        place,
        format!(
            "its type is now {}, and was {}",
            type_name(new),
            type_name(old)
        ),
        found.effect,
    );
}

/// Kind of a type whose name is not part of the wire format.
#[derive(Clone, Copy, Debug)]
pub(super) enum Named {
    Message,
    Enum,
}

/// Consequence of replacing one type by another.
pub(super) struct Found {
    pub(super) whom: Whom,
    pub(super) effect: String,
}

/// Returns the consequence of replacing the type `old` by `new`. Names of types are not part of the wire format, so the result depends on the
/// fields or values of both types.
pub(super) fn named(sides: &mut Sides<'_>, what: Named, old: &str, new: &str) -> Found {
    let found = match what {
        Named::Message => {
            let pair = sides.old.messages.get(old).zip(sides.new.messages.get(new));
            let (pair, compare) = (pair.map(|(was, is)| (was.is, is.is)), sides.messages);
            pair.map(|(was, is)| sides.apart(|sides| compare(sides, (old, was), (new, is))))
        }
        Named::Enum => {
            let pair = sides.old.enums.get(old).zip(sides.new.enums.get(new));
            let pair = pair.map(|(was, is)| (was.is, is.is));
            pair.map(|(was, is)| {
                sides.apart(|sides| enumeration::pair(sides, (old, was), (new, is)))
            })
        }
    };
    let Some(found) = found else {
        return Found {
            whom: Whom::Running,
            effect: "compatibility is unknown, because one of the two types is not declared"
                .to_owned(),
        };
    };
    match found.iter().min_by_key(|found| found.whom) {
        None => Found {
            whom: Whom::Rebuilt,
            effect: "the bytes are the same, but existing code uses the old name".to_owned(),
        },
        Some(worst) if worst.whom == Whom::Running => Found {
            whom: Whom::Running,
            effect: format!("they differ on the wire: {}: {}", worst.place, worst.change),
        },
        Some(worst) => Found {
            whom: worst.whom,
            effect: format!(
                "the bytes are the same, but {}: {}",
                worst.place, worst.change
            ),
        },
    }
}

fn labels(
    sides: &mut Sides<'_>,
    place: &str,
    old: &FieldDescriptorProto,
    new: &FieldDescriptorProto,
) {
    match FieldKind::of(old, None).cardinality_change(FieldKind::of(new, None)) {
        // A change of the type is reported already.
        Some(Change::Presence) if old.proto3_optional() == new.proto3_optional() => {}
        Some(change @ Change::Presence) => {
            let (now, effect) = if new.proto3_optional() {
                (
                    "it is now optional",
                    "peers with the old schema do not send zero or empty values, so these values are read as unset",
                )
            } else {
                (
                    "it is no longer optional",
                    "a zero or empty value can no longer be distinguished from an unset field, and existing code may depend on the difference",
                )
            };
            let effect = format!(
                "{effect}; servers of blixard-rpc refuse such calls unless the field has `#[empty_if_missing]`"
            );
            sides.report(whom(change), place, now, effect);
        }
        Some(change) => {
            let (is, was) = (described(new), described(old));
            sides.report_instead(
                whom(change),
                place,
                format!("its type is now {is}, and was {was}"),
                change.to_string(),
                ANOTHER_FIELD,
            );
        }
        None => {}
    }
}

/// Returns the programs that a change breaks. These include other frameworks, which notice fewer mistakes than ours.
const fn whom(change: Change) -> Whom {
    match change {
        Change::Presence => Whom::Rebuilt,
        Change::EnumAsNumber => Whom::Text,
        _ => Whom::Running,
    }
}

/// Returns the name in JSON: the configured name, or the name that is derived from the field name.
fn json_name(field: &FieldDescriptorProto) -> String {
    if let Some(name) = &field.json_name {
        return name.clone();
    }
    let mut out = String::new();
    let mut capital = false;
    for char in field.name().chars() {
        if char == '_' {
            capital = true;
        } else if capital {
            out.push(char.to_ascii_uppercase());
            capital = false;
        } else {
            out.push(char);
        }
    }
    out
}
