//! Code that several parts of the expansion share.

use proc_macro2::{Group, Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{
    FnArg, GenericArgument, Pat, PathArguments, ReturnType, Signature, Type, spanned::Spanned,
};

use crate::{
    service::model::{Method, Response, Service},
    span::at,
    types::peel,
    way,
};

/// Allows the lints that generated code would repeat for the items of the user. All other lints may be forbidden, and cannot be allowed.
pub(super) fn allow(service: &Service) -> TokenStream {
    let mut inputs = service.methods.iter().flat_map(|it| &it.signature.inputs);
    let has_other_case = inputs.any(|input| match input {
        FnArg::Typed(argument) => matches!(&*argument.pat, Pat::Ident(pat) if {
            let name = pat.ident.to_string();
            name.contains(char::is_uppercase) || name.trim_matches('_').contains("__")
        }),
        FnArg::Receiver(_) => false,
    });
    let case = has_other_case.then(|| quote!(#[allow(non_snake_case)]));
    let deprecated = service
        .has_deprecated()
        .then(|| quote!(#[allow(deprecated)]));
    let of_methods = service.methods.iter().flat_map(|it| &it.attrs);
    let own = service.attrs.iter().chain(of_methods);
    let own = own
        .filter(|it| it.path().is_ident("allow"))
        .map(|it| &it.meta);
    quote!(#(#[#own])* #case #deprecated)
}

/// Converts between the context and the type that the method names for it, if that type may be another one.
pub(super) fn context(
    method: &Method,
    conversion: &TokenStream,
    value: TokenStream,
) -> TokenStream {
    if method.as_data.is_none() && method.if_not_context.is_none() {
        return value;
    }
    quote!(__rpc::Borrowed::#conversion(#value))
}

/// Generates an expression for each reading of a method, and the choice between them.
pub(super) fn readings(
    method: &Method,
    expression: impl Fn(&Method) -> TokenStream,
) -> TokenStream {
    let own = expression(method);
    let Some((data, alias)) = method
        .as_data
        .as_ref()
        .and_then(|it| Some((it, it.unless_context.as_ref()?)))
    else {
        return own;
    };
    let (is_context, data) = (way::is(alias, "CONTEXT"), expression(data));
    quote!(if #is_context { #own } else { #data })
}

/// Generates the path of an item of `Returned`, for a return type with another name than `Result`.
pub(super) fn of_alias(ty: &Type, item: &str) -> TokenStream {
    let (is_result, item) = (way::is(ty, "RESULT"), format_ident!("{item}"));
    at(
        ty.span(),
        quote!(<#ty as __rpc::Returned<{ #is_result }>>::#item),
    )
}

/// Generates the index of a method among the compiled methods. The index is a sum if an earlier method has a `#[cfg]`.
pub(super) fn index(service: &Service, position: usize) -> TokenStream {
    let before = &service.methods[..position];
    let fixed = before
        .iter()
        .filter(|method| method.cfgs.is_empty())
        .count();
    let fixed = proc_macro2::Literal::usize_unsuffixed(fixed);
    // One term for each condition, rather than for each method, keeps the code of a large service linear.
    let mut groups: Vec<(&[syn::Attribute], usize)> = Vec::new();
    for method in before.iter().filter(|method| !method.cfgs.is_empty()) {
        match groups.iter_mut().find(|(cfgs, _)| **cfgs == *method.cfgs) {
            Some((_, count)) => *count += 1,
            None => groups.push((&method.cfgs, 1)),
        }
    }
    let conditional = groups.into_iter().map(|(cfgs, count)| {
        let conditions = cfgs
            .iter()
            .filter_map(|cfg| cfg.meta.require_list().ok())
            .map(|list| &list.tokens);
        let times = (count > 1).then(|| quote!(#count *));
        quote!(#times ::core::cfg!(all(#(#conditions),*)) as ::core::primitive::usize)
    });
    quote!(#fixed #(+ #conditional)*)
}

/// Returns the name of the runtime function for calls of this kind.
pub(super) fn shape(method: &Method) -> proc_macro2::Ident {
    format_ident!("{}", method.shape(), span = error_location(method))
}

/// Returns the span at which the compiler reports an error type that calls cannot have: the error type, or the return type without one.
pub(super) fn error_span(method: &Method) -> Span {
    Span::call_site().located_at(error_location(method))
}

fn error_location(method: &Method) -> Span {
    match &method.signature.output {
        ReturnType::Default => method.signature.ident.span(),
        ReturnType::Type(_, ty) => last_argument(ty).unwrap_or(ty).span(),
    }
}

/// Generates the object on which a call is made. If the method names an error type, the code first checks that calls can have this error.
/// The client and the server generate the same check at the same span, so the compiler reports a wrong type only once.
pub(super) fn carrier(method: &Method, carrier: &TokenStream) -> TokenStream {
    match checked_error(method) {
        Some(error) => {
            quote_spanned!(error_location(method)=> <#error as __rpc::ErrorOfCall>::check(#carrier))
        }
        None => carrier.clone(),
    }
}

/// Returns the error type of a method if it may be another type than `Status`: a named type, or that of a `Result` from another module, such
/// as `std::io::Result<T>`.
pub(super) fn checked_error(method: &Method) -> Option<TokenStream> {
    if let Response::Alias(ty) = &method.response {
        return Some(of_alias(ty, "Error"));
    }
    if let Some(error) = named_error(method) {
        return Some(at(error.span(), error));
    }
    match &method.signature.output {
        ReturnType::Type(_, ty) if last_argument(ty).is_none() => match &**ty {
            Type::Path(path)
                if path.path.segments.len() > 1
                    && path
                        .path
                        .segments
                        .first()
                        .is_some_and(|first| first.ident != "blixard_rpc") =>
            {
                Some(of_alias(ty, "Error"))
            }
            _ => None,
        },
        _ => None,
    }
}

/// Returns the error type of a method if it is not `Status`.
fn named_error(method: &Method) -> Option<&Type> {
    let ReturnType::Type(_, ty) = &method.signature.output else {
        return None;
    };
    last_argument(ty).filter(|error| match error {
        Type::Path(path) => path
            .path
            .segments
            .last()
            .is_none_or(|last| last.ident != "Status"),
        _ => true,
    })
}

/// Returns the error type of a method, if the method names one.
pub(super) fn own_error(method: &Method) -> Option<&Type> {
    match &method.signature.output {
        ReturnType::Default => None,
        ReturnType::Type(_, ty) => last_argument(ty),
    }
}

/// Returns `E` of `Result<T, E>`.
fn last_argument(ty: &Type) -> Option<&Type> {
    let Type::Path(path) = peel(ty) else {
        return None;
    };
    let PathArguments::AngleBracketed(arguments) = &path.path.segments.last()?.arguments else {
        return None;
    };
    match arguments.args.last()? {
        GenericArgument::Type(ty) if arguments.args.len() > 1 => Some(ty),
        _ => None,
    }
}

/// Turns `async fn f() -> T` into `fn f() -> impl Future<Output = T> + Send`. The macro makes no other change to a method.
pub(super) fn function(signature: &Signature, body: Option<&Group>) -> TokenStream {
    let Some(asyncness) = &signature.asyncness else {
        return match body {
            Some(body) => quote!(#signature #body),
            None => quote!(#signature;),
        };
    };
    // Errors about the future are reported at `async`.
    let here = Span::call_site().located_at(asyncness.span);
    let future = quote_spanned!(here=> impl ::core::future::Future);
    // A generic method was reported already. Without `Send`, the compiler does not report its future as well.
    let send = signature
        .generics
        .params
        .is_empty()
        .then(|| quote_spanned!(here=> + ::core::marker::Send));
    let signature = with_future(signature, &future, send.as_ref());
    match body {
        Some(body) => quote!(#signature { async move #body }),
        None => quote!(#signature;),
    }
}

/// Returns the signature with an explicit future, for code in which `__rpc` stands for the runtime.
pub(super) fn with_explicit_future(signature: &Signature) -> TokenStream {
    let send = signature
        .generics
        .params
        .is_empty()
        .then(|| quote!(+ __rpc::Send));
    with_future(signature, &quote!(impl __rpc::Future), send.as_ref())
}

fn with_future(
    signature: &Signature,
    future: &TokenStream,
    send: Option<&TokenStream>,
) -> TokenStream {
    let mut plain = signature.clone();
    plain.asyncness = None;
    plain.output = ReturnType::Default;
    let clause = plain.generics.where_clause.take();
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, ty) => quote!(#ty),
    };
    quote!(#plain -> #future<Output = #output> #send #clause)
}
