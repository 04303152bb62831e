//! `#[iroh_service]`: generates the client, the server and the descriptor of a service from a trait.

mod check;
mod expand;
mod model;
mod parse;
mod raw;

use proc_macro2::{Span, TokenStream};

use crate::{
    errors::Errors,
    source::{attributes_above, suffix, unconditional},
};

/// Expands `#[iroh_service(settings)]` on `item`.
pub(crate) fn attribute(settings: TokenStream, item: TokenStream) -> TokenStream {
    let errors = Errors::default();
    let Some(input) = parse::raw_trait(item.clone(), &errors) else {
        // mockall copies this attribute to the items of the mock. Only the main struct reports the mistake.
        if is_below_automock() {
            let error = syn::Error::new(
                Span::call_site(),
                "write `#[iroh_service]` above `#[automock]`",
            );
            let is_main = syn::parse2(item.clone())
                .is_ok_and(|it: syn::ItemStruct| !it.ident.to_string().contains('_'));
            let error = is_main.then(|| error.into_compile_error());
            return quote::quote!(#error #item);
        }
        return errors.with(item);
    };
    let suffix = suffix(&format!("{settings} {item}"));
    let service = parse::service(&input, settings, suffix, &errors);
    check::service(&service, &errors);
    if errors.is_empty() {
        expand::service(&service)
    } else {
        errors.with(expand::fallback(&input, &service))
    }
}

/// Returns whether mockall has expanded the trait first.
fn is_below_automock() -> bool {
    unconditional(&attributes_above()).any(|attr| {
        let last = attr.path().segments.last();
        last.is_some_and(|last| last.ident == "automock")
    })
}
