//! Generates the client, which implements the trait. Each method is one call. The methods return `impl Future + Send` instead of being
//! `async fn`: to prove that an `async fn` is `Send`, the compiler has to check its body, which leads to a cycle (E0391) when services call
//! each other.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::{FnArg, Pat, ext::IdentExt};

use super::common;
use crate::service::model::{Field, Method, Request, Response, Service};

/// Generates the inherent methods of the client and its implementation of the trait.
pub(super) fn client(service: &Service) -> TokenStream {
    let Service { ident, vis, .. } = service;
    let client = service.client();
    let methods = service
        .methods
        .iter()
        .enumerate()
        .map(|(position, method)| call(service, method, position));
    let connect = connect(service).map(|_| quote!(, connect));
    // Where the trait is not imported, a call of such a method would silently reach the base instead.
    let is_in_base = |it: &Method| {
        ["flush", "close"]
            .iter()
            .any(|name| it.signature.ident.unraw() == name)
    };
    let without_base = service.without_deref || service.methods.iter().any(is_in_base);
    let base = without_base.then(|| quote!(; without_base));
    quote! {
        ::blixard_rpc::__client!(#vis #client #connect #base);
        impl<__C: __rpc::Dispatch + __rpc::Clone> #ident for #client<__C> {
            #(#methods)*
        }
    }
}

/// Imports the trait with `connect` into the module of the service, unless the service has a method with this name.
pub(super) fn connect(service: &Service) -> Option<TokenStream> {
    let mut names = service.methods.iter().map(|it| &it.signature.ident);
    names.all(|name| name.unraw() != "connect").then(|| {
        quote!(
            use ::blixard_rpc::ConnectClient as _;
        )
    })
}

fn call(service: &Service, method: &Method, position: usize) -> TokenStream {
    let cfgs = &method.cfgs;
    let shape = common::shape(method);
    let index = common::index(service, position);
    let signature = common::with_explicit_future(&client_signature(method));
    let (made, request) = match &method.request {
        Request::Unit => (None, quote!(())),
        Request::Message {
            argument, ty, form, ..
        } => match common::whole(ty, *form) {
            Some(whole) => (None, quote!(#whole(#argument))),
            None => (None, quote!(#argument)),
        },
        Request::Stream { argument, .. } => (None, quote!(#argument)),
        Request::Fields(fields) => {
            let ty = service.request(method);
            let fields = fields.iter().map(|Field { name, argument, .. }| {
                if name == argument {
                    quote!(#name)
                } else {
                    quote!(#name: #argument)
                }
            });
            // An argument of the user can have the same name.
            let request = Ident::new("request", Span::mixed_site());
            (
                Some(quote!(let #request = #ty { #(#fields),* };)),
                quote!(#request),
            )
        }
    };
    let arguments = quote!(&__METHODS[#index], #request);
    let here = common::error_span(method);
    let call = match &method.context {
        Some(cx) => {
            let cx = common::context(method, "as_context", quote!(#cx));
            let carrier = common::carrier(method, &quote_spanned!(here=> self.0.with(#cx)));
            quote_spanned!(here=> async move { #carrier.#shape(#arguments).await })
        }
        None => {
            let carrier = match common::checked_error(method) {
                Some(_) => common::carrier(method, &quote_spanned!(here=> &self.0)),
                None => quote_spanned!(here=> self.0),
            };
            quote_spanned!(here=> #carrier.#shape(#arguments))
        }
    };
    let whole = match &method.response {
        Response::Message(ty, form) => common::whole(ty, *form),
        _ => None,
    };
    let call = match whole {
        Some(whole) => {
            quote_spanned!(here=> async move { #call.await.map(|value: #whole| value.0) })
        }
        None => call,
    };
    quote!(#(#cfgs)* #signature { #made #call })
}

/// Generates the implementation of the trait for `Arc<T>`.
pub(super) fn shared(service: &Service) -> TokenStream {
    let ident = &service.ident;
    let methods = service.methods.iter().map(|method| {
        let cfgs = &method.cfgs;
        let mut signature = client_signature(method);
        signature.asyncness = None;
        quote!(#(#cfgs)* #signature;)
    });
    quote!(::blixard_rpc::__shared!(#ident { #(#methods)* });)
}

/// Returns the signature for the client: without attributes and `mut` on arguments, and with a name for the context.
fn client_signature(method: &Method) -> syn::Signature {
    let mut signature = method.signature.clone();
    for input in &mut signature.inputs {
        // The generated body must see `self`, also if the method is an argument of `macro_rules!`.
        if let FnArg::Receiver(receiver) = input {
            let span = &mut receiver.self_token.span;
            *span = span.resolved_at(common::error_span(method));
        }
        if let FnArg::Typed(argument) = input {
            argument.attrs.clear();
            match (&mut *argument.pat, &method.context) {
                (Pat::Ident(pat), _) => pat.mutability = None,
                (pat, Some(context)) => *pat = syn::parse_quote!(#context),
                _ => {}
            }
        }
    }
    signature
}
