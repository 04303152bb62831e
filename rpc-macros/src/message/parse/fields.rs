//! Parses the fields of a struct or of a variant.

use quote::quote;
use syn::Type;

use super::{
    attributes::{docs, find, flag, is_deprecated, refuse_proto_name, refuse_unknown},
    convert::Conversion,
    names::{Names, refuse_name},
    reserved,
    tags::Tags,
    types::Container,
};
use crate::message::{
    errors::Errors,
    model::{Field, name},
};

pub(super) fn fields_of<'a>(
    fields: impl Iterator<Item = &'a syn::Field>,
    errors: &mut Errors,
) -> Option<Vec<Field>> {
    let (mut tags, mut names) = (Tags::default(), Names::default());
    fields
        .map(|field| {
            let ident = field.ident.clone()?;
            refuse_name(&ident, errors);
            errors.add_any(ident.span(), names.field(&ident, &name(&ident)));
            refuse_unknown(&field.attrs, errors);
            reserved::refuse(&field.attrs, errors);
            refuse_proto_name(&field.attrs, errors);
            let is_sent = flag(&field.attrs, "not_sent", errors).is_none();
            let by = match Conversion::of(field, errors) {
                Some(conversion) => {
                    let by = conversion.by();
                    quote!(convert::ConvertedField<#by, _>)
                }
                None if is_sent && type_of(field, errors) => quote!(prost_field::ProstField<_>),
                None => quote!(Field),
            };
            let tag = tags.next(&field.attrs, &name(&ident), ident.span(), errors);
            Some(Field {
                ident,
                docs: docs(&field.attrs),
                tag,
                is_chosen: find(&field.attrs, "tag").is_some(),
                ty: field.ty.clone(),
                by,
                is_sent,
                deprecated: is_deprecated(&field.attrs),
            })
        })
        .collect()
}

/// Returns whether prost generated the type of a field. Reports a type that a field cannot have.
pub(super) fn type_of(field: &syn::Field, errors: &mut Errors) -> bool {
    let prost = flag(&field.attrs, "prost", errors).is_some();
    refuse_borrowed(&field.ty, errors);
    let container = Container::of(&field.ty).filter(|_| !prost);
    if let Some(outer) = container {
        for (ty, inner) in outer.nested() {
            errors.add_at(
                ty,
                format!(
                    "`{}` cannot be nested in `{}` in a message, because protobuf has no such fields: wrap the inner type in a `#[message]` struct",
                    inner.ident, outer.ident
                ),
            );
        }
    }
    prost
}

pub(super) fn refuse_borrowed(ty: &Type, errors: &mut Errors) {
    if let Type::Reference(reference) = ty {
        errors.add_at(reference,
            "a message must own its data, because it outlives the bytes that it is decoded from: write `String` for `&str`, `Vec<T>` for `&[T]`",
        );
    }
}
