//! Generates the requests of methods with several arguments or with a tagged argument.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Ident, ext::IdentExt as _};

use super::{
    common,
    ways::{self, Place},
};
use crate::{
    service::model::{Field, Method, Request, Service},
    way,
};

pub(super) fn requests(service: &Service) -> impl Iterator<Item = TokenStream> {
    let readings = service
        .methods
        .iter()
        .flat_map(|it| [Some(it), it.as_data.as_deref()])
        .flatten();
    let with_fields = readings.filter(|it| !it.fields().is_empty());
    with_fields
        .flat_map(|method| [Some(arguments(service, method)), parts(service, method)])
        .flatten()
}

/// Generates the struct with the arguments.
fn arguments(service: &Service, method: &Method) -> TokenStream {
    let (vis, name, suffix) = (
        &service.vis,
        service.arguments(method),
        method.arguments_suffix(),
    );
    let head = head(service, method, &name, "The", suffix);
    let is_picked = service.serde || method.unless_context.is_some();
    let fields = method.fields().iter().map(|field| {
        let Field {
            name,
            ty,
            attrs,
            borrowed,
            ..
        } = field;
        let slice = Vec::from_iter(borrowed.iter().filter(|it| *it != ty));
        let way = (is_picked || !slice.is_empty())
            .then(|| way::attribute(&ways::of(service, method, ty, Place::Field)));
        quote!(#(#attrs)* #way #(#[message_lent(#slice)])* #[doc = ""] #vis #name: #ty)
    });
    let lent = method.is_lent().then(|| quote!(#[message_lent]));
    quote!(#head #lent #vis struct #name { #(#fields,)* })
}

/// Generates the request of a method that takes a stream beside its arguments.
fn parts(service: &Service, method: &Method) -> Option<TokenStream> {
    let Request::Stream { item, argument, .. } = &method.request else {
        return None;
    };
    let (vis, name, arguments) = (
        &service.vis,
        service.request(method),
        service.arguments(method),
    );
    let head = head(service, method, &name, "A", "Request");
    let way = way::attribute(&ways::of(service, method, item, Place::Variant));
    let docs = format!(
        "Each further message has one item of `{}`.",
        argument.unraw()
    );
    Some(quote! {
        #head
        #[message_beside]
        #vis enum #name {
            #[doc = "The first message of the stream has the arguments."]
            Arguments(#arguments),
            #[doc = #docs]
            Item(#way #item),
        }
    })
}

/// Generates the attributes of a generated message.
fn head(
    service: &Service,
    method: &Method,
    name: &Ident,
    article: &str,
    suffix: &str,
) -> TokenStream {
    let (cfgs, allow) = (&method.cfgs, common::allow(service));
    // The link to the method is for rustdoc. The text in the `.proto` file does not contain it.
    let docs = format!(
        "{article} {} of [`{}`]({}::{}).",
        suffix.to_lowercase(),
        method.name,
        service.ident.unraw(),
        method.signature.ident.unraw()
    );
    // The name in protobuf begins with the name of the service. The name in Rust begins with the name of the trait.
    let in_protobuf = format!("{}{}{suffix}", service.wire_name(), method.name);
    let proto_name = (name.unraw() != in_protobuf).then(|| quote!(#[proto_name(#in_protobuf)]));
    let may_be_unused = method.as_data.is_some() || method.unless_context.is_some();
    let hidden = may_be_unused.then(|| quote!(#[doc(hidden)]));
    quote! {
        #(#cfgs)*
        #[doc = #docs]
        #hidden
        #allow
        #[::blixard_rpc::message]
        #proto_name
    }
}
