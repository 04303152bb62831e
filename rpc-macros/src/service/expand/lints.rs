//! Generates the warnings that depend on the types of a method. A macro can raise a warning only by using a deprecated item.

use proc_macro2::TokenStream;
use quote::quote_spanned;
use syn::{ReturnType, spanned::Spanned as _};

use crate::service::model::Service;

/// Warns of bidirectional methods whose stream of responses lacks their error enum.
pub(super) fn lints(service: &Service) -> impl Iterator<Item = TokenStream> {
    let methods = service
        .methods
        .iter()
        .filter(|method| method.shape() == "bidirectional");
    // The code of such a service allows deprecated items.
    let warn = service
        .has_deprecated()
        .then(|| quote::quote!(#[warn(deprecated)]));
    methods.filter_map(move |method| {
        let (cfgs, ReturnType::Type(_, output)) = (&method.cfgs, &method.signature.output) else {
            return None;
        };
        let span = proc_macro2::Span::call_site().located_at(output.span());
        Some(quote_spanned! {span=>
            #(#cfgs)*
            #warn
            const _: () = __rpc::TraitProbe::<#output>::BARE_STREAM;
        })
    })
}
