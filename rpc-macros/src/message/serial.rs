//! Generates the code that reads and writes an enum in the data model of serde, on which postcard is based.
//!
//! The derives of serde are not used: they conflict with the derives of the user, and with `#![forbid(..)]` of the lints that they allow.

use proc_macro2::{Literal, TokenStream};
use quote::quote;
use syn::{Ident, parse_quote};

use super::{
    model::{Allowed, Kind, Message, Payload, name, present},
    paths::trait_function,
};

/// Generates the implementation of `Serial`, for code in which `__rpc` stands for the runtime.
pub(super) fn serial(message: &Message) -> TokenStream {
    match &message.kind {
        Kind::Oneof { variants, unknown } => {
            let mut all: Vec<_> = variants
                .iter()
                .map(|it| (&it.ident, it.tag, &it.payload))
                .collect();
            if let Some((unknown, place)) = unknown {
                all.insert(*place, (unknown, 0, &Payload::Unit));
            }
            let unknown = unknown.as_ref().map(|(it, _)| quote!(Self::#it));
            let allowed = Vec::from_iter(variants.iter().map(|it| (&it.ident, &it.allowed)));
            of_variants(message, &all, &allowed, unknown)
        }
        Kind::Enum { numbers, unknown } => {
            let number = Payload::Value {
                ty: parse_quote!(i32),
                by: present(),
            };
            let mut all: Vec<_> = numbers
                .iter()
                .map(|it| (&it.ident, 0, &Payload::Unit))
                .collect();
            if let Some((unknown, place)) = unknown {
                all.insert(*place, (unknown, 0, &number));
            }
            // A name does not tell the number of its variant.
            let unknown = unknown
                .as_ref()
                .map(|(it, _)| quote!(Self::#it(-2_147_483_648)));
            let allowed = Vec::from_iter(numbers.iter().map(|it| (&it.ident, &it.allowed)));
            of_variants(message, &all, &allowed, unknown)
        }
        // The runtime has the implementations for structs.
        Kind::Struct(_) | Kind::Newtype { .. } => TokenStream::new(),
    }
}

/// Generates a pair of a name and a position for each former name of these members.
pub(super) fn former_names<'a>(
    members: impl Iterator<Item = (usize, &'a Allowed)>,
) -> Vec<TokenStream> {
    let pairs = members.flat_map(|(position, it)| {
        it.former_names
            .iter()
            .map(move |former| (name(former), position))
    });
    pairs
        .map(|(former, position)| quote!((#former, #position)))
        .collect()
}

/// Generates the code for an enum with these names, tags and payloads. `unknown` is the value for any other name.
fn of_variants(
    message: &Message,
    variants: &[(&Ident, u32, &Payload)],
    allowed: &[(&Ident, &Allowed)],
    unknown: Option<TokenStream>,
) -> TokenStream {
    let position = |ident| variants.iter().take_while(|it| it.0 != ident).count();
    let former_names = former_names(allowed.iter().map(|(ident, it)| (position(*ident), *it)));
    let former_names = (!former_names.is_empty())
        .then(|| quote!(const FORMER_NAMES: &'static [(&'static ::core::primitive::str, ::core::primitive::usize)] = &[#(#former_names),*];));
    let unknown =
        unknown.map(|it| quote!(fn unknown() -> ::core::option::Option<Self> { ::core::option::Option::Some(#it) }));
    let type_name = name(&message.ident);
    let names: Vec<_> = variants.iter().map(|(ident, ..)| name(ident)).collect();
    let (mut writes, mut reads) = (Vec::new(), Vec::new());
    for (position, ((variant, tag, payload), name)) in variants.iter().zip(&names).enumerate() {
        let (path, position) = (quote!(Self::#variant), Literal::usize_unsuffixed(position));
        let head = quote!(#type_name, #position, #name);
        let (write, read) = match payload {
            Payload::Unit => (
                quote!(#path => __out.serialize_unit_variant(#head)),
                quote!(__input.unit_variant().map(|()| #path)),
            ),
            Payload::Value { ty, by } => {
                let [write, read] =
                    ["write_variant", "read_variant"].map(|it| trait_function(ty, by, it));
                (
                    quote!(#path(__value) => #write(__value, (#head), __out)),
                    quote!(#read(__input).map(#path)),
                )
            }
            Payload::Fields { .. } => {
                let tag = Literal::u32_unsuffixed(*tag);
                (
                    quote!(#path { .. } => __rpc::record::Variant::<#tag>::write(self, #position, #name, __out)),
                    quote!(__rpc::record::Variant::<#tag>::read(__input)),
                )
            }
        };
        writes.push(write);
        reads.push(quote!(#position => #read));
    }
    let [serial, variants] = [quote!(Serial), quote!(Variants)]
        .map(|it| message.target.implement(quote!(__rpc::serial::#it)));
    quote! {
        #serial {
            fn write<__S: __rpc::serde::Serializer>(&self, __out: __S) -> __rpc::Result<__S::Ok, __S::Error> {
                match self { #(#writes,)* }
            }

            fn read<'__de, __D: __rpc::serde::Deserializer<'__de>>(__input: __D) -> __rpc::Result<Self, __D::Error> {
                __rpc::serial::Variants::read_enum(__input, #type_name)
            }
        }

        #variants {
            const VARIANTS: &'static [&'static ::core::primitive::str] = &[#(#names),*];

            #former_names
            #unknown

            #[inline]
            fn variant<'__de, __A: __rpc::serde::de::VariantAccess<'__de>>(__position: ::core::primitive::usize, __input: __A) -> __rpc::Result<Self, __A::Error> {
                match __position {
                    #(#reads,)*
                    _ => __rpc::serial::Variants::no_variant(#type_name),
                }
            }
        }
    }
}
