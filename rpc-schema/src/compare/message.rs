//! Compares the fields of messages, their numbers and names, and their `oneof` groups.

use std::collections::BTreeSet;

use blixard_rpc::internal::outline::Counterpart;
use prost_types::{DescriptorProto, FieldDescriptorProto, descriptor_proto::ReservedRange};

use super::{
    breaks::Whom,
    field,
    gaps::{self, place},
    index::is_map_entry,
    sides::Sides,
    standard,
};

/// Compares messages with the same name. If a field or method changed from one message to another, `field` compares these messages.
pub(super) fn messages(sides: &mut Sides<'_>) {
    let before: Vec<_> = sides
        .old
        .messages
        .iter()
        .filter(|(_, entry)| entry.own)
        .map(|(name, entry)| (name.clone(), entry.is))
        .collect();
    let used = sides.old.used();
    for (name, old) in before {
        if is_map_entry(old) {
            continue;
        }
        let translated = sides.translate(&name);
        match sides.new.messages.get(&translated).map(|entry| entry.is) {
            Some(new) => sides.about(&name, |sides| {
                pair(sides, (&name, old), (&translated, new));
            }),
            // The removed message was part of a call, so the change is reported at the field or method that used it.
            None if used.contains(&name) => {}
            None => sides.report(
                Whom::Rebuilt,
                format!("message {name}"),
                "it was removed",
                "code that uses it no longer compiles",
            ),
        }
    }
}

/// Compares two messages, regardless of their names.
pub(super) fn pair(
    sides: &mut Sides<'_>,
    (old_name, old): (&str, &DescriptorProto),
    (new_name, new): (&str, &DescriptorProto),
) {
    if !sides.begin(old_name, new_name) {
        return;
    }
    standard::compare(sides, old_name, old, new);
    for was in &old.field {
        field_of(sides, (old_name, old), was, (new_name, new));
    }
    gaps::fields(sides, (old_name, old), (new_name, new));
    oneofs(sides, old_name, old, new);
    reserved(sides, old_name, old, new);
}

fn field_of(
    sides: &mut Sides<'_>,
    (name, old): (&str, &DescriptorProto),
    was: &FieldDescriptorProto,
    (new_name, new): (&str, &DescriptorProto),
) {
    let place = place(name, was);
    let numbered = new.field.iter().find(|is| is.number() == was.number());
    match Counterpart::of(was, &new.field, |it| (it.name(), it.number())) {
        Counterpart::Same(is) => field::compare(sides, &place, was, is),
        Counterpart::Moved(is) => sides.report_instead(
            Whom::Running,
            &place,
            format!("its number is now {}", is.number()),
            match numbered {
                Some(other) => format!(
                    "`{}` from peers with the old schema is read as `{}`, and vice versa",
                    was.name(),
                    other.name()
                ),
                None => format!(
                    "the number {} from peers with the old schema is skipped, and vice versa: `{}` seems never to be set",
                    was.number(),
                    was.name()
                ),
            },
            format!("write `#[tag({})]` before it", was.number()),
        ),
        Counterpart::Renamed(is) => {
            // If the types are compatible, the field was renamed. Otherwise a new field has taken the number of a removed field.
            let same = sides.apart(|sides| field::compare(sides, &place, was, is));
            if same.iter().any(|found| found.whom == Whom::Running) {
                sides.report_instead(
                    Whom::Running,
                    &place,
                    format!("it was removed, and `{}` now has its number", is.name()),
                    format!(
                        "`{}` from peers with the old schema is read as `{}`, and vice versa",
                        was.name(),
                        is.name()
                    ),
                    format!("use another number for `{}`, and {}", is.name(), reserve(was)),
                );
            } else {
                gaps::renamed_field(sides, (name, old, was), (new_name, new, is));
                sides.report(
                    Whom::Text,
                    &place,
                    format!("it was renamed to `{}`", is.name()),
                    format!("the bytes are the same, but JSON and existing code use `{}`", was.name()),
                );
                field::compare(sides, &place, was, is);
            }
        }
        Counterpart::Removed => removed(sides, &place, was, new),
    }
}

fn removed(sides: &mut Sides<'_>, place: &str, was: &FieldDescriptorProto, new: &DescriptorProto) {
    let number = new
        .reserved_range
        .iter()
        .any(|range| holds(range, was.number()));
    let name = new.reserved_name.iter().any(|name| name == was.name());
    match (number, name) {
        (true, true) => {}
        (false, _) => sides.report_instead(
            Whom::Running,
            place,
            "it was removed, and its number is not reserved",
            format!(
                "peers with the old schema still send the number {}, so a new field with this number would receive their values",
                was.number()
            ),
            reserve(was),
        ),
        (true, false) => sides.report_instead(
            Whom::Text,
            place,
            "it was removed, and its name is not reserved",
            format!(
                "users of JSON still write `{}`, so a new field with this name would receive their values",
                was.name()
            ),
            reserve(was),
        ),
    }
}

