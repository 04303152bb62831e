//! Generates code from the model. Generated code refers to the runtime only by absolute paths below `::blixard_rpc::codegen`, so that
//! names in the user's scope cannot conflict with it.
//!
//! The trait, the requests, the client, the server and the marker type are generated next to each other. All other code is in a `const _`
//! block, in which `__rpc` stands for the runtime.

mod client;
mod common;
mod descriptor;
mod fallback;
mod lints;
mod requests;
mod server;
mod service;
mod ways;

use proc_macro2::TokenStream;
use quote::quote;

pub(crate) use fallback::fallback;

use crate::service::model::Service;

/// Generates the complete expansion of `#[iroh_service]`.
pub(crate) fn service(service: &Service) -> TokenStream {
    let item = service::item(service);
    let requests = requests::requests(service);
    let names = service::names(service, &service.full_name, &service.attrs);
    let descriptor = descriptor::descriptor(service);
    let server = server::server(service);
    let client = client::client(service);
    let shared = client::shared(service);
    let connect = client::connect(service);
    let allow = common::allow(service);
    let lints = lints::lints(service);
    quote! {
        #item
        #(#requests)*
        #names
        #connect
        #allow
        const _: () = {
            use ::blixard_rpc::codegen::{self as __rpc, Otherwise as _};
            #descriptor
            #server
            #client
            #shared
            #(#lints)*
        };
    }
}
