//! Generates the static descriptor of the service, with one expression for each method.

use proc_macro2::{Literal, TokenStream};
use quote::quote;
use syn::ReturnType;

use super::common;
use crate::{
    attr::MethodSettings,
    service::model::{Form, Method, Request, Response, Service},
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
    let has_errors = service
        .methods
        .iter()
        .any(|it| common::own_error(it).is_some());
    let no_detail = has_errors.then(|| {
        quote!(
            use __rpc::NoDetail as _;
        )
    });
    let is_either = |method: &Method| {
        matches!(
            &method.request,
            Request::Message {
                form: Form::Either,
                ..
            }
        ) || matches!(&method.response, Response::Message(_, Form::Either))
    };
    let pick = service.methods.iter().any(is_either).then(|| {
        quote!(
            use __rpc::FieldPick as _;
        )
    });
    let methods = service
        .methods
        .iter()
        .map(|method| describe(service, method));
    quote! {
        #no_detail
        #pick
        static __SERVICE: __rpc::ServiceDescriptor =
            __rpc::service(#full_name, #docs, __METHODS) #set #deprecated;
        static __METHODS: &[__rpc::MethodDescriptor] =
            &__rpc::methods(#marker::descriptor, [#(#methods,)*]);
        impl #marker {
            #[doc = "Returns the static description of the service: its names, messages and settings."]
            #vis fn descriptor() -> &'static __rpc::ServiceDescriptor {
                &__SERVICE
            }
        }
    }
}

/// Generates the descriptor of a method: path, messages and settings.
fn describe(service: &Service, method: &Method) -> TokenStream {
    let Method {
        cfgs,
        docs,
        settings,
        ..
    } = method;
    let shape = common::shape(method);
    let path = format!("/{}/{}", service.full_name, method.name);
    let request = match &method.request {
        Request::Unit => quote!(()),
        Request::Message { ty, form, .. } => common::sent(ty, *form),
        Request::Stream { item, .. } => quote!(#item),
        Request::Fields(_) => {
            let request = service.request(method);
            quote!(#request)
        }
    };
    let response = match &method.response {
        Response::Nothing => None,
        Response::Message(ty, form) => Some(common::sent(ty, *form)),
        Response::Stream(ty) => Some(quote!(#ty)),
    };
    let messages = match &response {
        Some(response) => quote!(#request, #response),
        None => request,
    };
    let more_errors = response.and_then(|it| more_errors(method, &it));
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
    let error = common::own_error(method)
        .map(|error| quote!(.with_error(__rpc::ErrorOf::<#error>::DETAIL)));
    let no_side_effects = settings
        .no_side_effects
        .as_ref()
        .map(|_| quote!(.with_no_side_effects::<#messages>()));
    let settings = with_settings(settings);
    quote!(#(#cfgs)* __rpc::#shape::<#messages>(#path) #docs #argument #error #more_errors #no_side_effects #settings #deprecated)
}

/// Names the errors that the signature does not spell out: that of an alias of `Result`, and that of a stream.
fn more_errors(method: &Method, response: &TokenStream) -> Option<TokenStream> {
    let ReturnType::Type(_, output) = &method.signature.output else {
        return None;
    };
    let is_needed =
        common::own_error(method).is_none() || matches!(method.response, Response::Stream(_));
    is_needed.then(|| quote!(.with_response(__rpc::of!(#response, #output))))
}

fn with_settings(settings: &MethodSettings) -> TokenStream {
    let idempotent = settings.idempotent.then(|| quote!(.with_idempotent()));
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
    quote!(#idempotent #deadline #priority #max_message)
}
