//! Reports the added, removed and renamed members of Rust types for which servers refuse calls. Other types keep the rules of protobuf.

use blixard_rpc::internal::outline::{Allowed, Cardinality, Counterpart, FieldKind, Gap};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, field_descriptor_proto::Type,
};

use super::{
    breaks::Whom,
    declared::is_from_rust,
    index::{Index, plain},
    sides::Sides,
};

/// Reports the fields that only one version of a message has.
pub(super) fn fields(
    sides: &mut Sides<'_>,
    (old_name, old): (&str, &DescriptorProto),
    (new_name, new): (&str, &DescriptorProto),
) {
    if !sides.new.is_from_rust(new_name) {
        return;
    }
    for is in only_of(new, old) {
        if let Some(gap) = if_missing(&sides.new, new_name, is) {
            let change = "it was added, and peers with the old schema lack it";
            report(sides, place(new_name, is), change, gap, gap.remedy());
        }
    }
    for was in only_of(old, new) {
        let allowed = sides.old.declared.allows(old_name, was.number());
        let is_sent = !is_variant(was) && sides.old.is_in_request(old_name);
        let gap = if_missing(&sides.old, old_name, was);
        if let Some(gap) = gap.or_else(|| allowed.if_unknown().filter(|_| is_sent)) {
            let change = "it was removed, and peers with the old schema rely on it";
            let remedy = "keep the field until all peers declare it with `#[empty_if_missing]`, and in a request also with `#[ignorable]`";
            report(sides, place(old_name, was), change, gap, remedy);
        }
    }
}

/// Reports a field that has another name, and the same number and type.
pub(super) fn renamed_field(
    sides: &mut Sides<'_>,
    (old_name, old, was): (&str, &DescriptorProto, &FieldDescriptorProto),
    (new_name, new, is): (&str, &DescriptorProto, &FieldDescriptorProto),
) {
    if !is_wrapper(old) && !is_wrapper(new) {
        let names = [was.name(), is.name()].map(key);
        renamed(
            sides,
            place(old_name, was),
            [old_name, new_name],
            was.number(),
            names,
        );
    }
}

/// Reports the values of an enum that have another name.
pub(super) fn values(
    sides: &mut Sides<'_>,
    (old_name, old): (&str, &EnumDescriptorProto),
    (new_name, new): (&str, &EnumDescriptorProto),
) {
    for was in &old.value {
        if let Counterpart::Renamed(is) =
            Counterpart::of(was, &new.value, |it| (it.name(), it.number()))
        {
            // The name of a value begins with that of its enum, which may change.
            let names = [(old, was), (new, is)].map(|(of, value)| {
                let name = key(value.name());
                name.strip_prefix(&key(of.name()))
                    .unwrap_or(&name)
                    .to_owned()
            });
            let place = format!("{old_name}.{} ({})", was.name(), was.number());
            renamed(sides, place, [old_name, new_name], was.number(), names);
        }
    }
}

/// Returns the full name and the number of a field.
pub(super) fn place(message: &str, field: &FieldDescriptorProto) -> String {
    format!("{message}.{} (field {})", field.name(), field.number())
}

/// The `.proto` text does not show whether the source has stated a number, so the report cannot exclude that case.
fn renamed(
    sides: &mut Sides<'_>,
    place: String,
    owners: [&str; 2],
    number: i32,
    names: [String; 2],
) {
    let allowed = [(&sides.old, owners[0]), (&sides.new, owners[1])].map(|(index, owner)| {
        let mut allowed = index.declared.allows(owner, number);
        allowed.former_names.iter_mut().for_each(|it| *it = key(it));
        allowed
    });
    let gap = Allowed::if_paired([0, 1].map(|side| (&names[side], &allowed[side])));
    if let Some(gap) = gap.filter(|_| sides.new.is_from_rust(owners[1])) {
        let change = "its number has another name, which peers accept only if both versions state the number";
        report(sides, place, change, gap, gap.remedy());
    }
}

fn report(sides: &mut Sides<'_>, place: String, change: &str, gap: Gap, remedy: &str) {
    let effect = format!("servers of blixard-rpc refuse such calls: {}", gap.effect());
    sides.report_instead(Whom::Running, place, change, effect, remedy);
}

/// Returns the fields of which the other version has neither the name nor the number.
fn only_of<'a>(
    own: &'a DescriptorProto,
    other: &'a DescriptorProto,
) -> impl Iterator<Item = &'a FieldDescriptorProto> {
    own.field.iter().filter(|field| {
        let found = Counterpart::of(*field, &other.field, |it| (it.name(), it.number()));
        matches!(found, Counterpart::Removed)
    })
}

fn if_missing(index: &Index<'_>, owner: &str, field: &FieldDescriptorProto) -> Option<Gap> {
    let cardinality = match FieldKind::of(field, None).cardinality {
        Cardinality::Optional if field.r#type() == Type::Message && !is_variant(field) => {
            let message = |name| index.messages.get(name);
            let is_unit =
                message(plain(field.type_name())).is_some_and(|it| it.is.field.is_empty());
            // Only a descriptor that comes directly from Rust shows whether such a field is an `Option`.
            let is_option = message(owner).is_some_and(|it| is_from_rust(it.file))
                && !index.declared.is_always_set(owner, field.number());
            if is_unit || is_option {
                Cardinality::Optional
            } else {
                Cardinality::One
            }
        }
        cardinality => cardinality,
    };
    index
        .declared
        .allows(owner, field.number())
        .if_missing(cardinality)
}

fn is_variant(field: &FieldDescriptorProto) -> bool {
    field.oneof_index.is_some() && !field.proto3_optional()
}

/// Returns whether the framework has put this message around a result or an item, whose name it has chosen.
fn is_wrapper(message: &DescriptorProto) -> bool {
    matches!(&message.field[..], [only] if only.name() == "value")
        && ["Request", "Response"]
            .iter()
            .any(|it| message.name().ends_with(it))
}

/// Returns a name without its case and its underscores, which differ between Rust and protobuf.
fn key(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}
