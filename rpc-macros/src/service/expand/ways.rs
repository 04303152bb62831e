//! The rules for the way in which a method sends each of its types.

use proc_macro2::TokenStream;
use quote::quote;
use syn::Type;

use crate::{
    service::model::{Method, Request, Service},
    types::{arguments, named},
    way,
};

/// The position of a type in a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// The only argument, the result, or the item of a stream.
    Whole,
    /// One of several arguments, or a whole list.
    Field,
    /// The item of a stream with arguments beside it.
    Variant,
}

/// Generates the way of a type.
pub(super) fn of(service: &Service, method: &Method, ty: &Type, place: Place) -> TokenStream {
    // The types of a reading that does not apply need no traits.
    let mut rules = Vec::from_iter(
        method
            .unless_context
            .iter()
            .map(|it| (it, "CONTEXT", "NEVER")),
    );
    let own = if place == Place::Variant {
        "PRESENT"
    } else {
        "PLAIN"
    };
    if service.serde || place == Place::Variant {
        rules.push((ty, "VALUE", own));
        rules.extend((place != Place::Whole).then_some((ty, "PROST", "PROST")));
    }
    let way = way::first(&rules, if service.serde { "SERDE" } else { own });
    if place == Place::Whole {
        quote!(__rpc::whole!(#ty, #way))
    } else {
        way
    }
}

/// Returns the place of the only argument or of a result. A `Vec` of an alias of `u8` is a field like other lists.
/// That decides the bytes of the call, so it must not change.
pub(super) fn alone(written: &Type) -> Place {
    let is_list = named(written, "Vec")
        .is_some_and(|it| matches!(arguments(it)[..], [item] if named(item, "u8").is_none()));
    if is_list { Place::Field } else { Place::Whole }
}

/// Generates the path of the runtime's trait for the only argument, if it is a borrowed list.
pub(super) fn of_slice(service: &Service, method: &Method) -> Option<TokenStream> {
    let Request::Message {
        ty,
        borrowed: Some(slice),
        ..
    } = &method.request
    else {
        return None;
    };
    let way = of(service, method, ty, Place::Field);
    (slice != ty && alone(ty) == Place::Field)
        .then(|| quote!(<#ty as __rpc::Lendable<#slice, { #way }>>))
}