fn reserve(was: &FieldDescriptorProto) -> String {
    format!(
        "write `#[reserved({}, \"{}\")]` before the type",
        was.number(),
        was.name()
    )
}

/// Returns whether the range contains `number`. The end of a reserved range of a message is exclusive.
fn holds(range: &ReservedRange, number: i32) -> bool {
    (range.start()..range.end()).contains(&number)
}

/// Reports numbers and names that are no longer reserved.
fn reserved(sides: &mut Sides<'_>, name: &str, old: &DescriptorProto, new: &DescriptorProto) {
    let place = format!("message {name}");
    for range in &old.reserved_range {
        // The first free number of the old range is either its start, or directly after the end of a new range.
        let starts = new.reserved_range.iter().map(ReservedRange::end);
        let free = starts
            .chain([range.start()])
            .filter(|number| holds(range, *number))
            .find(|number| !new.reserved_range.iter().any(|range| holds(range, *number)));
        if let Some(number) = free {
            let taken = new.field.iter().find(|field| field.number() == number);
            sides.report_instead(
                Whom::Running,
                &place,
                match taken {
                    Some(field) => format!(
                        "`{}` has the number {number}, which was reserved",
                        field.name()
                    ),
                    None => format!("the number {number} is no longer reserved"),
                },
                "a removed field had this number, and peers with an old schema may still send it",
                format!("write `#[reserved({number})]` before the type"),
            );
        }
    }
    for reserved in &old.reserved_name {
        if !new.reserved_name.contains(reserved) {
            sides.report_instead(
                Whom::Text,
                &place,
                match new.field.iter().any(|field| field.name() == reserved) {
                    true => format!("a field has the name `{reserved}`, which was reserved"),
                    false => format!("the name `{reserved}` is no longer reserved"),
                },
                "a removed field had this name, and users of JSON may still write it",
                format!("write `#[reserved(\"{reserved}\")]` before the type"),
            );
        }
    }
}

/// Returns the `oneof` of a field. Ignores the synthetic `oneof` of an optional field.
fn oneof<'a>(message: &'a DescriptorProto, field: &FieldDescriptorProto) -> Option<&'a str> {
    if field.proto3_optional() {
        return None;
    }
    let index = usize::try_from(field.oneof_index?).ok()?;
    message.oneof_decl.get(index).map(|oneof| oneof.name())
}

/// Returns the numbers of the fields in the `oneof` with the name `of`.
fn members<'a>(message: &'a DescriptorProto, of: &str) -> BTreeSet<i32> {
    let fields: std::slice::Iter<'a, _> = message.field.iter();
    fields
        .filter(|field| oneof(message, field) == Some(of))
        .map(FieldDescriptorProto::number)
        .collect()
}

fn oneofs(sides: &mut Sides<'_>, name: &str, old: &DescriptorProto, new: &DescriptorProto) {
    let mut renamed = BTreeSet::new();
    for was in &old.field {
        let Some(is) = new.field.iter().find(|is| is.number() == was.number()) else {
            continue;
        };
        let before: BTreeSet<i32> = old.field.iter().map(FieldDescriptorProto::number).collect();
        match (oneof(old, was), oneof(new, is)) {
            (None, None) => {}
            (Some(was_in), Some(is_in)) if was_in == is_in => {}
            // The new `oneof` contains only fields from the old `oneof` and new fields, so the `oneof` was renamed.
            (Some(was_in), Some(is_in))
                if members(new, is_in).intersection(&before).all(|it| members(old, was_in).contains(it)) =>
            {
                if renamed.insert(was_in) {
                    sides.report(
                        Whom::Rebuilt,
                        format!("{name}.{was_in} (oneof)"),
                        format!("it was renamed to `{is_in}`"),
                        "the bytes are the same, but existing code uses the old name",
                    );
                }
            }
            // A `oneof` with one existing field is compatible: the only difference is that the field can be unset.
            (None, Some(is_in)) if members(new, is_in).intersection(&before).count() <= 1 => {
                sides.report(
                    Whom::Rebuilt,
                    place(name, was),
                    format!("it is now in the oneof `{is_in}`"),
                    "the bytes are the same, but generated code reads and sets the field in another way",
                );
            }
            (None, Some(is_in)) => sides.report(
                Whom::Running,
                place(name, was),
                format!("it is now in the oneof `{is_in}`"),
                "peers with the old schema may send it together with other fields of the oneof, and only the last of these fields is kept",
            ),
            (Some(was_in), None) => sides.report(
                Whom::Running,
                place(name, was),
                format!("it is no longer in the oneof `{was_in}`"),
                "if it is sent together with another field of the oneof, peers with the old schema read only one of the two",
            ),
            (Some(was_in), Some(is_in)) => sides.report(
                Whom::Running,
                place(name, was),
                format!("it is now in the oneof `{is_in}`, and was in `{was_in}`"),
                "fields that excluded each other can now be sent together, and vice versa, and the other side then loses a field",
            ),
        }
    }
}
