//! Generates the code that reads and writes the fields of a struct or of a variant, for all formats.

use proc_macro2::{Literal, TokenStream};
use quote::{quote, quote_spanned};
use syn::{Ident, Index, spanned::Spanned};

use super::{
    model::{Field, name},
    paths::{field_function, pattern, slots},
};

/// Generates the implementation of `Record` for the struct `ident`, or for its variant with the given tag and name.
pub(super) fn record(
    ident: &Ident,
    variant: Option<(u32, &Ident)>,
    fields: &[Field],
) -> TokenStream {
    let (fields, unsent): (Vec<_>, Vec<_>) = fields.iter().partition(|it| it.is_sent);
    let (fields, unsent) = (&fields[..], &unsent[..]);
    let (number, path) = match variant {
        Some((tag, variant)) => (tag, quote!(Self::#variant)),
        None => (0, quote!(Self)),
    };
    let (number, type_name) = (Literal::u32_unsuffixed(number), name(ident));
    let names = fields.iter().map(|it| name(&it.ident));
    let tags = fields.iter().copied().map(tag);
    let emit = if variant.is_some() {
        let (pattern, slots) = (pattern(&path, fields, unsent), slots(fields));
        let emit = emit(fields, slots.iter().map(|it| quote!(#it)));
        // `Some` keeps the pattern refutable if the enum has only one variant.
        quote!(if let __rpc::Some(#pattern) = __rpc::Some(self) { #emit })
    } else {
        let idents = fields.iter().map(|it| &it.ident);
        emit(fields, idents.map(|it| quote!(&self.#it)))
    };
    let assemble = assemble(&path, fields, unsent);
    quote! {
        impl __rpc::record::Record<#number> for #ident {
            const LAYOUT: &'static __rpc::record::Layout = &__rpc::record::Layout {
                name: #type_name,
                fields: &[#(#names),*],
                tags: &[#(#tags),*],
            };

            fn emit<__S: __rpc::record::Sink>(&self, __sink: &mut __S) {
                #emit
            }

            #[inline]
            fn assemble<'de, __S: __rpc::record::Source<'de>>(
                __old: __rpc::Option<Self>,
                __source: &mut __S,
            ) -> __rpc::Result<Self, __S::Error> {
                #assemble
            }
        }
    }
}

fn emit(fields: &[&Field], values: impl Iterator<Item = TokenStream>) -> TokenStream {
    let calls = fields.iter().zip(values).map(|(field, value)| {
        let (emit, tag) = (field_function(field, "emit_field"), tag(field));
        (field.tag, quote!(#emit(#value, #tag, __sink);))
    });
    let mut calls: Vec<_> = calls.collect();
    let declared: TokenStream = calls.iter().map(|it| it.1.clone()).collect();
    if calls.is_sorted_by_key(|it| it.0) {
        return declared;
    }
    calls.sort_by_key(|it| it.0);
    let sorted = calls.iter().map(|it| &it.1);
    quote!(if __S::BY_TAG { #(#sorted)* } else { #declared })
}

fn assemble(path: &TokenStream, fields: &[&Field], unsent: &[&Field]) -> TokenStream {
    let idents: Vec<_> = fields.iter().map(|it| &it.ident).collect();
    let places: Vec<_> = (0..fields.len()).map(Index::from).collect();
    let tags = fields.iter().copied().map(tag);
    let reads = fields.iter().map(|it| field_function(it, "read_field"));
    let completes = fields.iter().map(|it| field_function(it, "complete_field"));
    let (pattern, slots) = (pattern(path, fields, unsent), slots(fields));
    let defaults = unsent.iter().map(|Field { ident, ty, .. }| {
        quote_spanned!(ty.span()=> #ident: <#ty as ::core::default::Default>::default())
    });
    let values = idents.iter().zip(&places);
    let values = values
        .map(|(ident, place)| quote!(#ident: __rpc::record::filled(&mut __slots.#place)))
        .chain(defaults);
    let none = fields.iter().map(|_| quote!(__rpc::None));
    // One variable for all slots, because each variable adds a scope and its own code for unwinding.
    let declare = (!fields.is_empty()).then(|| {
        quote! {
            let mut __slots = match __old {
                __rpc::Some(#pattern) => (#(__rpc::Some(#slots),)*),
                _ => (#(#none,)*),
            };
        }
    });
    quote! {
        #declare
        if __S::HAS_KEYS {
            while let __rpc::Some(__tag) = __S::key(__source) {
                match __tag {
                    #(#tags => #reads(&mut __slots.#places, __source),)*
                    _ => __S::skip(__source),
                }
            }
        }
        #(#completes(&mut __slots.#places, __source);)*
        if let __rpc::Some(__error) = __S::error(__source) {
            return __rpc::Result::Err(__error);
        }
        __rpc::Result::Ok(#path { #(#values),* })
    }
}

fn tag(field: &Field) -> Literal {
    Literal::u32_unsuffixed(field.tag)
}
