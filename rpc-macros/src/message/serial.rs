//! Generates the code that reads and writes a message in the data model of serde, on which postcard is based.
//!
//! The derives of serde are not used: they conflict with the derives of the user, and with `#![forbid(..)]` of the lints that they allow.

use proc_macro2::{Literal, TokenStream};
use quote::quote;
use syn::{Ident, Type, parse_quote};

use super::{
    model::{Field, Kind, Message, Payload, name},
    paths::{pattern, slots, trait_function},
};

/// Generates the implementation of `Serial`, for code in which `__rpc` stands for the runtime.
pub(super) fn serial(message: &Message) -> TokenStream {
    let ident = &message.ident;
    let type_name = name(ident);
    let mut helpers = Helpers {
        ident,
        items: Vec::new(),
    };
    let (write, read) = match &message.kind {
        Kind::Struct(_) if message.is_unit => (
            quote!(__out.serialize_unit_struct(#type_name)),
            quote!(__rpc::serial::unit(__input, #type_name).map(|()| Self)),
        ),
        Kind::Struct(fields) => {
            let (pattern, count) = (pattern(&quote!(Self), fields), fields.len());
            let (record, write) = helpers.record(&quote!(Self), fields, &quote!(SerializeStruct));
            (
                quote! {
                    let #pattern = self;
                    let mut __out = __out.serialize_struct(#type_name, #count)?;
                    #write
                },
                quote!(__rpc::serial::record::<#record, _, _>(__input, #type_name)),
            )
        }
        Kind::Oneof { variants, unknown } => {
            let mut all: Vec<_> = variants.iter().map(|it| (&it.ident, &it.payload)).collect();
            if let Some((unknown, place)) = unknown {
                all.insert(*place, (unknown, &Payload::Unit));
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
                .map(|it| (&it.ident, &Payload::Unit))
                .collect();
            all.insert(unknown.1, (&unknown.0, &number));
            helpers.variants(&all)
        }
        // The inner value is read and written in place of the struct.
        Kind::Newtype { .. } => return TokenStream::new(),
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

    /// Adds the helpers of a struct or of a variant with fields. Returns the number of the record, and code that writes its fields.
    fn record(
        &mut self,
        path: &TokenStream,
        fields: &[Field],
        writer: &TokenStream,
    ) -> (Literal, TokenStream) {
        let parts: Vec<_> = fields.iter().map(|it| self.field(&it.ty, &it.by)).collect();
        let idents: Vec<_> = fields.iter().map(|it| &it.ident).collect();
        let names: Vec<_> = fields.iter().map(|it| name(&it.ident)).collect();
        let positions = (0..fields.len()).map(Literal::usize_unsuffixed);
        let (ident, number, slots) = (self.ident, self.next_number(), slots(fields));
        self.items.push(quote! {
            impl __rpc::serial::Record<#number> for #ident {
                const FIELDS: &'static [&'static str] = &[#(#names),*];

                #[inline]
                fn from_list<'de, __A: __rpc::serde::de::SeqAccess<'de>>(mut __input: __A) -> __rpc::Result<Self, __A::Error> {
                    __rpc::Result::Ok(#path { #(#idents: #parts::element(&mut __input, #names)?),* })
                }

                fn from_map<'de, __A: __rpc::serde::de::MapAccess<'de>>(mut __input: __A) -> __rpc::Result<Self, __A::Error> {
                    #(let mut #slots = __rpc::Option::None;)*
                    while let __rpc::Option::Some(__key) = __rpc::serial::key::<#number, Self, _>(&mut __input)? {
                        match __key {
                            #(#positions => #parts::entry(&mut __input, #names, &mut #slots)?,)*
                            _ => __rpc::serial::skip(&mut __input)?,
                        }
                    }
                    __rpc::Result::Ok(#path { #(#idents: __rpc::serial::present::<_, __A::Error>(#slots, #names)?),* })
                }
            }
        });
        let write = quote! {
            #(__rpc::serde::ser::#writer::serialize_field(&mut __out, #names, &#parts::new(#slots))?;)*
            __rpc::serde::ser::#writer::end(__out)
        };
        (number, write)
    }

    /// Adds the helpers of an enum. Returns the code that writes the enum, and the code that reads it.
    fn variants(&mut self, variants: &[(&Ident, &Payload)]) -> (TokenStream, TokenStream) {
        let ident = self.ident;
        let type_name = name(ident);
        let names: Vec<_> = variants.iter().map(|(ident, _)| name(ident)).collect();
        let (mut writes, mut reads) = (Vec::new(), Vec::new());
        for (position, ((variant, payload), name)) in variants.iter().zip(&names).enumerate() {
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
                Payload::Fields { fields, .. } => {
                    let (pattern, count) = (pattern(&path, fields), fields.len());
                    let (record, write) =
                        self.record(&path, fields, &quote!(SerializeStructVariant));
                    (
                        quote!(#pattern => {
                            let mut __out = __out.serialize_struct_variant(#head, #count)?;
                            #write
                        }),
                        quote!(__rpc::serial::record_variant::<#record, _, _>(__input)),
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
