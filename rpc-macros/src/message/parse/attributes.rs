//! Finds the attributes of messages, fields and variants, and reports misplaced attributes.

use syn::{
    Attribute, Data, Expr, ExprLit, Fields, Ident, Lit, Meta, Path, Token, punctuated::Punctuated,
};

use crate::message::errors::Errors;

/// Returns the first attribute with this name.
pub(super) fn find<'a>(attrs: &'a [Attribute], name: &str) -> Option<&'a Attribute> {
    attrs
        .iter()
        .find(|attribute| attribute.path().is_ident(name))
}

/// Returns the first attribute with this name. Reports an error if the attribute has arguments.
pub(super) fn flag<'a>(
    attrs: &'a [Attribute],
    name: &str,
    errors: &mut Errors,
) -> Option<&'a Attribute> {
    let attribute = find(attrs, name)?;
    if attribute.meta.require_path_only().is_err() {
        errors.add_at(
            attribute,
            format!("this attribute takes no arguments: write `#[{name}]`"),
        );
    }
    Some(attribute)
}

/// Returns whether only `#[derive(Message)]` understands the attribute.
pub(crate) fn is_helper(attribute: &Attribute) -> bool {
    HELPERS
        .iter()
        .any(|helper| attribute.path().is_ident(helper))
        || crate::attr::allows_difference(attribute)
}

const HELPERS: [&str; 13] = [
    "message_beside",
    "message_bounds",
    "message_lent",
    "message_way",
    "not_sent",
    "ignore_serde",
    "convert",
    "tag",
    "unknown",
    "prost",
    "within",
    "reserved",
    "proto_name",
];

/// Returns the text of the doc comment, joined by `\n`, without the space after each `///`.
pub(super) fn docs(attrs: &[Attribute]) -> String {
    let lines: Vec<String> = attrs
        .iter()
        .filter_map(|attribute| match &attribute.meta {
            Meta::NameValue(meta) if meta.path.is_ident("doc") => match &meta.value {
                Expr::Lit(ExprLit {
                    lit: Lit::Str(text),
                    ..
                }) => Some(text.value()),
                _ => None,
            },
            _ => None,
        })
        .flat_map(|text| text.split('\n').map(str::to_owned).collect::<Vec<_>>())
        .map(|line| {
            line.strip_prefix(' ')
                .unwrap_or(&line)
                .trim_end()
                .to_owned()
        })
        .collect();
    lines.join("\n").trim_matches('\n').to_owned()
}

pub(super) fn is_deprecated(attrs: &[Attribute]) -> bool {
    find(attrs, "deprecated").is_some()
}

/// Returns whether a struct has `#[repr(packed)]`.
pub(super) fn is_packed(attrs: &[Attribute]) -> bool {
    attrs
        .iter()
        .filter(|attr| attr.path().is_ident("repr"))
        .flat_map(|attr| attr.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated))
        .flatten()
        .any(|hint| hint.path().is_ident("packed"))
}

pub(super) fn refuse_tag_and_unknown(attrs: &[Attribute], of: &str, errors: &mut Errors) {
    if let Some(attribute) = find(attrs, "tag") {
        errors.add_at(
            attribute,
            format!("{of} has no tag: only fields and variants have tags"),
        );
    }
    refuse_unknown(attrs, errors);
}

/// Reports `#[proto_name(..)]` on fields and variants. Only types can have this attribute.
pub(super) fn refuse_proto_name(attrs: &[Attribute], errors: &mut Errors) {
    if let Some(attribute) = find(attrs, "proto_name") {
        errors.add_at(
            attribute,
            "fields and variants have the same names in protobuf as in Rust: rename the item, or remove this attribute",
        );
    }
}

/// Returns whether a field lacks `#[not_sent]`. Reports invalid arguments of that attribute.
pub(super) fn is_sent(attrs: &[Attribute], errors: &mut Errors) -> bool {
    let Some(attribute) = find(attrs, "not_sent") else {
        return true;
    };
    let is_valid = matches!(attribute.meta, Meta::Path(_))
        || attribute
            .parse_args()
            .is_ok_and(|word: Ident| word == "omitted_by_hand");
    if !is_valid {
        errors.add_at(
            attribute,
            "write `#[not_sent]`, or `#[not_sent(omitted_by_hand)]` if a handwritten `Serialize` leaves the field out",
        );
    }
    false
}

pub(super) fn refuse_not_sent(attrs: &[Attribute], errors: &mut Errors) {
    if let Some(attribute) = find(attrs, "not_sent") {
        errors.add_at(
            attribute,
            "this attribute belongs on a field: move it there",
        );
    }
}

/// Returns the members with `#[cfg]`, which `#[message]` has listed before the compiler removed any of them.
pub(super) fn gated(attrs: &[Attribute]) -> Vec<Path> {
    // The detail of an error has a second list, from its derive.
    let lists = attrs
        .iter()
        .filter(|it| it.path().is_ident("message_gated"));
    let lists =
        lists.flat_map(|it| it.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated));
    lists.flatten().collect()
}

pub(super) fn refuse_unknown(attrs: &[Attribute], errors: &mut Errors) {
    if let Some(attribute) = find(attrs, "unknown") {
        errors.add_at(attribute, "this attribute belongs on a variant of an enum");
    }
}

/// Returns whether a field or variant has a `#[cfg]` or `#[cfg_attr]`, which the attribute macro cannot evaluate.
pub(crate) fn has_cfg(data: &Data) -> bool {
    let conditional =
        |attrs: &[Attribute]| find(attrs, "cfg").is_some() || find(attrs, "cfg_attr").is_some();
    let any = |fields: &Fields| fields.iter().any(|field| conditional(&field.attrs));
    match data {
        Data::Struct(data) => any(&data.fields),
        Data::Enum(data) => data
            .variants
            .iter()
            .any(|variant| conditional(&variant.attrs) || any(&variant.fields)),
        Data::Union(_) => false,
    }
}
