//! Parses an error enum into the model. Each mistake is reported once, on the smallest span, with the correct form.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{
    Attribute, Data, DataEnum, DeriveInput, Fields, Ident, Index, LitStr, Member, ext::IdentExt,
    visit_mut::VisitMut,
};

use super::model::{Field, RpcError, Variant};
use crate::{
    attr::{self, VariantSettings},
    errors::Errors,
    name::invalid_name,
    types::named,
    way,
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
            format_args!("`#[derive(RpcError)]` belongs on an enum with a variant for each kind of failure: write `enum {} {{ #[rpc(message = \"..\")] Failed, #[rpc(status)] Other(Status) }}`", input.ident),
        );
        return None;
    };
    refuse_name(&input.ident, errors);
    let mut variants = Vec::new();
    let mut other_statuses: Option<Ident> = None;
    let mut has_from = false;
    let mut converted = Vec::new();
    let is_marked = |it: &syn::Variant| {
        attr::variant_settings(of_name(&it.attrs, "rpc"), &Errors::default())
            .status
            .is_some()
    };
    let has_mark = data.variants.iter().any(is_marked);
    for variant in &data.variants {
        let mut settings = attr::variant_settings(of_name(&variant.attrs, "rpc"), errors);
        if !has_mark && other_statuses.is_none() && holds(variant, "Status") {
            settings.status = Some(variant.ident.clone());
        }
        for field in &variant.fields {
            for attr in of_name(&field.attrs, "rpc") {
                errors.at(
                    attr,
                    "`#[rpc(..)]` is not allowed on a field: write it on the variant, and set the number of a field with `#[tag(1)]`",
                );
            }
        }
        match (settings.from.take(), &settings.status) {
(Some((_, types)), Some(_)) => converted = types,
(Some((key, _)), None) => errors.at(key, "`from` belongs to the variant that holds all other statuses: write `#[rpc(status, from = ..)]` there"),
(None, _) => {}
}
        match &settings.status {
            None => {
                let mut variant = variant.clone();
                NameSelf(&input.ident).visit_fields_mut(&mut variant.fields);
                variants.push(detail_variant(&variant, settings, errors));
            }
            Some(key) if other_statuses.is_some() => errors.at(
                key,
                "only one variant can hold all other statuses: remove this variant",
            ),
            Some(_) => {
                check_status_variant(variant, &settings, errors);
                has_from = holds(variant, "Status")
                    && variant.fields.iter().any(|it| has(&it.attrs, "from"));
                other_statuses = Some(variant.ident.clone());
            }
        }
    }
    if other_statuses.is_none() {
        errors.at(
            &input.ident,
            "calls also fail for reasons that have no variant, such as a broken connection: add a variant for them, `#[rpc(status)] Other(Status)`, or write `#[rpc(status)]` before a variant with an `anyhow::Error`",
        );
    }
    let name = format!("{}Detail", input.ident.unraw());
    Some(RpcError {
        ident: input.ident.clone(),
        attrs: ["doc", "reserved"]
            .iter()
            .chain(&attr::DIFFERENCES)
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
        has_from,
        converted,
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

fn has(attrs: &[Attribute], name: &str) -> bool {
    of_name(attrs, name).next().is_some()
}

/// Returns whether the variant has one value, whose type has this name.
fn holds(variant: &syn::Variant, name: &str) -> bool {
    variant.fields.len() == 1
        && variant
            .fields
            .iter()
            .all(|it| it.ident.is_none() && named(&it.ty, name).is_some())
}

/// Returns the positions of the fields that hold other errors in a variant of thiserror, unless an attribute says how they are sent.
fn causes(variant: &syn::Variant) -> Vec<usize> {
    let Some(text) = of_name(&variant.attrs, "error").next() else {
        return Vec::new();
    };
    let is_transparent = text.parse_args().is_ok_and(|it: Ident| it == "transparent");
    let causes = variant.fields.iter().enumerate().filter(|(_, field)| {
        let has_any = |names: &[&str]| names.iter().any(|it| has(&field.attrs, it));
        let is_source = is_transparent
            || has_any(&["from", "source"])
            || field.ident.as_ref().is_some_and(|it| it == "source");
        // `#[error("cannot read: {0}")] Io(io::Error)` is just as common.
        (is_source || names_error(field)) && !has_any(&["convert", "prost", "not_sent"])
    });
    causes.map(|it| it.0).collect()
}

/// Returns whether the message of a variant may print a field. `format` is a format string with its arguments, or another setting of
/// thiserror, such as `transparent`, which may print anything.
fn prints(format: TokenStream, member: &Member) -> bool {
    let mut tokens = format.into_iter();
    let Some(Ok(text)) = tokens
        .next()
        .map(|first| syn::parse2::<LitStr>(first.into()))
    else {
        return true;
    };
    let names = match member {
        Member::Named(name) => vec![name.unraw().to_string()],
        Member::Unnamed(Index { index: 0, .. }) => ["0", "_0", "value"].map(String::from).into(),
        Member::Unnamed(Index { index, .. }) => ["", "_", "value"]
            .map(|prefix| format!("{prefix}{index}"))
            .into(),
    };
    let (text, arguments) = (
        text.value().replace("{{", ""),
        TokenStream::from_iter(tokens).to_string(),
    );
    let placeholders = text
        .split('{')
        .skip(1)
        .filter_map(|rest| rest.split([':', '}']).next());
    placeholders
        .chain([&*arguments])
        .flat_map(|code| code.split(|letter: char| !letter.is_alphanumeric() && letter != '_'))
        .any(|word| word == "self" || names.iter().any(|name| name == word))
}

/// Returns whether a name in the type of the field ends with `Error`.
fn names_error(field: &syn::Field) -> bool {
    let text = field.ty.to_token_stream().to_string();
    text.split(|it: char| !it.is_alphanumeric())
        .any(|it| it.ends_with("Error"))
}

/// Replaces `Self`, which would name the detail, with the name of the enum.
struct NameSelf<'a>(&'a Ident);

impl VisitMut for NameSelf<'_> {
    fn visit_ident_mut(&mut self, ident: &mut Ident) {
        if ident == "Self" {
            ident.clone_from(self.0);
        }
    }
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
                || attr::allows_difference(attr)
        })
        .cloned()
        .collect()
}

