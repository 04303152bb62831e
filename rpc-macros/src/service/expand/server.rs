//! Generates the server, with one match arm for each method. The arm calls a runtime function that decodes the request, calls the
//! implementation and encodes the response.

use std::ops::Range;

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};

use super::common;
use crate::service::model::{Field, Method, Request, Response, Service};

/// Generates the `Service` implementation for all types that implement the trait.
pub(super) fn server(service: &Service) -> TokenStream {
    let Service {
        ident, full_name, ..
    } = service;
    let marker = service.marker();
    // With the span of the user, the compiler would suggest a further type parameter for an unknown type, and report the type twice.
    let mut ident = ident.clone();
    ident.set_span(Span::call_site());
    let (mutable, body) = match service.methods.len() {
        count @ ..=MAX_ARMS => dispatch(service, 0..count),
        _ => (None, dispatch_in_parts(service, &ident)),
    };
    let index = |(position, method): (usize, &Method)| {
        let (cfgs, index) = (&method.cfgs, common::index(service, position));
        if cfgs.is_empty() {
            return index;
        }
        // The index may be a sum, and an attribute would apply to its first operand only.
        quote!(#(#cfgs)* { #index })
    };
    let methods = || service.methods.iter().enumerate();
    let without_context = methods().filter(|(_, it)| it.context.is_none()).map(index);
    let inline: Vec<_> = methods()
        .filter(|(_, it)| it.settings.inline)
        .map(index)
        .collect();
    let inline = (!inline.is_empty())
        .then(|| quote!(const INLINE: &'static [::core::primitive::usize] = &[#(#inline),*];));
    // Calls go through a plain reference, because methods of `Arc`, such as `clone`, would take precedence over methods of the trait.
    let (parameter, target) = if service.methods.is_empty() {
        (quote!(_), None)
    } else {
        (quote!(target), Some(quote!(let target = &*target;)))
    };
    quote! {
        impl<__T: #ident> __rpc::Service<__T> for #marker {
            const NAME: &'static __rpc::str = #full_name;
            const WITHOUT_CONTEXT: &'static [::core::primitive::usize] = &[#(#without_context),*];
            #inline
            fn descriptor() -> &'static __rpc::ServiceDescriptor {
                &__SERVICE
            }
            async fn serve(
                #parameter: __rpc::Arc<__T>,
                #mutable call: __rpc::Call,
            ) -> __rpc::Answer {
                #target
                #body
            }
        }
    }
}

/// Returns the `mut` that `call` needs, and the `match` for the methods at these positions.
fn dispatch(service: &Service, positions: Range<usize>) -> (Option<TokenStream>, TokenStream) {
    let methods = &service.methods[positions.clone()];
    let with_context = methods.iter().any(|method| method.context.is_some());
    let arms =
        (methods.iter().zip(positions)).map(|(method, position)| arm(service, method, position));
    let body = quote! {
        match call.index() {
            #(#arms)*
            _ => call.unimplemented(),
        }
    };
    (with_context.then(|| quote!(mut)), body)
}

/// Distributes the methods over several functions.
fn dispatch_in_parts(service: &Service, ident: &Ident) -> TokenStream {
    let count = service.methods.len();
    let parts = (0..count).step_by(MAX_ARMS).map(|start| {
        let end = count.min(start + MAX_ARMS);
        let ((mutable, body), end) = (dispatch(service, start..end), common::index(service, end));
        quote! {
            __index if __index < { #end } => {
                async fn __part<__T: #ident>(target: &__T, #mutable call: __rpc::Call) -> __rpc::Answer {
                    // `cfg` may remove all methods of a part.
                    let _ = target;
                    #body
                }
                __part(target, call).await
            }
        }
    });
    quote! {
        match call.index() {
            #(#parts)*
            _ => call.unimplemented(),
        }
    }
}

fn arm(service: &Service, method: &Method, position: usize) -> TokenStream {
    let cfgs = &method.cfgs;
    let shape = common::shape(method);
    let function = &method.signature.ident;
    let index = common::index(service, position);
    let conditional = service.methods[..position]
        .iter()
        .any(|method| !method.cfgs.is_empty());
    let pattern = if conditional {
        quote!(index if index == #index)
    } else {
        index
    };
    let (request, arguments) = match &method.request {
        Request::Unit => (quote!(()), quote!()),
        Request::Fields(fields) => {
            let ty = service.request(method);
            let names = fields.iter().map(|Field { name, .. }| name);
            (quote!(request: #ty), quote!(#(request.#names),*))
        }
        Request::Message { ty, form, .. } => match common::whole(ty, *form) {
            Some(whole) => (quote!(request: #whole), quote!(request.0)),
            None => (quote!(request), quote!(request)),
        },
        Request::Stream { .. } => (quote!(request), quote!(request)),
    };
    let (context, cx) = match &method.context {
        Some(_) => {
            let cx = common::context(method, "from_context", quote!(cx));
            (Some(quote!(let cx = &call.context();)), Some(quote!(#cx,)))
        }
        None => (None, None),
    };
    let answer = quote!(target.#function(#cx #arguments));
    let whole = match &method.response {
        Response::Message(ty, form) => common::whole(ty, *form),
        _ => None,
    };
    let handler = match whole {
        Some(whole) => quote!(|#request| async move { #answer.await.map(#whole) }),
        None => quote!(|#request| #answer),
    };
    let carrier = common::carrier(method, &quote!(call));
    let call = quote_spanned!(shape.span()=> #carrier.#shape(#handler).await);
    match context {
        Some(context) => quote!(#(#cfgs)* #pattern => { #context #call }),
        None => quote!(#(#cfgs)* #pattern => #call,),
    }
}

/// Maximum number of methods that one function dispatches. The time to check a function grows with the square of its `await`s.
const MAX_ARMS: usize = 32;
