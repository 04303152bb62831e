//! Compares the values of enums, their numbers and their names.

use blixard_rpc::internal::outline::Counterpart;
use prost_types::{EnumDescriptorProto, EnumValueDescriptorProto};

use super::{breaks::Whom, gaps, sides::Sides};

/// Compares enums with the same name. If the type of a field changed from one enum to another, `field` compares these enums.
pub(super) fn enums(sides: &mut Sides<'_>) {
    let before: Vec<_> = sides
        .old
        .enums
        .iter()
        .filter(|(_, entry)| entry.own)
        .map(|(name, entry)| (name.clone(), entry.is))
        .collect();
    let used = sides.old.used();
    for (name, old) in before {
        let translated = sides.translate(&name);
        match sides.new.enums.get(&translated).map(|entry| entry.is) {
            Some(new) => sides.about(&name, |sides| {
                pair(sides, (&name, old), (&translated, new));
            }),
            None if used.contains(&name) => {}
            None => sides.report(
                Whom::Rebuilt,
                format!("enum {name}"),
                "it was removed",
                "code that uses it no longer compiles",
            ),
        }
    }
}

/// Compares two enums, regardless of their names.
pub(super) fn pair(
    sides: &mut Sides<'_>,
    (old_name, old): (&str, &EnumDescriptorProto),
    (new_name, new): (&str, &EnumDescriptorProto),
) {
    if !sides.begin(old_name, new_name) {
        return;
    }
    for was in &old.value {
        value(sides, old_name, was, new);
    }
    gaps::values(sides, (old_name, old), (new_name, new));
    for range in &old.reserved_range {
        let holds = |number: i32| {
            new.reserved_range
                .iter()
                .any(|range| (range.start()..=range.end()).contains(&number))
        };
        let ends = new
            .reserved_range
            .iter()
            .map(|range| range.end().saturating_add(1));
        let free = ends
            .chain([range.start()])
            .filter(|number| (range.start()..=range.end()).contains(number))
            .find(|number| !holds(*number));
        if let Some(number) = free {
            let taken = new.value.iter().find(|value| value.number() == number);
            sides.report_instead(
                Whom::Running,
                format!("enum {old_name}"),
                match taken {
                    Some(value) => format!(
                        "`{}` has the number {number}, which was reserved",
                        value.name()
                    ),
                    None => format!("the number {number} is no longer reserved"),
                },
                "a removed value had this number, and peers with an old schema may still send it",
                format!("write `#[reserved({number})]` before the type"),
            );
        }
    }
    for reserved in &old.reserved_name {
        if !new.reserved_name.contains(reserved) {
            sides.report_instead(
                Whom::Text,
                format!("enum {old_name}"),
                format!("the name `{reserved}` is no longer reserved"),
                "a removed value had this name, and users of JSON may still write it",
                format!("write `#[reserved(\"{reserved}\")]` before the type"),
            );
        }
    }
}

fn value(
    sides: &mut Sides<'_>,
    name: &str,
    was: &EnumValueDescriptorProto,
    new: &EnumDescriptorProto,
) {
    let place = format!("{name}.{} ({})", was.name(), was.number());
    let numbered = new.value.iter().find(|is| is.number() == was.number());
    let reserve = format!(
        "write `#[reserved({}, \"{}\")]` before the enum",
        was.number(),
        was.name()
    );
    match Counterpart::of(was, &new.value, |it| (it.name(), it.number())) {
        Counterpart::Same(_) => {}
        Counterpart::Moved(is) => sides.report_instead(
            Whom::Running,
            place,
            format!("its number is now {}", is.number()),
            match numbered {
                Some(other) => format!("`{}` from peers with the old schema is read as `{}`, and vice versa", was.name(), other.name()),
                None => format!("`{}` from peers with the old schema is unknown, and vice versa", was.name()),
            },
            format!("keep the number {}", was.number()),
        ),
        Counterpart::Renamed(is) => sides.report_instead(
            Whom::Text,
            place,
            format!("`{}` now has its number", is.name()),
            format!(
                "a renamed value is the same on the wire, but JSON and existing code use `{}`; running clients would misread a value with \
                 another meaning",
                was.name()
            ),
            format!("keep the old name; or, if the meaning changed, use another number for `{}`, and {reserve}", is.name()),
        ),
        Counterpart::Removed => {
            let number = new
                .reserved_range
                .iter()
                .any(|range| (range.start()..=range.end()).contains(&was.number()));
            let name = new.reserved_name.iter().any(|name| name == was.name());
            match (number, name) {
                (true, true) => {}
                (false, _) => sides.report_instead(
                    Whom::Running,
                    place,
                    "it was removed, and its number is not reserved",
                    "peers with the old schema still send its number, which would be read as a new value with the same number",
                    reserve,
                ),
                (true, false) => sides.report_instead(
                    Whom::Text,
                    place,
                    "it was removed, and its name is not reserved",
                    "users of JSON still write its name, which would be read as a new value with the same name",
                    reserve,
                ),
            }
        }
    }
}
