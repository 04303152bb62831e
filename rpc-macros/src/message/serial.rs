//! Generates the code that reads and writes an enum in the data model of serde, on which postcard is based.
//!
//! The derives of serde are not used: they conflict with the derives of the user, and with `#![forbid(..)]` of the lints that they allow.

use proc_macro2::{Literal, TokenStream};
use quote::quote;
use syn::{Ident, Type, parse_quote};

use super::{
    model::{Kind, Message, Payload, name},
    paths::trait_function,
};

/// Generates the implementation of `Serial`, for code in which `__rpc` stands for the runtime.
pub(super) fn serial(message: &Message) -> TokenStream {
    let ident = &message.ident;
    let mut helpers = Helpers {
        ident,
        items: Vec::new(),
    };
    let (write, read) = match &message.kind {
        Kind::Oneof { variants, unknown } => {
            let mut all: Vec<_> = variants
                .iter()
                .map(|it| (&it.ident, it.tag, &it.payload))
                .collect();
            if let Some((unknown, place)) = unknown {
                all.insert(*place, (unknown, 0, &Payload::Unit));
            }
            helpers.variants(&all)
        }
        Kind::Enum { numbers, unknown } => {
            let number = Payload::Value {
                ty: parse_quote!(i32),
                prost: false,
            };
            let mut all: Vec<_> = numbers
                .iter()
                .map(|it| (&it.ident, 0, &Payload::Unit))
                .collect();
            all.insert(unknown.1, (&unknown.0, 0, &number));
            helpers.variants(&all)
        }
        // The runtime has the implementations for structs.
        Kind::Struct(_) | Kind::Newtype { .. } => return TokenStream::new(),
    };
    let helpers = helpers.items;
    quote! {
        impl __rpc::serial::Serial for #ident {
            fn write<__S: __rpc::serde::Serializer>(&self, __out: __S) -> __rpc::serial::Written<__S> {
                #write
            }

            fn read<'de, __D: __rpc::serde::Deserializer<'de>>(__input: __D) -> __rpc::Result<Self, __D::Error> {
                #read
            }
        }
        #(#helpers)*
    }
}

/// Implementations of traits for the parts of a message. Their positions in the list distinguish them.
struct Helpers<'a> {
    ident: &'a Ident,
    items: Vec<TokenStream>,
}

impl Helpers<'_> {
    /// Adds the helper of a field that the trait `by` sends. Returns the type that reads and writes the field.
    fn field(&mut self, ty: &Type, by: &TokenStream) -> TokenStream {
        let (ident, number) = (self.ident, self.next_number());
        let write = trait_function(ty, by, "serialize");
        let read = trait_function(ty, by, "deserialize");
        self.items.push(quote! {
            impl __rpc::serial::HasField<#number, #ty> for #ident {
                #[inline]
                fn write<__S: __rpc::serde::Serializer>(__value: &#ty, __out: __S) -> __rpc::serial::Written<__S> {
                    #write(__value, __out)
                }

                #[inline]
                fn read<'de, __D: __rpc::serde::Deserializer<'de>>(__input: __D) -> __rpc::Result<#ty, __D::Error> {
                    #read(__input)
                }
            }
        });
        quote!(__rpc::serial::FieldOf::<#number, Self, _>)
    }

    /// Adds the helpers of an enum with these names, tags and payloads. Returns the code that writes the enum, and the code that reads it.
    fn variants(&mut self, variants: &[(&Ident, u32, &Payload)]) -> (TokenStream, TokenStream) {
        let ident = self.ident;
        let type_name = name(ident);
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
                Payload::Value { ty, prost } => {
                    let by = if *prost {
                        quote!(prost_field::ProstField<_>)
                    } else {
                        quote!(Value)
                    };
                    let part = self.field(ty, &by);
                    (
                        quote!(#path(__value) => __out.serialize_newtype_variant(#head, &#part::new(__value))),
                        quote!(#part::variant(__input).map(#path)),
                    )
                }
                Payload::Fields { .. } => {
                    let tag = Literal::u32_unsuffixed(*tag);
                    (
                        quote!(#path { .. } => __rpc::record::write_variant::<#tag, _, _>(self, #position, #name, __out)),
                        quote!(__rpc::record::read_variant::<#tag, _, _>(__input)),
                    )
                }
            };
            writes.push(write);
            reads.push(quote!(#position => #read));
        }
        self.items.push(quote! {
            impl __rpc::serial::Variants for #ident {
                const VARIANTS: &'static [&'static str] = &[#(#names),*];

                #[inline]
                fn variant<'de, __A: __rpc::serde::de::VariantAccess<'de>>(__position: usize, __input: __A) -> __rpc::Result<Self, __A::Error> {
                    match __position {
                        #(#reads,)*
                        _ => __rpc::serial::unknown_variant(#type_name),
                    }
                }
            }
        });
        (
            quote!(match self { #(#writes,)* }),
            quote!(__rpc::serial::variants(__input, #type_name)),
        )
    }

    fn next_number(&self) -> Literal {
        Literal::usize_unsuffixed(self.items.len())
    }
}
