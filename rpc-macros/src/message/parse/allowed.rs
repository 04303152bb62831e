//! Parses the attributes with which a field or a variant allows differences between versions.

use syn::{Attribute, Field, Ident, LitStr, Token, ext::IdentExt as _, punctuated::Punctuated};

use super::attributes::{find, flag};
use crate::{
    message::{errors::Errors, model::Allowed},
    name::is_proto_name,
    serde_attributes::is_empty_by_default,
    types::named,
};

pub(super) fn of_field(field: &Field, errors: &mut Errors) -> Allowed {
    let attrs = &field.attrs;
    if find(attrs, "not_sent").is_some() {
        refuse(
            attrs,
            "a field that is not sent needs no such attribute: remove it",
            errors,
        );
        return Allowed::default();
    }
    Allowed {
        may_be_missing: flag(attrs, "empty_if_missing", errors).is_some()
            || is_empty_by_default(field) && named(&field.ty, "Option").is_none(),
        may_be_ignored: flag(attrs, "ignorable", errors).is_some(),
        former_names: former_names(attrs, errors),
    }
}

pub(super) fn of_variant(attrs: &[Attribute], errors: &mut Errors) -> Allowed {
    for attribute in ["empty_if_missing", "ignorable"]
        .iter()
        .filter_map(|it| find(attrs, it))
    {
        errors.add_at(
            attribute,
            "this attribute belongs on a field: for variants that a peer lacks, give the enum a variant with `#[unknown]`",
        );
    }
    Allowed {
        former_names: former_names(attrs, errors),
        ..Allowed::default()
    }
}

/// Reports each of the attributes with this message.
pub(super) fn refuse(attrs: &[Attribute], message: &str, errors: &mut Errors) {
    for attribute in attrs.iter().filter(|it| crate::attr::allows_difference(it)) {
        errors.add_at(attribute, message);
    }
}

fn former_names(attrs: &[Attribute], errors: &mut Errors) -> Vec<Ident> {
    let mut names = Vec::new();
    for attribute in attrs.iter().filter(|it| it.path().is_ident("renamed_from")) {
        let texts = attribute.parse_args_with(Punctuated::<LitStr, Token![,]>::parse_terminated);
        let Some(texts) = texts.ok().filter(|it| !it.is_empty()) else {
            errors.add_at(
                attribute,
                "the earlier name must be a string: write `#[renamed_from(\"name\")]`",
            );
            continue;
        };
        for text in texts {
            match text.parse_with(Ident::parse_any) {
                Ok(name) if is_proto_name(&name.unraw().to_string()) => names.push(name),
                _ => errors.add_at(
                    text,
                    "not a valid name: write the earlier name of this field or variant",
                ),
            }
        }
    }
    names
}
