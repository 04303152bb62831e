//! Parses the fields of a struct or of a variant.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote};
use syn::{Fields, Type, spanned::Spanned as _};

use super::{
    allowed,
    attributes::{
        docs, find, flag, is_deprecated, is_sent, refuse_proto_name, refuse_tag_and_unknown,
        refuse_unknown,
    },
    convert::Conversion,
    names::{Names, refuse_name},
    reserved,
    tags::Tags,
};
use crate::message::{
    errors::Errors,
    model::{Field, Payload, name, present},
};

pub(super) fn fields_of(fields: &Fields, errors: &mut Errors) -> Vec<Field> {
    let (mut tags, mut names) = (Tags::default(), Names::default());
    fields
        .iter()
        .zip(fields.members())
        .map(|(field, member)| {
            let here = Span::call_site().located_at(field.ty.span());
            let ident = field
                .ident
                .clone()
                .unwrap_or_else(|| format_ident!("field{}", member, span = here));
            refuse_name(&ident, errors);
            errors.add_any(ident.span(), names.field(&ident, &name(&ident)));
            refuse_unknown(&field.attrs, errors);
            reserved::refuse(&field.attrs, errors);
            refuse_proto_name(&field.attrs, errors);
            let is_sent = is_sent(&field.attrs, errors);
            let by = is_sent.then(|| trait_of(field, quote!(_), errors));
            let tag = tags.next(&field.attrs, &name(&ident), ident.span(), errors);
            Field {
                ident,
                member,
                borrowed: content(field, "message_lent"),
                docs: docs(&field.attrs),
                tag,
                is_chosen: find(&field.attrs, "tag").is_some(),
                allowed: allowed::of_field(field, errors),
                ty: field.ty.clone(),
                by: by.flatten().unwrap_or_else(|| quote!(Sendable)),
                is_sent,
                deprecated: is_deprecated(&field.attrs),
            }
        })
        .collect()
}

/// Parses the only value of a variant. Returns `None` if its attribute needs a field, of which a message may have none or many.
pub(super) fn value_of(field: &syn::Field, errors: &mut Errors) -> Option<Payload> {
    let conversion = Conversion::of(field, &mut Errors(None));
    if find(&field.attrs, "not_sent").is_some()
        || !matches!(conversion, None | Some(Conversion::Serde))
    {
        return None;
    }
    refuse_tag_and_unknown(&field.attrs, "the value of a variant", errors);
    allowed::refuse(
        &field.attrs,
        "the only value of a variant is always sent and has no name: remove this attribute",
        errors,
    );
    Some(Payload::Value {
        ty: Box::new(field.ty.clone()),
        by: trait_of(field, quote!(__rpc::One), errors).unwrap_or_else(present),
    })
}

/// Returns the trait that an attribute selects for a field. Reports a type that a field cannot have.
fn trait_of(
    field: &syn::Field,
    prost_shape: TokenStream,
    errors: &mut Errors,
) -> Option<TokenStream> {
    if let Some(conversion) = Conversion::of(field, errors) {
        return Some(conversion.by());
    }
    let picked = match (
        content(field, "message_way"),
        content(field, "message_lent"),
    ) {
        (Some(way), Some(slice)) => Some(quote!(Lendable<#slice, { #way }>)),
        (Some(way), None) => Some(quote!(Sendable<__rpc::Way<{ #way }>>)),
        (None, _) => {
            refuse_borrowed(&field.ty, errors);
            None
        }
    };
    flag(&field.attrs, "prost", errors)
        .map(|_| quote!(Sendable<__rpc::Prost<#prost_shape>>))
        .or(picked)
}

/// Returns the content of an attribute that another macro has generated.
fn content(field: &syn::Field, name: &str) -> Option<TokenStream> {
    Some(
        find(&field.attrs, name)?
            .meta
            .require_list()
            .ok()?
            .tokens
            .clone(),
    )
}

pub(super) fn refuse_borrowed(ty: &Type, errors: &mut Errors) {
    if let Type::Reference(reference) = crate::types::peel(ty) {
        errors.add_at(reference,
            "a message must own its data, because it outlives the bytes that it is decoded from: write `String` for `&str`, `Vec<T>` for `&[T]`",
        );
    }
}
