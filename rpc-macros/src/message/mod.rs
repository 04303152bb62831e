//! `#[message]` and `#[derive(Message)]`: implement the message traits for a struct or enum, for both codecs.

mod attribute;
mod errors;
mod expand;
mod model;
mod parse;
mod paths;
mod record;
mod serial;

pub(crate) use attribute::attribute;

use proc_macro2::TokenStream;
use syn::DeriveInput;

/// Expands the derive on `input`, or reports all mistakes.
pub(crate) fn derive(input: &DeriveInput) -> TokenStream {
    match parse::message(input) {
        Ok(message) => expand::expand(&message),
        Err(error) => {
            let error = error.into_compile_error();
            let stub = expand::stub(input);
            quote::quote!(#error #stub)
        }
    }
}
