//! Paths and patterns with which generated code refers to the fields of a message.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Ident, Type, spanned::Spanned};

use super::model::Field;
use crate::span::at;

/// Generates a pattern that binds the fields of a struct or variant to `f0`, `f1` and so on. These names cannot conflict with names of
/// fields.
pub(super) fn pattern(path: &TokenStream, fields: &[&Field], unsent: &[&Field]) -> TokenStream {
    let unsent = unsent.iter().map(|field| &field.member);
    let idents = fields.iter().map(|field| &field.member);
    let slots = slots(fields);
    quote!(#path { #(#unsent: _,)* #(#idents: #slots),* })
}

/// Returns the path `<ty as by>::method`. All tokens have the span of the type, so the compiler
/// reports a type without the trait only once.
pub(super) fn trait_function(ty: &Type, by: &TokenStream, method: &str) -> TokenStream {
    let span = ty.span();
    let by = at(span, by);
    let method = format_ident!("{method}", span = Span::call_site().located_at(span));
    quote_spanned!(span=> <#ty as __rpc::#by>::#method)
}

pub(super) fn slots(fields: &[&Field]) -> Vec<Ident> {
    (0..fields.len()).map(|at| format_ident!("f{at}")).collect()
}

/// Returns the path of the trait function `method` for a field.
pub(super) fn field_function(field: &Field, method: &str) -> TokenStream {
    trait_function(&field.ty, &field.by, method)
}
