//! The rules for the way in which a method sends each of its types.

use proc_macro2::TokenStream;
use syn::Type;

use crate::{
    service::model::{Method, Service},
    types::{arguments, named},
    way,
};

/// The position of a type in a call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// The only argument, the result, or the item of a stream.
    Whole,
    /// One of several arguments.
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
    if place == Place::Whole && !is_list(ty) {
        rules.extend([(ty, "MESSAGE", "MESSAGE"), (ty, "BOXED", "BOXED")]);
    }
    if service.serde || place == Place::Variant {
        rules.push((ty, "VALUE", own));
        rules.extend((place != Place::Whole).then_some((ty, "PROST", "PROST")));
    }
    way::first(&rules, if service.serde { "SERDE" } else { own })
}

/// Returns whether the type is written as a `Vec` of something else than `u8`. With an alias of `u8`, it is a field, as in the releases.
pub(super) fn is_list(ty: &Type) -> bool {
    named(ty, "Vec")
        .is_some_and(|it| matches!(arguments(it)[..], [item] if named(item, "u8").is_none()))
}
