//! Parses an error enum into the model. Each mistake is reported once, on the smallest span, with the correct form.

use syn::{Attribute, Data, DataEnum, DeriveInput, Fields, Ident, LitStr, Type, ext::IdentExt};

use super::model::{Field, Payload, RpcError, Variant};
use crate::{
    attr::{self, VariantSettings},
    errors::Errors,
    name::invalid_name,
};

/// Parses an error enum. Returns `None` if the item is not an enum or has no variant for other statuses.
pub(super) fn rpc_error(input: &DeriveInput, errors: &Errors) -> Option<RpcError> {
    let package = attr::error_settings(of_name(&input.attrs, "rpc"), errors);
    if !input.generics.params.is_empty() {
        errors.at(
            &input.generics.params,
            "an error that is sent cannot be generic: write concrete types",
        );
    }
    let Data::Enum(data) = &input.data else {
        errors.at(
            &input.ident,
            format_args!("`#[derive(RpcError)]` belongs on an enum with a variant for each kind of failure: write `enum {} {{ .., #[rpc(status)] Other(Status) }}`", input.ident),
        );
        return None;
    };
    refuse_name(&input.ident, errors);
    let mut variants = Vec::new();
    let mut other_statuses: Option<Ident> = None;
    for variant in &data.variants {
        let settings = attr::variant_settings(of_name(&variant.attrs, "rpc"), errors);
        for field in &variant.fields {
            for attr in of_name(&field.attrs, "rpc") {
                errors.at(
                    attr,
                    "`#[rpc(..)]` is not allowed on a field: write it on the variant, and set the number of a field with `#[tag(1)]`",
                );
            }
        }
        match &settings.status {
            None => variants.extend(detail_variant(variant, settings, errors)),
            Some(key) if other_statuses.is_some() => errors.at(
                key,
                "only one variant can hold all other statuses: remove `status` here, or from the first variant",
            ),
            Some(_) => {
                check_status_variant(variant, &settings, errors);
                other_statuses = Some(variant.ident.clone());
            }
        }
    }
    if other_statuses.is_none() {
        errors.at(
            &input.ident,
            "calls also fail for reasons that have no variant, such as a broken connection: add a variant for them, `#[rpc(status)] Other(Status)`",
        );
    }
    let name = format!("{}Detail", input.ident.unraw());
    Some(RpcError {
        ident: input.ident.clone(),
        attrs: ["doc", "reserved"]
            .iter()
            .flat_map(|name| of_name(&input.attrs, name))
            .cloned()
            .collect(),
        type_url: match &package {
            Some(package) => format!("type.googleapis.com/{package}.{name}"),
            None => format!("type.googleapis.com/{name}"),
        },
        package: package.unwrap_or_default(),
        has_display: has_display(data, &variants, errors),
        variants,
        other_statuses: other_statuses?,
    })
}

/// Reports a name that is not valid in protobuf. The detail, which is a message, has the same names as the enum.
fn refuse_name(ident: &Ident, errors: &Errors) {
    if let Some(message) = invalid_name(ident, &ident.unraw().to_string(), None) {
        errors.at(ident, message);
    }
}

fn of_name<'a>(attrs: &'a [Attribute], name: &'a str) -> impl Iterator<Item = &'a Attribute> {
    attrs.iter().filter(move |attr| attr.path().is_ident(name))
}

/// Returns the attributes that also belong to the detail.
fn carried(attrs: &[Attribute]) -> Vec<Attribute> {
    attrs
        .iter()
        .filter(|attr| {
            [
                "doc",
                "tag",
                "convert",
                "prost",
                "not_sent",
                "cfg",
                "reserved",
                "deprecated",
            ]
            .iter()
            .any(|name| attr.path().is_ident(name))
        })
        .cloned()
        .collect()
}

