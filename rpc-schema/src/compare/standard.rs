//! Compares the messages that stand for tuples, ranges and serde types. Their fields do not say everything about their meaning.

use prost_types::DescriptorProto;

use super::{breaks::Whom, sides::Sides};

/// Reports the changes for which servers refuse calls, although protobuf allows them.
pub(super) fn compare(
    sides: &mut Sides<'_>,
    name: &str,
    old: &DescriptorProto,
    new: &DescriptorProto,
) {
    let change = if kind(old) != kind(new) {
        format!("`{}` gives its fields another meaning", new.name())
    } else if (is_tuple(old) || is_tuple(new)) && old.field.len() != new.field.len() {
        format!(
            "the number of its values is now {}, and was {}",
            new.field.len(),
            old.field.len()
        )
    } else {
        return;
    };
    sides.report_instead(
        Whom::Running,
        format!("message {name}"),
        change,
        "servers of blixard-rpc refuse the calls of peers with the other type",
        "add a field or a method for the new type",
    );
}

/// Returns the name of a range without its argument, or that of a value in CBOR.
fn kind(message: &DescriptorProto) -> Option<&str> {
    let name = message.name();
    match name.split_once("Of") {
        Some((
            range @ ("Range" | "RangeInclusive" | "RangeFrom" | "RangeTo" | "RangeToInclusive"),
            _,
        )) => Some(range),
        _ => ["CborValue", "RangeFull"].contains(&name).then_some(name),
    }
}

fn is_tuple(message: &DescriptorProto) -> bool {
    message
        .field
        .first()
        .is_some_and(|it| it.name() == "field0")
}
