//! Generates the constants that select the way in which a type is sent. The compiler computes them, because only it can resolve an alias.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::Type;

/// Generates whether the type has a property of the runtime's `TraitProbe`, such as `VALUE`.
pub(crate) fn is(ty: &Type, property: &str) -> TokenStream {
    let property = format_ident!("IS_{property}");
    quote!(__rpc::TraitProbe::<#ty>::#property)
}

/// Generates the way of the first rule whose type has the property, and `otherwise` if there is none.
pub(crate) fn first(rules: &[(&Type, &str, &str)], otherwise: &str) -> TokenStream {
    let conditions = rules.iter().map(|(ty, property, _)| is(ty, property));
    let ways = rules.iter().map(|(.., way)| format_ident!("{way}"));
    let otherwise = format_ident!("{otherwise}");
    if rules.is_empty() {
        return quote!(__rpc::#otherwise);
    }
    quote!(#(if #conditions { __rpc::#ways } else)* { __rpc::#otherwise })
}

/// Generates the attribute that sets the way of a field of a generated message.
pub(crate) fn attribute(way: &TokenStream) -> syn::Attribute {
    syn::parse_quote!(#[message_way(use __rpc::Otherwise as _; #way)])
}
