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
            const NAME: &'static ::core::primitive::str = #full_name;
            const WITHOUT_CONTEXT: &'static [::core::primitive::usize] = &[#(#without_context),*];
            #inline
            fn descriptor() -> &'static __rpc::ServiceDescriptor {
                &__SERVICE
            }
            async fn serve(#parameter: __rpc::Arc<__T>, #mutable call: __rpc::Call) -> __rpc::Answer {
                #target
                #body
            }
        }
    }
}

/// Returns the `mut` that `call` needs, and the `match` for the methods at these positions.
fn dispatch(service: &Service, positions: Range<usize>) -> (Option<TokenStream>, TokenStream) {
    let methods = &service.methods[positions.clone()];
    let is_changed = methods.iter().any(|it| {
        it.context.is_some() || it.is_lent() && matches!(it.request, Request::Stream { .. })
    });
    let arms =
        (methods.iter().zip(positions)).map(|(method, position)| arm(service, method, position));
    let body = quote! {
        match call.index() {
            #(#arms)*
            _ => call.unimplemented(),
        }
    };
    (is_changed.then(|| quote!(mut)), body)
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
    let index = common::index(service, position);
    let conditional = service.methods[..position]
        .iter()
        .any(|method| !method.cfgs.is_empty());
    let pattern = if conditional {
        quote!(index if index == #index)
    } else {
        index
    };
    let serve = common::readings(method, |it| serve(service, it));
    quote!(#(#cfgs)* #pattern => { #serve })
}

/// Generates the statements that serve a call.
fn serve(service: &Service, method: &Method) -> TokenStream {
    let (shape, function, ty) = (
        common::shape(method),
        &method.signature.ident,
        service.request(method),
    );
    let fields = method.fields().iter().map(|Field { name, borrowed, .. }| {
        let reference = borrowed.as_ref().map(|_| quote!(&));
        quote!(#reference request.#name)
    });
    let (mut before, mut arguments) = (TokenStream::new(), Vec::from_iter(fields));
    let request = match &method.request {
        Request::Unit => quote!(()),
        Request::Fields(_) => quote!(request: #ty),
        Request::Message {
            ty,
            borrowed: Some(_),
            ..
        } => {
            arguments.push(quote!(&request));
            quote!(request: #ty)
        }
        Request::Stream { position, .. } if method.is_lent() => {
            let [first, item] = [quote!(Arguments), quote!(Item)]
                .map(|it| quote!(|part| match part { #ty::#it(value) => ::core::option::Option::Some(value), _ => ::core::option::Option::None }));
            before = quote!(let request = call.arguments(#first).await?;);
            arguments.insert(
                *position,
                quote!(__rpc::Streaming::unwrap_items(parts, #item)),
            );
            quote!(parts)
        }
        Request::Message { .. } | Request::Stream { .. } => {
            arguments.push(quote!(request));
            quote!(request)
        }
    };
    if method.context.is_some() {
        before.extend(quote!(let cx = &call.context();));
        arguments.insert(
            0,
            common::context(method, &quote!(from_context), quote!(cx)),
        );
    }
    let mut answer = quote!(target.#function(#(#arguments),*));
    if let Response::Alias(ty) = &method.response {
        let convert = common::of_alias(ty, "into_result");
        answer = quote!(async move { #convert(#answer.await) });
    } else if method.is_lent() {
        // The future owns the values that the handler borrows.
        answer = quote!(async move { #answer.await });
    }
    let (carrier, handler) = (
        common::carrier(method, &quote!(call)),
        quote!(|#request| #answer),
    );
    quote_spanned!(shape.span()=> #before #carrier.#shape(#handler).await)
}

/// Maximum number of methods that one function dispatches. The time to check a function grows with the square of its `await`s.
const MAX_ARMS: usize = 32;