/// Parses a variant that is sent as a detail.
fn detail_variant(
    variant: &syn::Variant,
    settings: VariantSettings,
    errors: &Errors,
) -> Option<Variant> {
    refuse_name(&variant.ident, errors);
    for ident in variant
        .fields
        .iter()
        .filter_map(|field| field.ident.as_ref())
    {
        refuse_name(ident, errors);
    }
    let payload = match &variant.fields {
        Fields::Unit => Payload::Nothing,
        Fields::Named(fields) => Payload::Fields(
            fields
                .named
                .iter()
                .filter_map(|field| {
                    Some(Field {
                        attrs: carried(&field.attrs),
                        ident: field.ident.clone()?,
                        ty: field.ty.clone(),
                    })
                })
                .collect(),
        ),
        Fields::Unnamed(fields) => match &fields.unnamed.iter().collect::<Vec<_>>()[..] {
            [field] => Payload::Value {
                attrs: carried(&field.attrs),
                ty: Box::new(field.ty.clone()),
            },
            _ => {
                errors.at(
                    &variant.fields,
                    format_args!(
                        "a variant holds no data, one value or named fields: write `{} {{ name: Type }}`",
                        variant.ident
                    ),
                );
                return None;
            }
        },
    };
    let of_thiserror = || {
        let list = of_name(&variant.attrs, "error")
            .next()?
            .meta
            .require_list()
            .ok()?;
        syn::parse2(list.tokens.clone().into_iter().next()?.into()).ok()
    };
    let text = settings.message.clone().or_else(of_thiserror);
    Some(Variant {
        text: text.map(|it| it.value()).unwrap_or_default(),
        ident: variant.ident.clone(),
        cfgs: of_name(&variant.attrs, "cfg").cloned().collect(),
        attrs: carried(&variant.attrs),
        code: settings
            .code
            .unwrap_or_else(|| Ident::new("Unknown", variant.ident.span())),
        message: settings.message,
        payload,
    })
}

/// Checks the variant that holds all other statuses.
fn check_status_variant(variant: &syn::Variant, settings: &VariantSettings, errors: &Errors) {
    let holds_status = match &variant.fields {
        Fields::Unnamed(fields) if fields.unnamed.len() == 1 => {
            matches!(&fields.unnamed[0].ty, Type::Path(path)
                if path.path.segments.last().is_some_and(|last| last.ident == "Status"))
        }
        _ => false,
    };
    if !holds_status {
        let message = format!(
            "this variant holds the received status: write `{}(Status)`",
            variant.ident
        );
        match &variant.fields {
            Fields::Unit => errors.at(&variant.ident, message),
            fields => errors.at(fields, message),
        }
    }
    let beside = "the status in this variant already has a code and a message: remove this setting";
    if let Some(code) = &settings.code {
        errors.at(code, beside);
    }
    if let Some(message) = &settings.message {
        errors.at(message, beside);
    }
    for attr in of_name(&variant.attrs, "tag") {
        errors.at(attr, "this variant is not sent as a detail: remove the tag");
    }
}

/// Returns whether the variants have messages for `Display`. Reports an error if only some variants have a message.
fn has_display(data: &DataEnum, variants: &[Variant], errors: &Errors) -> bool {
    let has_display = variants.iter().any(|variant| variant.message.is_some());
    if has_display && variants.len() + 1 >= data.variants.len() {
        for variant in variants.iter().filter(|variant| variant.message.is_none()) {
            errors.at(
                &variant.ident,
                format_args!(
                    "`{}` has no message, but other variants have one: write `#[rpc(message = \"..\")]` on every variant, or on none and implement `Display`",
                    variant.ident
                ),
            );
        }
    }
    has_display
}

/// Returns the message of a variant `Variant(T)` with `{value}` in place of `{0}`.
pub(super) fn with_named_value(message: &LitStr) -> LitStr {
    let text = message.value();
    let mut out = String::with_capacity(text.len() + 8);
    let mut rest = text.as_str();
    while let Some((before, after)) = rest.split_once('{') {
        out.push_str(before);
        out.push('{');
        rest = after;
        if let Some(after) = rest.strip_prefix('{') {
            out.push('{');
            rest = after;
        } else if rest.starts_with("0}") || rest.starts_with("0:") {
            out.push_str("value");
            rest = &rest[1..];
        }
    }
    out.push_str(rest);
    LitStr::new(&out, message.span())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_of_a_message_is_named() {
        let check = |before: &str, after: &str| {
            let before = LitStr::new(before, proc_macro2::Span::call_site());
            assert_eq!(with_named_value(&before).value(), after);
        };
        check("none", "none");
        check("a {0} b {0:?} c", "a {value} b {value:?} c");
        check("{{0}} {1} {x} {{{0}}}", "{{0}} {1} {x} {{{value}}}");
        check("open {", "open {");
    }
}
