//! `#[message]` and `#[derive(Message)]`: implement the message traits for a struct or enum, for both codecs.

mod attribute;
mod errors;
mod expand;
mod model;
mod notes;
mod parse;
mod paths;
mod record;
mod serial;
mod target;

pub(crate) use attribute::attribute;

use proc_macro2::TokenStream;
use syn::{DeriveInput, Variant};

use crate::serde_attributes::{self, Sent, Serializer, has};

/// Expands the derive on `input`, or reports all mistakes.
pub(crate) fn derive(input: &DeriveInput) -> TokenStream {
    match parse::message(input) {
        Ok(message) => {
            let mut expanded = expand::expand(&message);
            expanded.extend(serde_errors(input));
            expanded
        }
        Err(error) => {
            let error = error.into_compile_error();
            let stub = expand::stub(input);
            quote::quote!(#error #stub)
        }
    }
}

fn serde_errors(input: &DeriveInput) -> TokenStream {
    // `#[message]` adds these attributes.
    let serializer = if has(&input.attrs, "message_serialize_derived") {
        Serializer::Derived
    } else if has(&input.attrs, "message_serialize_by_hand") {
        Serializer::ByHand
    } else if has(&input.attrs, "message_runtime") {
        Serializer::Generated
    } else {
        Serializer::Unseen
    };
    let sent = |variant: &Variant| {
        if has(&variant.attrs, "unknown") {
            Sent::Never
        } else {
            Sent::IfValues(Vec::new())
        }
    };
    serde_attributes::errors(input, serializer, sent)
}

#[cfg(test)]
mod tests {
    /// rustc reports the repeated name, but still runs the macro.
    #[test]
    fn the_name_of_the_unknown_variant_may_be_repeated() {
        for source in [
            "enum Color { Red, Other, #[unknown] Other(i32) }",
            "enum Shape { Circle(f32), Other, #[unknown] Other }",
        ] {
            let out = super::derive(&syn::parse_str(source).unwrap()).to_string();
            assert!(syn::parse_file(&out).is_ok(), "{source}:\n{out}");
            assert!(!out.contains("compile_error"), "{source}:\n{out}");
        }
    }
}
