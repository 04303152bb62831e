//! Generates code from the model, without further checks.

use proc_macro2::{Literal, TokenStream};
use quote::{ToTokens, quote};
use syn::{DeriveInput, Ident};

use super::{
    model::{Field, Kind, Message, Number, Payload, Reserved, Variant, name, snake, value_name},
    notes::notes,
    paths::{field_function, trait_function},
    record::record,
    serial::serial,
    target::Target,
};

/// Generates the complete expansion of the derive.
pub(super) fn expand(message: &Message) -> TokenStream {
    let target = &message.target;
    let way = match &message.kind {
        Kind::Struct(_) | Kind::Oneof { .. } => quote!(FIELDS),
        Kind::Enum { .. } | Kind::Newtype { .. } => quote!(PLAIN),
    };
    let beside = message.is_beside.then(|| quote!(@beside));
    value(
        message,
        &quote!(::blixard_rpc::__message!(#beside #way: #target);),
    )
}

/// Generates the code that makes the type a value in other messages, followed by `more`.
pub(super) fn value(message: &Message, more: &TokenStream) -> TokenStream {
    let expanded = match &message.kind {
        Kind::Struct(fields) => expand_struct(message, fields),
        Kind::Oneof { variants, unknown } => expand_oneof(message, variants, unknown.as_ref()),
        Kind::Enum { numbers, unknown } => expand_enum(message, numbers, unknown.as_ref()),
        Kind::Newtype { ty, is_list } => {
            let layout = if message.is_packed {
                quote!(packed)
            } else {
                quote!(aligned)
            };
            let arguments = message.target.around(&quote!(, #ty, #is_list, #layout));
            quote!(::blixard_rpc::__newtype!(#arguments);)
        }
    };
    // Deprecated fields and variants are still sent.
    let allow = message
        .has_deprecated()
        .then(|| quote!(#[allow(deprecated)]));
    quote! {
        #allow
        const _: () = {
            use ::blixard_rpc::codegen as __rpc;
            #expanded
            #more
        };
    }
}

/// Generates stubs after a mistake, so that code that uses the type has no follow-up errors.
pub(super) fn stub(input: &DeriveInput) -> TokenStream {
    let target = Target::with(input, &TokenStream::new());
    quote!(::blixard_rpc::__message_stub!(#target);)
}

fn expand_struct(message: &Message, fields: &[Field]) -> TokenStream {
    let target = &message.target;
    let info = info(message, {
        let fields = field_infos(fields);
        quote!(Message(&[#fields]))
    });
    let (record, notes) = (record(message, None, fields), notes(message));
    let is_unit = message
        .is_unit
        .then(|| quote! { const IS_UNIT: bool = true; });
    let head = target.implement(quote!(__rpc::Struct));
    quote! {
        #head {
            const INFO: &'static __rpc::TypeInfo = #info;
            #notes
            #is_unit
        }

        #record
        ::blixard_rpc::__nested!(#target);
    }
}

fn expand_oneof(
    message: &Message,
    variants: &[Variant],
    unknown: Option<&(Ident, usize)>,
) -> TokenStream {
    let (target, type_name) = (&message.target, name(&message.ident));
    let info = info(message, {
        let mut names = ["kind", "variant"]
            .map(str::to_owned)
            .into_iter()
            .chain((2..).map(|it| format!("variant{it}")));
        let oneof = names.find(|name| variants.iter().all(|it| snake(&it.ident) != *name));
        let infos = variants.iter().map(variant_info);
        let unknown = match unknown {
            Some((_, place)) => quote!(::core::option::Option::Some(#place)),
            None => quote!(::core::option::Option::None),
        };
        quote!(Oneof { name: #oneof, variants: &[#(#infos),*], unknown: #unknown })
    });
    let puts = variants.iter().map(put_variant);
    let put_unknown = unknown.map(|(unknown, _)| quote!(Self::#unknown => {}));
    let takes = variants.iter().map(take_variant);
    let records = variants.iter().filter_map(|it| match &it.payload {
        Payload::Fields { fields, .. } => Some(record(message, Some((it.tag, &it.ident)), fields)),
        _ => None,
    });
    let none = match unknown {
        Some((unknown, _)) => quote!(__rpc::Result::Ok(Self::#unknown)),
        None => quote!(__rpc::Result::Err(__rpc::DecodeError::unset(#type_name))),
    };
    let (serial, notes) = (serial(message), notes(message));
    let [fields, choice] =
        [quote!(__rpc::Fields), quote!(__rpc::Choice)].map(|it| target.implement(it));
    quote! {
        #fields {
            const INFO: &'static __rpc::TypeInfo = #info;
            #notes

            fn put_fields(&self, out: &mut __rpc::Output<'_>) {
                match self {
                    #(#puts)*
                    #put_unknown
                }
            }

            fn take_fields(input: &mut __rpc::Input<'_>) -> __rpc::Result<Self, __rpc::DecodeError> {
                match __rpc::Choice::take_choice(input)? {
                    ::core::option::Option::Some(value) => __rpc::Result::Ok(value),
                    ::core::option::Option::None => #none,
                }
            }

            #[inline]
            fn merge_fields(&mut self, input: &mut __rpc::Input<'_>) -> __rpc::Result<(), __rpc::DecodeError> {
                __rpc::Choice::merge_choice(self, input)
            }
        }

        #choice {
            fn take_variant(
                old: ::core::option::Option<&mut Self>,
                tag: ::core::primitive::u32,
                wire: __rpc::WireType,
                input: &mut __rpc::Input<'_>,
            ) -> __rpc::Result<::core::option::Option<Self>, __rpc::DecodeError> {
                let field;
                let taken = match tag {
                    #(#takes)*
                    _ => return __rpc::Choice::unchanged(input.skip(tag, wire)),
                };
                taken.map_err(|error| error.within(#type_name, field))
            }
        }

        #(#records)*
        #serial
        ::blixard_rpc::__nested!(#target);
    }
}

/// Generates the arm that writes a variant in protobuf.
fn put_variant(variant: &Variant) -> TokenStream {
    let (path, tag) = (variant_path(variant), Literal::u32_unsuffixed(variant.tag));
    match &variant.payload {
        Payload::Unit => quote!(#path => <() as __rpc::Value>::put_always(&(), #tag, out),),
        Payload::Value { ty, by } => {
            let put = trait_function(ty, by, "emit_field");
            quote!(#path(f0) => #put(f0, #tag, out),)
        }
        Payload::Fields { .. } => {
            quote!(#path { .. } => __rpc::record::Variant::<#tag>::put(self, out),)
        }
    }
}

/// Generates the arm that reads a variant in protobuf.
fn take_variant(variant: &Variant) -> TokenStream {
    let (path, tag) = (variant_path(variant), Literal::u32_unsuffixed(variant.tag));
    let taken = match &variant.payload {
        Payload::Unit => {
            quote!(<() as __rpc::Value>::take_as_field(wire, input).map(|()| ::core::option::Option::Some(#path)))
        }
        Payload::Value { ty, by } => {
            let [take, merge] = ["take_field", "merge_field"].map(|it| trait_function(ty, by, it));
            quote! {
                match old {
                    ::core::option::Option::Some(#path(f0)) => __rpc::Choice::unchanged(#merge(f0, wire, input)),
                    _ => #take(wire, input).map(|f0| ::core::option::Option::Some(#path(f0))),
                }
            }
        }
        Payload::Fields { .. } => quote! {
            __rpc::record::Variant::<#tag>::take(match old { ::core::option::Option::Some(#path { .. }) => old, _ => ::core::option::Option::None }, wire, input)
        },
    };
    let field = snake(&variant.ident);
    quote!(#tag => { field = #field; #taken })
}

fn expand_enum(
    message: &Message,
    numbers: &[Number],
    unknown: Option<&(Ident, usize)>,
) -> TokenStream {
    let target = &message.target;
    let info = info(message, {
        let infos = numbers.iter().map(|number| {
            let name = value_name(&message.proto_name, message.within.is_some(), &number.ident);
            let docs = &number.docs;
            let deprecated = deprecated(number.deprecated);
            let number = Literal::i32_unsuffixed(number.number);
            quote!(__rpc::NumberInfo::new(#name, #docs, #number) #deprecated)
        });
        let place = unknown.map_or(numbers.len() + 1, |it| it.1);
        quote!(Enum { numbers: &[#(#infos),*], unknown: #place })
    });
    let variants: Vec<_> = numbers.iter().map(|number| &number.ident).collect();
    let values: Vec<_> = numbers
        .iter()
        .map(|number| Literal::i32_unsuffixed(number.number))
        .collect();
    let (kept, other) = match unknown {
        Some((unknown, _)) => (
            quote!(Self::#unknown(number) => *number,),
            quote!(::core::option::Option::Some(Self::#unknown(number))),
        ),
        None => (quote!(), quote!(::core::option::Option::None)),
    };
    let (serial, notes) = (serial(message), notes(message));
    let head = target.implement(quote!(__rpc::Numbered));
    quote! {
        #head {
            const INFO: &'static __rpc::TypeInfo = #info;
            #notes

            fn number(&self) -> i32 {
                match self {
                    #(Self::#variants => #values,)*
                    #kept
                }
            }

            fn from_number(number: i32) -> ::core::option::Option<Self> {
                match number {
                    #(#values => ::core::option::Option::Some(Self::#variants),)*
                    _ => #other,
                }
            }
        }

        #serial
        ::blixard_rpc::__enumeration!(#target);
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
        Payload::Value { ty, by } => {
            let field_type = trait_function(ty, by, "field_type");
            quote!(Value(|schema| #field_type(schema).value()))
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
