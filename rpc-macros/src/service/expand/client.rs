//! Generates the client, which implements the trait. Each method is one call. The methods return `impl Future + Send` instead of being
//! `async fn`: to prove that an `async fn` is `Send`, the compiler has to check its body, which leads to a cycle (E0391) when services call
//! each other.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::{FnArg, Pat, ext::IdentExt};

use super::{common, ways};
use crate::service::model::{Field, Method, Request, Response, Service};

/// Generates the inherent methods of the client and its implementation of the trait.
pub(super) fn client(service: &Service) -> TokenStream {
    let Service { ident, vis, .. } = service;
    let client = service.client();
    let methods = service
        .methods
        .iter()
        .enumerate()
        .map(|(position, method)| function(service, method, position));
    let connect = connect(service).map(|_| quote!(, connect));
    // Where the trait is not imported, a call of such a method would silently reach the base instead.
    let is_in_base = |it: &Method| {
        ["flush", "close"]
            .iter()
            .any(|name| it.signature.ident.unraw() == name)
    };
    let without_base = service.methods.iter().any(is_in_base);
    let base = without_base.then(|| quote!(; without_base));
    quote! {
        ::blixard_rpc::__client!(#vis #client #connect #base);
        impl<__C: __rpc::Dispatch + ::core::clone::Clone> #ident for #client<__C> {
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

fn function(service: &Service, method: &Method, position: usize) -> TokenStream {
    let (cfgs, here) = (&method.cfgs, common::error_span(method));
    let signature = common::with_explicit_future(&client_signature(method));
    let awaited = || {
        common::readings(method, |it| {
            let call = call(service, it, position);
            quote_spanned!(here=> #call.await)
        })
    };
    let body = if let Response::Alias(ty) = &method.response {
        let result = awaited();
        let convert = common::of_alias(ty, "from_result");
        let check = quote!(const _: () = <#ty as __rpc::Fallible>::CHECK;);
        quote_spanned!(here=> #check async move { #convert({ #result }) })
    } else if method.context.is_some() {
        let result = awaited();
        quote_spanned!(here=> async move { #result })
    } else {
        call(service, method, position)
    };
    let check = method.if_not_context.as_ref().map(|(ty, error)| {
        let (is_context, text) = (crate::way::is(ty, "CONTEXT"), error.to_string());
        quote_spanned!(Span::call_site().located_at(error.span())=> const _: () = ::core::assert!(#is_context, "{}", #text);)
    });
    quote!(#(#cfgs)* #signature { #check #body })
}

/// Generates statements that end with the future of a call.
fn call(service: &Service, method: &Method, position: usize) -> TokenStream {
    let (index, request) = (common::index(service, position), request(service, method));
    // An argument of the user can have the same name.
    let name = Ident::new("request", Span::mixed_site());
    let (made, request) = match method.request {
        Request::Fields(_) => (quote!(let #name = #request;), quote!(#name)),
        _ => (quote!(), request),
    };
    let arguments = quote!(&__METHODS[#index], #request);
    let (here, shape) = (common::error_span(method), common::shape(method));
    // A reference could also be the request itself, so the compiler cannot infer the marker.
    let marker = match shape.to_string().as_str() {
        "unary" if method.is_lent() => quote!(::<__rpc::ByReference, _, _>),
        "server_streaming" if method.is_lent() => quote!(::<__rpc::ByReference, _, _, _>),
        "oneway" if method.is_lent() => quote!(::<__rpc::ByReference>),
        _ => quote!(),
    };
    let carrier = match &method.context {
        Some(cx) => {
            let cx = common::context(method, &quote!(as_context), quote!(#cx));
            common::carrier(method, &quote_spanned!(here=> self.0.with(#cx)))
        }
        None if common::checked_error(method).is_some() => {
            common::carrier(method, &quote_spanned!(here=> &self.0))
        }
        None => quote_spanned!(here=> self.0),
    };
    quote_spanned!(here=> #made #carrier.#shape #marker(#arguments))
}

/// Generates the request from the arguments.
fn request(service: &Service, method: &Method) -> TokenStream {
    // An argument of the user can have the same name.
    let (sink, ty) = (
        Ident::new("sink", Span::mixed_site()),
        service.arguments(method),
    );
    let lent = |layout: TokenStream| {
        let values = method.fields().iter().map(
            |Field {
                 argument, borrowed, ..
             }| match borrowed {
                Some(_) => quote!(#argument),
                None => quote!(&#argument),
            },
        );
        quote!(__rpc::Lent(__rpc::Layout::#layout, move |#sink| #ty::__lend((#(#values,)*), #sink)))
    };
    match &method.request {
        Request::Unit => quote!(()),
        Request::Message { argument, .. } => match ways::of_slice(service, method) {
            Some(slice) => {
                quote!(__rpc::Lent(__rpc::Layout::Single, move |#sink| #slice::emit_slice(#argument, 1, #sink)))
            }
            None => quote!(#argument),
        },
        Request::Stream { argument, .. } if method.is_lent() => {
            let (first, request) = (lent(quote!(FirstVariant)), service.request(method));
            quote!((#first, __rpc::Streaming::wrap_items(#argument, #request::Item)))
        }
        Request::Stream { argument, .. } => quote!(#argument),
        Request::Fields(_) if method.is_lent() => lent(quote!(Struct)),
        Request::Fields(fields) => {
            let fields = fields.iter().map(|Field { name, argument, .. }| {
                if name == argument {
                    quote!(#name)
                } else {
                    quote!(#name: #argument)
                }
            });
            quote!(#ty { #(#fields),* })
        }
    }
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