/// Parses a variant that is sent as a detail.
fn detail_variant(variant: &syn::Variant, settings: VariantSettings, errors: &Errors) -> Variant {
    refuse_name(&variant.ident, errors);
    for ident in variant
        .fields
        .iter()
        .filter_map(|field| field.ident.as_ref())
    {
        refuse_name(ident, errors);
    }
    let fields = variant.fields.iter().zip(variant.fields.members());
    let mut fields = Vec::from_iter(fields.map(|(field, member)| Field {
        attrs: carried(&field.attrs),
        member,
        ty: field.ty.clone(),
    }));
    let causes = causes(variant);
    if !causes.is_empty() {
        let is_value = fields.len() == 1 && matches!(variant.fields, Fields::Unnamed(_));
        let types = causes.iter().map(|it| &fields[*it].ty);
        let way = way::first(
            &[(
                &syn::parse_quote!((#(#types,)*)),
                "VALUE",
                if is_value { "PRESENT" } else { "PLAIN" },
            )],
            "NEVER",
        );
        fields
            .iter_mut()
            .for_each(|it| it.attrs.push(way::attribute(&way)));
    }
    let of_thiserror = || {
        let list = of_name(&variant.attrs, "error").next()?.meta.require_list();
        Some(list.ok()?.tokens.clone())
    };
    let format = settings
        .message
        .as_ref()
        .map(ToTokens::to_token_stream)
        .or_else(of_thiserror);
    let is_printed = |at: &usize| {
        let Field { attrs, member, .. } = &fields[*at];
        (causes.contains(at) || has(attrs, "not_sent"))
            && format.clone().is_some_and(|format| prints(format, member))
    };
    let printed = (0..fields.len()).filter(is_printed).collect();
    let text =
        format.and_then(|format| syn::parse2::<LitStr>(format.into_iter().next()?.into()).ok());
    Variant {
        text: text.map(|it| it.value()).unwrap_or_default(),
        ident: variant.ident.clone(),
        cfgs: of_name(&variant.attrs, "cfg").cloned().collect(),
        attrs: carried(&variant.attrs),
        has_code: settings.code.is_some(),
        code: settings
            .code
            .unwrap_or_else(|| Ident::new("Unknown", variant.ident.span())),
        message: settings.message,
        fields,
        causes,
        printed,
    }
}

/// Checks the variant that holds all other statuses.
fn check_status_variant(variant: &syn::Variant, settings: &VariantSettings, errors: &Errors) {
    // `anyhow::Error`, `io::Error` and a boxed error can contain a status.
    let holds_error = variant.fields.len() == 1
        && variant
            .fields
            .iter()
            .all(|it| it.ident.is_none() && names_error(it));
    if !holds(variant, "Status") && !holds_error {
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
    for attr in variant
        .attrs
        .iter()
        .filter(|it| attr::allows_difference(it))
    {
        errors.at(
            attr,
            "this variant is not sent as a detail: remove this attribute",
        );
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

/// Returns the message of a variant with unnamed fields, with `{value}` in place of `{0}`, `{value1}` in place of `{1}`, and so on.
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
        } else if rest.starts_with(|it: char| it.is_ascii_digit()) {
            out.push_str("value");
        }
    }
    out.push_str(rest);
    LitStr::new(&out, message.span())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_fields_are_found() {
        for (format, member, expected) in [
            ("transparent", "0", true),
            ("fmt = show", "source", true),
            (r#""db: {0:?}""#, "0", true),
            (r#""db: {}", .1.url"#, "1", true),
            (r#""db: {}", self.describe()"#, "source", true),
            (r#""db: {{{source}}}""#, "source", true),
            (r#""no source for {{source}} {name:0}""#, "source", false),
            (r#""no row {1:0}, {}", .1"#, "0", false),
        ] {
            let member = syn::parse_str(member).unwrap();
            assert_eq!(
                prints(format.parse().unwrap(), &member),
                expected,
                "{format}"
            );
        }
    }

    #[test]
    fn the_value_of_a_message_is_named() {
        let check = |before: &str, after: &str| {
            let before = LitStr::new(before, proc_macro2::Span::call_site());
            assert_eq!(with_named_value(&before).value(), after);
        };
        check("none", "none");
        check("a {0} b {0:?} c", "a {value} b {value:?} c");
        check("{{0}} {1} {x} {{{0}}}", "{{0}} {value1} {x} {{{value}}}");
        check("open {", "open {");
    }
}
