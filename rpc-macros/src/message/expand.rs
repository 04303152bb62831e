//! Generates code from the model, without further checks.

use proc_macro2::{Literal, TokenStream};
use quote::{ToTokens, quote};
use syn::{DeriveInput, Ident, Type};

use super::{
    model::{Field, Kind, Message, Number, Payload, Reserved, Variant, name, snake, value_name},
    notes::notes,
    paths::{field_function, trait_function},
    record::record,
    serial::serial,
};

/// Generates the complete expansion of the derive.
pub(super) fn expand(message: &Message) -> TokenStream {
    let expanded = match &message.kind {
        Kind::Struct(fields) => expand_struct(message, fields),
        Kind::Oneof { variants, unknown } => expand_oneof(message, variants, unknown.as_ref()),
        Kind::Enum { numbers, unknown } => expand_enum(message, numbers, unknown),
        Kind::Newtype { ty, is_container } => expand_newtype(message, ty, *is_container),
    };
    // Deprecated fields and variants are still sent.
    let allow = message
        .has_deprecated()
        .then(|| quote!(#[allow(deprecated)]));
    quote!(#allow #expanded)
}

/// Generates stubs after a mistake, so that code that uses the type has no follow-up errors.
pub(super) fn stub(input: &DeriveInput) -> TokenStream {
    if input.generics.params.is_empty() {
        let ident = &input.ident;
        quote!(::blixard_rpc::__message_stub!(#ident);)
    } else {
        TokenStream::new()
    }
}

fn expand_struct(message: &Message, fields: &[Field]) -> TokenStream {
    let ident = &message.ident;
    let info = info(message, {
        let fields = field_infos(fields);
        quote!(Message(&[#fields]))
    });
    let (record, notes) = (record(ident, None, fields), notes(message));
    let is_unit = message
        .is_unit
        .then(|| quote! { const IS_UNIT: bool = true; });
    quote! {
        const _: () = {
            use ::blixard_rpc::codegen as __rpc;

            impl __rpc::Struct for #ident {
                const INFO: &'static __rpc::TypeInfo = #info;
                #notes
                #is_unit
            }

            #record
            ::blixard_rpc::__message!(#ident);
        };
    }
}

fn expand_oneof(
    message: &Message,
    variants: &[Variant],
    unknown: Option<&(Ident, usize)>,
) -> TokenStream {
    let ident = &message.ident;
    let type_name = name(ident);
    let info = info(message, {
        let mut names = ["kind", "variant"]
            .map(str::to_owned)
            .into_iter()
            .chain((2..).map(|it| format!("variant{it}")));
        let oneof = names.find(|name| variants.iter().all(|it| snake(&it.ident) != *name));
        let infos = variants.iter().map(variant_info);
        let unknown = match unknown {
            Some((_, place)) => quote!(__rpc::Option::Some(#place)),
            None => quote!(__rpc::Option::None),
        };
        quote!(Oneof { name: #oneof, variants: &[#(#infos),*], unknown: #unknown })
    });
    let puts = variants.iter().map(|variant| {
        let path = variant_path(variant);
        let tag = Literal::u32_unsuffixed(variant.tag);
        match &variant.payload {
            Payload::Unit => quote!(#path => <() as __rpc::Value>::put_always(&(), #tag, out),),
            Payload::Value { ty, prost } => {
                let put = if *prost {
                    trait_function(ty, &quote!(prost_field::ProstField<_>), "put")
                } else {
                    trait_function(ty, &quote!(Value), "put_always")
                };
                quote!(#path(f0) => #put(f0, #tag, out),)
            }
            Payload::Fields { .. } => {
                quote!(#path { .. } => __rpc::put_nested(#tag, out, |out| __rpc::record::put::<#tag, _>(self, out)),)
            }
        }
    });
    let put_unknown = unknown.map(|(unknown, _)| quote!(Self::#unknown => {}));
    let takes = variants.iter().map(|variant| {
        let path = variant_path(variant);
        let tag = Literal::u32_unsuffixed(variant.tag);
        let field = snake(&variant.ident);
        let within = quote!(.map_err(|error| error.within(#type_name, #field))?);
        let body = match &variant.payload {
            Payload::Unit => quote! {
                <() as __rpc::Value>::take_checked(&mut __rpc::Option::None, wire, input)#within;
                slot = __rpc::Option::Some(#path);
            },
            Payload::Value { ty, prost } => {
                let take = if *prost {
                    trait_function(ty, &quote!(prost_field::ProstField<_>), "take")
                } else {
                    trait_function(ty, &quote!(Value), "take_checked")
                };
                quote! {
                    let mut f0 = match slot.take() {
                        __rpc::Option::Some(#path(f0)) => __rpc::Option::Some(f0),
                        _ => __rpc::Option::None,
                    };
                    #take(&mut f0, wire, input)#within;
                    slot = f0.map(#path);
                }
            }
            Payload::Fields { .. } => {
                quote! {
                    let old = slot.take();
                    slot = __rpc::Option::Some(input.message(wire, |input| __rpc::record::take::<#tag, _>(old, input))#within);
                }
            }
        };
        quote!(#tag => { #body })
    });
    let records = variants.iter().filter_map(|it| match &it.payload {
        Payload::Fields { fields, .. } => Some(record(ident, Some((it.tag, &it.ident)), fields)),
        _ => None,
    });
    let none = match unknown {
        Some((unknown, _)) => quote!(__rpc::Result::Ok(Self::#unknown)),
        None => {
            quote!(__rpc::Result::Err(__rpc::DecodeError::unset(#type_name)))
        }
    };
    let (serial, notes) = (serial(message), notes(message));
    quote! {
        const _: () = {
            use ::blixard_rpc::codegen as __rpc;

            impl __rpc::Fields for #ident {
                const INFO: &'static __rpc::TypeInfo = #info;
                #notes

                fn put_fields(&self, out: &mut __rpc::BytesMut) {
                    match self {
                        #(#puts)*
                        #put_unknown
                    }
                }

                fn take_fields(
                    old: __rpc::Option<Self>,
                    input: &mut __rpc::Input<'_>,
                ) -> __rpc::Result<Self, __rpc::DecodeError> {
                    let mut slot = old;
                    while let __rpc::Option::Some((tag, wire)) = input.key()? {
                        match tag {
                            #(#takes)*
                            _ => input.skip(tag, wire)?,
                        }
                    }
                    match slot {
                        __rpc::Option::Some(value) => __rpc::Result::Ok(value),
                        __rpc::Option::None => #none,
                    }
                }
            }

            #(#records)*
            #serial
            ::blixard_rpc::__message!(#ident);
        };
    }
}

fn expand_enum(
    message: &Message,
    numbers: &[Number],
    (unknown, place): &(Ident, usize),
) -> TokenStream {
    let ident = &message.ident;
    let info = info(message, {
        let infos = numbers.iter().map(|number| {
            let name = value_name(&message.proto_name, message.within.is_some(), &number.ident);
            let docs = &number.docs;
            let deprecated = deprecated(number.deprecated);
            let number = Literal::i32_unsuffixed(number.number);
            quote!(__rpc::NumberInfo::new(#name, #docs, #number) #deprecated)
        });
        quote!(Enum { numbers: &[#(#infos),*], unknown: #place })
    });
    let variants: Vec<_> = numbers.iter().map(|number| &number.ident).collect();
    let values: Vec<_> = numbers
        .iter()
        .map(|number| Literal::i32_unsuffixed(number.number))
        .collect();
    let (serial, notes) = (serial(message), notes(message));
    quote! {
        const _: () = {
            use ::blixard_rpc::codegen as __rpc;

            impl __rpc::Numbered for #ident {
                const INFO: &'static __rpc::TypeInfo = #info;
                #notes

                fn number(&self) -> i32 {
                    match self {
                        #(Self::#variants => #values,)*
                        Self::#unknown(number) => *number,
                    }
                }

                fn from_number(number: i32) -> Self {
                    match number {
                        #(#values => Self::#variants,)*
                        number => Self::#unknown(number),
                    }
                }
            }

            #serial
            ::blixard_rpc::__enumeration!(#ident);
        };
    }
}

fn expand_newtype(message: &Message, ty: &Type, is_container: bool) -> TokenStream {
    let ident = &message.ident;
    if is_container {
        quote!(::blixard_rpc::__field!(#ident, #ty);)
    } else {
        quote!(::blixard_rpc::__newtype!(#ident, #ty);)
    }
}

/// Generates the static description of a type.
fn info(message: &Message, body: impl ToTokens) -> TokenStream {
    let own = &message.proto_name;
    let name = match &message.within {
        None => own.clone(),
        Some(outer) => format!("{}.{own}", name(outer)),
    };
    let docs = &message.docs;
    let reserved = reserved(&message.reserved);
    let deprecated = deprecated(message.deprecated);
    quote!(&__rpc::TypeInfo::new(#name, #docs, __rpc::TypeBody::#body) #reserved #deprecated)
}

fn reserved(reserved: &Reserved) -> Option<TokenStream> {
    (!reserved.is_empty()).then(|| {
        let numbers = reserved.numbers.iter().map(|(first, last)| {
            let first = Literal::i32_unsuffixed(*first);
            let last = Literal::i32_unsuffixed(*last);
            quote!((#first, #last))
        });
        let names = &reserved.names;
        quote!(.reserved(&[#(#numbers),*], &[#(#names),*]))
    })
}

fn deprecated(is: bool) -> Option<TokenStream> {
    is.then(|| quote!(.deprecated()))
}

fn field_infos(fields: &[Field]) -> TokenStream {
    let infos = fields.iter().filter(|it| it.is_sent).map(|field| {
        let name = name(&field.ident);
        let docs = &field.docs;
        let tag = Literal::u32_unsuffixed(field.tag);
        let field_type = field_function(field, "field_type");
        let deprecated = deprecated(field.deprecated);
        quote!(__rpc::FieldInfo::new(#name, #docs, #tag, #field_type) #deprecated)
    });
    quote!(#(#infos),*)
}

fn variant_info(variant: &Variant) -> TokenStream {
    let variant_name = name(&variant.ident);
    let field = snake(&variant.ident);
    let docs = &variant.docs;
    let tag = Literal::u32_unsuffixed(variant.tag);
    let payload = match &variant.payload {
        Payload::Unit => quote!(Value(<() as __rpc::Value>::value_type)),
        Payload::Value { ty, prost } => {
            let by = if *prost {
                quote!(prost_field::ProstValue<_>)
            } else {
                quote!(Value)
            };
            let value_type = trait_function(ty, &by, "value_type");
            quote!(Value(#value_type))
        }
        Payload::Fields { fields, .. } => {
            let fields = field_infos(fields);
            quote!(Fields(&[#fields]))
        }
    };
    let reserved = match &variant.payload {
        Payload::Fields {
            reserved: these, ..
        } => reserved(these),
        _ => None,
    };
    let deprecated = deprecated(variant.deprecated);
    quote! {
        __rpc::VariantInfo::new(
            #variant_name,
            #field,
            #docs,
            #tag,
            __rpc::VariantPayload::#payload,
        ) #reserved #deprecated
    }
}

fn variant_path(variant: &Variant) -> TokenStream {
    let ident = &variant.ident;
    quote!(Self::#ident)
}
