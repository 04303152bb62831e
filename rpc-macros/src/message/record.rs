//! Generates the code that reads and writes the fields of a struct or of a variant, for all formats.

use proc_macro2::{Literal, TokenStream};
use quote::{quote, quote_spanned};
use syn::{Ident, Index, spanned::Spanned};

use super::{
    model::{Field, Message, is_tuple, name},
    paths::{field_function, pattern, slots},
    serial::former_names,
};

/// Generates the implementation of `Record` for a struct, or for its variant with the given tag and name.
pub(super) fn record(
    message: &Message,
    variant: Option<(u32, &Ident)>,
    fields: &[Field],
) -> TokenStream {
    let is_tuple =
        is_tuple(fields).then(|| quote! { const IS_TUPLE: ::core::primitive::bool = true; });
    let (fields, unsent): (Vec<_>, Vec<_>) = fields.iter().partition(|it| it.is_sent);
    let (fields, unsent) = (&fields[..], &unsent[..]);
    let (number, path) = match variant {
        Some((tag, variant)) => (tag, quote!(Self::#variant)),
        None => (0, quote!(Self)),
    };
    let (number, type_name) = (Literal::u32_unsuffixed(number), name(&message.ident));
    let names = fields.iter().map(|it| name(&it.ident));
    let tags = fields.iter().copied().map(tag);
    let may_be_missing = (0..fields.len())
        .filter(|at| fields[*at].allowed.may_be_missing)
        .map(Literal::usize_unsuffixed);
    let former_names = former_names(fields.iter().map(|it| &it.allowed).enumerate());
    let (pattern, slots) = (pattern(&path, fields, unsent), slots(fields));
    let members = || fields.iter().map(|it| &it.member);
    let (emit, merge) = if variant.is_some() {
        let values = || slots.iter().map(|it| quote!(#it));
        // `Some` keeps the pattern refutable if the enum has only one variant.
        let within = |code| quote!(if let ::core::option::Option::Some(#pattern) = ::core::option::Option::Some(self) { #code });
        (
            within(emit(fields, values(), false)),
            within(merge(fields, values(), false)),
        )
    } else if message.is_packed {
        (
            emit(
                fields,
                members().map(|member| quote!(&{ self.#member })),
                false,
            ),
            merge(fields, members().map(|member| quote!(self.#member)), true),
        )
    } else {
        (
            emit(fields, members().map(|it| quote!(&self.#it)), false),
            merge(fields, members().map(|it| quote!(&mut self.#it)), false),
        )
    };
    let assemble = assemble(&path, fields, unsent);
    let head = message
        .target
        .implement(quote!(__rpc::record::Record<#number>));
    let lend = message.is_lent.then(|| lend(&message.ident, fields));
    quote! {
        #lend
        #head {
            #is_tuple
            const LAYOUT: &'static __rpc::record::Layout = &__rpc::record::Layout {
                name: #type_name,
                fields: &[#(#names),*],
                tags: &[#(#tags),*],
                may_be_missing: &[#(#may_be_missing),*],
                former_names: &[#(#former_names),*],
            };

            fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
                #emit
            }

            #[inline]
            fn assemble<'__de, __S: __rpc::record::Source<'__de>>(
                __source: &mut __S,
            ) -> __rpc::Result<Self, __S::Error> {
                #assemble
            }

            #[inline]
            fn merge(
                &mut self,
                __tag: ::core::primitive::u32,
                __wire: __rpc::WireType,
                __input: &mut __rpc::Input<'_>,
            ) -> __rpc::Result<(), __rpc::DecodeError> {
                #merge
                __input.skip(__tag, __wire)
            }
        }
    }
}

/// Generates the function with which a client writes a request from references to its arguments.
fn lend(ident: &Ident, fields: &[&Field]) -> TokenStream {
    let types = fields
        .iter()
        .map(|Field { ty, borrowed, .. }| borrowed.clone().unwrap_or_else(|| quote!(#ty)));
    let places = (0..fields.len()).map(Index::from);
    let emit = emit(fields, places.map(|it| quote!(__values.#it)), true);
    quote! {
        impl #ident {
            fn __lend<__S: __rpc::record::Sink>(__values: (#(&#types,)*), __sink: &mut __S) {
                #emit
            }
        }
    }
}

/// Generates the arms that merge a field. `values` are mutable references, or the places of a packed struct.
fn merge(
    fields: &[&Field],
    values: impl Iterator<Item = TokenStream>,
    is_packed: bool,
) -> TokenStream {
    let tags = fields.iter().copied().map(tag);
    let merges = fields.iter().zip(values).map(|(field, value)| {
        let merge = field_function(field, "merge_field");
        if is_packed {
            quote!(
                ::blixard_rpc::__field!(packed, #value, |__value| #merge(__value, __wire, __input))
            )
        } else {
            quote!(#merge(#value, __wire, __input))
        }
    });
    quote! {
        match __tag {
            #(#tags => return #merges,)*
            _ => {}
        }
    }
}

fn emit(
    fields: &[&Field],
    values: impl Iterator<Item = TokenStream>,
    is_lent: bool,
) -> TokenStream {
    let calls = fields.iter().zip(values).map(|(field, value)| {
        let function = match field.borrowed.as_ref().filter(|_| is_lent) {
            Some(_) if field.by.to_string().starts_with("Lendable") => "emit_slice",
            Some(_) => "emit_borrowed",
            None => "emit_field",
        };
        let (emit, tag) = (field_function(field, function), tag(field));
        (field.tag, quote!(#emit(#value, #tag, __sink);))
    });
    let mut calls: Vec<_> = calls.collect();
    let declared: TokenStream = calls.iter().map(|it| it.1.clone()).collect();
    if calls.is_sorted_by_key(|it| it.0) {
        return declared;
    }
    calls.sort_by_key(|it| it.0);
    let sorted = calls.iter().map(|it| &it.1);
    quote!(if __S::is_by_tag(__sink) { #(#sorted)* } else { #declared })
}

fn assemble(path: &TokenStream, fields: &[&Field], unsent: &[&Field]) -> TokenStream {
    let idents: Vec<_> = fields.iter().map(|it| &it.member).collect();
    let places: Vec<_> = (0..fields.len()).map(Index::from).collect();
    let tags = fields.iter().copied().map(tag);
    let reads = fields.iter().map(|it| field_function(it, "read_field"));
    let completes = fields.iter().map(|it| field_function(it, "complete_field"));
    let defaults = unsent.iter().map(|Field { member, ty, .. }| {
        quote_spanned!(ty.span()=> #member: <#ty as ::core::default::Default>::default())
    });
    let values = idents.iter().zip(&places);
    let values = values
        .map(|(ident, place)| quote!(#ident: __rpc::record::filled(&mut __slots.#place)))
        .chain(defaults);
    let none = fields.iter().map(|_| quote!(::core::option::Option::None));
    // One variable for all slots, because each variable adds a scope and its own code for unwinding.
    let declare = (!fields.is_empty()).then(|| quote!(let mut __slots = (#(#none,)*);));
    quote! {
        #declare
        if __S::HAS_KEYS {
            while let ::core::option::Option::Some(__tag) = __S::key(__source) {
                match __tag {
                    #(#tags => #reads(&mut __slots.#places, __source),)*
                    _ => __S::skip(__source),
                }
            }
        }
        #(#completes(&mut __slots.#places, __source);)*
        if let ::core::option::Option::Some(__error) = __S::error(__source) {
            return __rpc::Result::Err(__error);
        }
        __rpc::Result::Ok(#path { #(#values),* })
    }
}

fn tag(field: &Field) -> Literal {
    Literal::u32_unsuffixed(field.tag)
}
