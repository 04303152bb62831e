//! Generates the static descriptor of the service, with one expression for each method.

use proc_macro2::{Ident, Literal, Span, TokenStream};
use quote::{ToTokens as _, format_ident, quote};
use syn::{ReturnType, Type, ext::IdentExt as _};

use super::{
    common,
    ways::{self, Place},
};
use crate::{
    attr::MethodSettings,
    service::model::{Method, Request, Response, Service, wire_name},
    types::{arguments, last},
};

/// Generates the statics, and the function of the marker type that returns the descriptor.
pub(super) fn descriptor(service: &Service) -> TokenStream {
    let Service {
        full_name,
        docs,
        vis,
        file_descriptor_set,
        ..
    } = service;
    let marker = service.marker();
    let set = file_descriptor_set
        .as_ref()
        .map(|set| quote!(.with_file_descriptor_set(#set)));
    let deprecated = service.deprecated().then(|| quote!(.with_deprecated()));
    let methods = service.methods.iter().map(|method| {
        let (cfgs, described) = (
            &method.cfgs,
            common::readings(method, |it| describe(service, it)),
        );
        quote!(#(#cfgs)* #described)
    });
    let paths = service.methods.iter().map(|method| {
        let (cfgs, function) = (&method.cfgs, method.signature.ident.unraw());
        let name = constant(&function);
        let (path, docs) = (
            path(service, method),
            format!("The path of `{function}`, for rules and call policies."),
        );
        // The type limits the visibility. The user's own `pub` could make an unused constant a warning.
        quote!(#(#cfgs)* #[doc = #docs] pub const #name: &'static ::core::primitive::str = #path;)
    });
    quote! {
        static __SERVICE: __rpc::ServiceDescriptor =
            __rpc::ServiceDescriptor::new(#full_name, #docs, __METHODS) #set #deprecated;
        static __METHODS: &[__rpc::MethodDescriptor] =
            &__rpc::MethodDescriptor::all_of(#marker::descriptor, [#(#methods,)*]);
        impl #marker {
            #(#paths)*
            #[doc = "Returns the static description of the service: its names, messages and settings."]
            #vis fn descriptor() -> &'static __rpc::ServiceDescriptor {
                &__SERVICE
            }
        }
    }
}

/// Returns the name of the constant with the path of a method.
pub(super) fn constant(function: &Ident) -> Ident {
    Ident::new(
        &function.unraw().to_string().to_uppercase(),
        Span::call_site().located_at(function.span()),
    )
}

fn path(service: &Service, method: &Method) -> String {
    format!("/{}/{}", service.full_name, method.name)
}

/// Generates the descriptor of a method: path, messages and settings.
fn describe(service: &Service, method: &Method) -> TokenStream {
    let Method { docs, settings, .. } = method;
    let path = path(service, method);
    let is_usual = !service.serde && method.unless_context.is_none();
    let sent = |ty: &Type, place, errors: TokenStream| {
        if is_usual && place == Place::Whole {
            return quote!([#ty]);
        }
        let way = ways::of(service, method, ty, place);
        quote!((<#ty as __rpc::Transferable<{ #way } #errors>>::PART))
    };
    let request = |ty: &Type, place| sent(ty, place, quote!());
    let request = match (&method.request, ways::of_slice(service, method)) {
        (_, Some(slice)) => quote!((#slice::PART)),
        (Request::Unit, _) => request(&Type::Verbatim(quote!(())), Place::Whole),
        (Request::Message { ty, .. }, _) => request(ty, ways::alone(ty)),
        (Request::Stream { item, beside, .. }, _) if beside.is_empty() => {
            request(item, Place::Whole)
        }
        _ => request(
            &Type::Verbatim(service.request(method).into_token_stream()),
            Place::Whole,
        ),
    };
    let response = |ty: &Type, place| Some(sent(ty, place, quote!(, _, _)));
    let response = match &method.response {
        Response::Nothing => None,
        Response::Message(ty) => response(ty, ways::alone(ty)),
        Response::Stream(ty) => response(ty, Place::Whole),
        Response::Alias(ty) => {
            let written = last(ty).and_then(|it| arguments(it).first().copied());
            response(
                &Type::Verbatim(common::of_alias(ty, "Value")),
                written.map_or(Place::Whole, ways::alone),
            )
        }
    };
    let created = match (response, &method.signature.output) {
        (Some(response), ReturnType::Type(_, output)) => {
            let shape = format_ident!("{}", wire_name(&common::shape(method)));
            // The error of a generic alias stays out of the `.proto` file, which users have checked in.
            let is_declared = common::own_error(method).is_some()
                || last(output).is_some_and(|it| it.arguments.is_none());
            let error =
                is_declared.then(|| quote!(.with_error(__rpc::TraitProbe::<#output>::ERROR)));
            quote!(__rpc::of!(#request #response in #output).method(#path, __rpc::Shape::#shape) #error)
        }
        _ => quote!(__rpc::of!(#path, #request)),
    };
    let docs = (!docs.is_empty()).then(|| quote!(.with_docs(#docs)));
    let argument = match &method.request {
        Request::Message {
            field: Some(field),
            docs,
            ..
        } => Some(quote!(.with_argument(#field, #docs))),
        _ => None,
    };
    let deprecated = method.deprecated().then(|| quote!(.with_deprecated()));
    let settings = with_settings(settings);
    quote!(#created #docs #argument #settings #deprecated)
}

fn with_settings(settings: &MethodSettings) -> TokenStream {
    let idempotent = if settings.no_side_effects.is_some() {
        Some(quote!(.without_side_effects()))
    } else {
        settings.idempotent.then(|| quote!(.with_idempotent()))
    };
    let concurrent = settings
        .concurrent
        .as_ref()
        .map(|_| quote!(.with_concurrent()));
    let deadline = settings.deadline.map(|deadline| {
        let duration = if deadline.subsec_nanos() == 0 {
            let seconds = Literal::u64_unsuffixed(deadline.as_secs());
            quote!(from_secs(#seconds))
        } else {
            // A deadline is at most one year, which fits into the `u64` of `from_micros`.
            let micros = Literal::u128_unsuffixed(deadline.as_micros());
            quote!(from_micros(#micros))
        };
        quote!(.with_deadline(::core::time::Duration::#duration))
    });
    let priority = settings
        .priority
        .as_ref()
        .map(|priority| quote!(.with_priority(__rpc::Priority::#priority)));
    let max_message = settings.max_message_bytes.map(|bytes| {
        let bytes = Literal::usize_unsuffixed(bytes);
        quote!(.with_max_message_bytes(#bytes))
    });
    quote!(#idempotent #concurrent #deadline #priority #max_message)
}
