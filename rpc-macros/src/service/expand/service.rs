//! Generates the trait, and the types of the client, the server and the marker.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Visibility, ext::IdentExt};

use super::common;
use crate::service::model::{self, Method, Service};

/// Generates the trait as written, except for `async fn`.
pub(super) fn item(service: &Service) -> TokenStream {
    let Service {
        attrs, vis, ident, ..
    } = service;
    let methods = service.methods.iter().map(|method| {
        let Method {
            attrs,
            signature,
            body,
            ..
        } = method;
        let function = common::function(signature, body.as_ref());
        quote!(#(#attrs)* #function)
    });
    // Without `<>`, the compiler would suggest a type parameter for an unknown type, and would then report the type twice.
    quote! {
        #(#attrs)*
        #vis trait #ident<>: ::core::marker::Send + ::core::marker::Sync + 'static {
            #(#methods)*
        }
    }
}

/// Generates the types of the client, the server and the marker.
pub(super) fn names(service: &Service, full_name: &str, attrs: &[Attribute]) -> TokenStream {
    let client = service.client();
    let server = model::server(&service.prefix);
    let marker = service.marker();
    let deprecated = attrs
        .iter()
        .filter(|attr| attr.path().is_ident("deprecated"))
        .collect::<Vec<_>>();
    let plain = service.ident.unraw();
    let client_docs = format!(
        "Client of [`{plain}`]. Implements the trait: each method sends one call through the channel."
    );
    let server_docs = format!(
        "Server of [`{plain}`]. Add it to a router to serve an implementation of the trait."
    );
    let marker_docs = format!("Represents the service `{full_name}`.");
    let vis = match &service.vis {
        Visibility::Inherited => quote!(pub(self)),
        vis => quote!(#vis),
    };
    quote! {
        ::blixard_rpc::set_prefix_in_iroh_service_to_rename_this_type! {
            #vis:
            #[doc = #client_docs] #(#deprecated)* #client,
            #[doc = #server_docs] #(#deprecated)* #server,
            #[doc = #marker_docs] #marker
        }
    }
}
