//! Warnings for attributes of serde that make a reader expect another result of a call than it has.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::{
    Attribute, Data, DeriveInput, Field, Fields, Meta, Token, Type, punctuated::Punctuated,
    spanned::Spanned,
};

/// Generates a warning for each such attribute of a type that derives serde's traits itself.
pub(crate) fn warnings(input: &DeriveInput) -> TokenStream {
    let mut out = TokenStream::new();
    if allows_deprecated(&input.attrs) {
        return out;
    }
    check(&input.attrs, Place::Type, &mut out);
    match &input.data {
        Data::Struct(data) => check_fields(&data.fields, &mut out),
        Data::Enum(data) => {
            for variant in &data.variants {
                let holds_status =
                    |it: &Attribute| settings(it, "rpc").any(|it| it.path().is_ident("status"));
                if has(&variant.attrs, "unknown")
                    || variant.attrs.iter().any(holds_status)
                    || allows_deprecated(&variant.attrs)
                {
                    continue;
                }
                check(&variant.attrs, Place::Variant, &mut out);
                check_fields(&variant.fields, &mut out);
            }
        }
        Data::Union(_) => {}
    }
    out
}

#[derive(Clone, Copy)]
enum Place<'a> {
    Type,
    Variant,
    Field(&'a Field),
}

fn check_fields(fields: &Fields, out: &mut TokenStream) {
    for field in fields.iter().filter(|it| !has(&it.attrs, "not_sent")) {
        check(&field.attrs, Place::Field(field), out);
    }
}

fn check(attrs: &[Attribute], place: Place<'_>, out: &mut TokenStream) {
    if allows_deprecated(attrs) {
        return;
    }
    for setting in attrs.iter().flat_map(|it| settings(it, "serde")) {
        let Some((key, effect)) = setting.path().get_ident().zip(effect(&setting, place)) else {
            continue;
        };
        let note = format!(
            "`#[serde({key})]` has no effect on calls: {effect} `#[allow(deprecated)]` on the same item"
        );
        out.extend(warning(
            &format!("SERDE_{}", key.to_string().to_uppercase()),
            setting.span(),
            &note,
        ));
    }
}

/// Generates a warning if the derived `Serialize` of a type writes a field that the user wants to keep from peers.
pub(crate) fn unsent(field: &Field) -> Option<TokenStream> {
    let attr = field
        .attrs
        .iter()
        .find(|it| it.path().is_ident("not_sent"))?;
    let lists = crate::source::unconditional(&field.attrs).filter(|it| it.path().is_ident("serde"));
    let mut words = lists
        .flat_map(|it| it.require_list().map(|it| it.tokens.clone()))
        .flatten();
    let is_skipped = words.any(|it| ["skip", "skip_serializing"].contains(&&*it.to_string()));
    let note = "this field is sent if its type is a part of a value that serde sends, such as a tuple with a URL; to skip it there too, \
        write `#[serde(skip)]`; to accept this, write `#[allow(deprecated)]` on the same item";
    (!is_skipped && !allows_deprecated(&field.attrs))
        .then(|| warning("NOT_SENT", attr.path().span(), note))
}

/// A stable compiler lets a macro warn only of a deprecated item. Programs that deny warnings keep compiling.
fn warning(name: &str, span: Span, note: &str) -> TokenStream {
    let (name, used) = (
        format_ident!("{name}"),
        format_ident!("{name}", span = span),
    );
    quote! {
        #[warn(warnings, deprecated)]
        const _: () = {
            #[deprecated(note = #note)]
            const #name: () = ();
            #used
        };
    }
}

/// Returns the result of a call, and the advice up to the attribute that accepts this result.
fn effect(setting: &Meta, place: Place<'_>) -> Option<&'static str> {
    let key = setting.path().get_ident()?.to_string();
    let has_value = matches!(setting, Meta::NameValue(_));
    Some(match (&*key, place) {
        ("skip" | "skip_serializing" | "skip_deserializing", Place::Field(_)) => {
            "this field is sent; to skip it, write `#[not_sent]`; to send it, write"
        }
        ("skip" | "skip_serializing" | "skip_deserializing", Place::Variant) => {
            "this variant is sent; to keep its data back, move this to its fields, together with `#[not_sent]`; to send it, write"
        }
        ("default", Place::Type) => DEFAULT,
        ("default", _) if has_value => DEFAULT,
        ("default", Place::Field(field)) if has_own_default(field) => DEFAULT,
        (_, Place::Field(field)) if has(&field.attrs, "convert") => return None,
        ("with" | "serialize_with" | "deserialize_with" | "into" | "from" | "try_from", _) => {
            "the value is sent as it is, without this conversion; to convert or to check a field, write `#[convert(..)]`; to accept this, write"
        }
        ("other", Place::Variant) => {
            "variants of newer peers do not become this one; for that, write `#[unknown]`; to accept this, write"
        }
        _ => return None,
    })
}

/// Returns whether the default of a field's type may differ from zero or an empty value.
fn has_own_default(field: &Field) -> bool {
    let Type::Path(path) = &field.ty else {
        return false;
    };
    path.path.segments.last().is_some_and(|last| {
        let name = last.ident.to_string();
        let is_standard = ["Bytes", "Duration", "PathBuf", "String", "Uuid"].contains(&&*name);
        last.arguments.is_none() && name.starts_with(char::is_uppercase) && !is_standard
    })
}

fn settings(attr: &Attribute, name: &str) -> impl Iterator<Item = Meta> + use<> {
    let all = attr
        .path()
        .is_ident(name)
        .then(|| attr.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated));
    all.into_iter().flatten().flatten()
}

fn allows_deprecated(attrs: &[Attribute]) -> bool {
    attrs
        .iter()
        .flat_map(|it| settings(it, "allow"))
        .any(|it| it.path().is_ident("deprecated"))
}

fn has(attrs: &[Attribute], name: &str) -> bool {
    attrs.iter().any(|it| it.path().is_ident(name))
}

const DEFAULT: &str = "a field that an older peer does not send is zero or empty; to notice that, remove `default` and use an `Option`; to accept this, write";
