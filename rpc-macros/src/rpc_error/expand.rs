//! Generates the detail, which is a message, and the conversions to and from a status.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Data, DeriveInput, Ident, ext::IdentExt};

use super::{
    model::{Field, Payload, RpcError, Variant},
    parse,
};

/// Generates the complete expansion of `#[derive(RpcError)]`. `gated` names the members with `#[cfg]`.
pub(super) fn rpc_error(error: &RpcError, gated: Option<&TokenStream>) -> TokenStream {
    let RpcError {
        ident,
        other_statuses,
        ..
    } = error;
    let display = error.has_display.then(|| display(error));
    let conversions = if error.variants.is_empty() {
        quote! {
            impl ::core::convert::From<#ident> for __rpc::Status {
                fn from(error: #ident) -> Self {
                    let #ident::#other_statuses(status) = error;
                    status
                }
            }
            impl ::core::convert::From<__rpc::Status> for #ident {
                fn from(status: __rpc::Status) -> Self {
                    Self::#other_statuses(status)
                }
            }
        }
    } else {
        conversions(error, gated)
    };
    // Deprecated variants are still sent.
    let deprecated = error.variants.iter().any(|variant| {
        let mut attrs = variant.attrs.iter();
        attrs.any(|attr| attr.path().is_ident("deprecated"))
    });
    let allow = deprecated.then(|| quote!(#[allow(deprecated)]));
    quote! {
        #allow
        const _: () = {
            use ::blixard_rpc::codegen as __rpc;
            #conversions
            #display
        };
    }
}

fn conversions(error: &RpcError, gated: Option<&TokenStream>) -> TokenStream {
    let RpcError {
        ident,
        attrs,
        package,
        type_url,
        variants,
        other_statuses,
        ..
    } = error;
    // The name in Rust differs, so that it hides no type of the user.
    let proto_name = format!("{}Detail", ident.unraw());
    let detail = format_ident!("__{proto_name}");
    // A missing `Display` is reported at the name of the enum.
    let here = Span::call_site().located_at(ident.span());
    let text = quote_spanned!(here=> __rpc::text(&error));
    let declared = variants.iter().map(|variant| {
        let Variant { attrs, ident, .. } = variant;
        // The code is part of the status and not of the detail, so the doc comment of the variant names the code. An empty line separates this
        // sentence from the user's text.
        let separator = attrs.iter().any(|attr| attr.path().is_ident("doc"));
        let separator = separator.then(|| quote!(#[doc = ""]));
        let code = format!(" With the code `{}`.", screaming(&variant.code));
        let payload = match &variant.payload {
            // The braces make each variant one with data. `#[message]` would turn an enum without data into numbers.
            Payload::Nothing => quote!({}),
            Payload::Value { attrs, ty } => quote!((#(#attrs)* #ty)),
            Payload::Fields(fields) => {
                let fields = fields
                    .iter()
                    .map(|Field { attrs, ident, ty }| quote!(#(#attrs)* #ident: #ty));
                quote!({ #(#fields),* })
            }
        };
        quote!(#(#attrs)* #separator #[doc = #code] #ident #payload)
    });
    let to_detail = variants.iter().map(|variant| {
        let Variant {
            cfgs,
            ident: name,
            code,
            ..
        } = variant;
        let (from, to) = (enum_data(variant), detail_data(variant));
        quote!(#(#cfgs)* #ident::#name #from => (__rpc::Code::#code, #detail::#name #to))
    });
    let from_detail = variants.iter().map(|variant| {
        let Variant {
            cfgs, ident: name, code, ..
        } = variant;
        let (from, to) = (detail_data(variant), enum_data(variant));
        // A status with another code comes from another enum with the same name.
        quote!(#(#cfgs)* (__rpc::Code::#code, __rpc::Option::Some(#detail::#name #from)) => Self::#name #to)
    });
    let described = variants.iter().map(
        |Variant {
             cfgs, ident, text, ..
         }| {
            let name = ident.unraw().to_string();
            quote!(#(#cfgs)* Self::#ident { .. } => (#name, #text))
        },
    );
    quote! {
        #[::blixard_rpc::message]
        #[proto_name(#proto_name)]
        #gated
        #(#attrs)*
        enum #detail {
            #(#declared),*
        }
        impl __rpc::ErrorMessage for #detail {
            const TYPE_URL: &'static __rpc::str = #type_url;
            fn variant(&self) -> (&'static __rpc::str, &'static __rpc::str) {
                match self {
                    #(#described,)*
                }
            }
        }
        impl __rpc::Detailed for #ident {
            const PACKAGE: &'static str = #package;
            fn describe(schema: &mut __rpc::Schema) -> __rpc::String {
                <#detail as __rpc::Message>::describe(schema)
            }
        }
        impl ::core::convert::From<#ident> for __rpc::Status {
            fn from(error: #ident) -> Self {
                let text = #text;
                let (code, detail) = match error {
                    #(#to_detail,)*
                    #ident::#other_statuses(status) => return __rpc::other_status::<#detail>(status),
                };
                __rpc::with_variant(Self::new(code, text), &detail)
            }
        }
        impl ::core::convert::From<__rpc::Status> for #ident {
            fn from(status: __rpc::Status) -> Self {
                match (status.code(), __rpc::sent_variant::<Self, #detail>(&status)) {
                    #(#from_detail,)*
                    _ => Self::#other_statuses(status),
                }
            }
        }
    }
}

/// Returns the name of a code as the gRPC documentation spells it: `NotFound` becomes `NOT_FOUND`.
fn screaming(code: &Ident) -> String {
    let mut out = String::new();
    for c in code.to_string().chars() {
        if c.is_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.extend(c.to_uppercase());
    }
    out
}

/// Generates the data of a variant of the user's enum. The tokens are valid as a pattern and as an expression.
fn enum_data(variant: &Variant) -> TokenStream {
    match &variant.payload {
        Payload::Nothing => quote!(),
        Payload::Value { .. } => quote!((value)),
        Payload::Fields(fields) => names(fields),
    }
}

/// Generates the data of a variant of the detail. The tokens are valid as a pattern and as an expression.
fn detail_data(variant: &Variant) -> TokenStream {
    match &variant.payload {
        Payload::Nothing => quote!({}),
        Payload::Value { .. } => quote!((value)),
        Payload::Fields(fields) => names(fields),
    }
}

fn names(fields: &[Field]) -> TokenStream {
    let names = fields.iter().map(|field| &field.ident);
    quote!({ #(#names),* })
}

/// Generates `Display` from the messages of the variants, and `Error`.
fn display(error: &RpcError) -> TokenStream {
    let RpcError {
        ident,
        variants,
        other_statuses,
        ..
    } = error;
    let arms = variants.iter().filter_map(|variant| {
        let Variant {
            cfgs,
            ident,
            payload,
            ..
        } = variant;
        let message = variant.message.as_ref()?;
        let (pattern, message) = match payload {
            Payload::Nothing => (quote!(), message.clone()),
            Payload::Value { .. } => {
                let value = Ident::new("value", message.span());
                (quote!((#value)), parse::with_named_value(message))
            }
            Payload::Fields(fields) => (names(fields), message.clone()),
        };
        // The message need not contain every field.
        let used = match payload {
            Payload::Nothing => Vec::new(),
            Payload::Value { .. } => vec![Ident::new("value", message.span())],
            Payload::Fields(fields) => fields.iter().map(|it| it.ident.clone()).collect(),
        };
        Some(quote!(#(#cfgs)* Self::#ident #pattern => {
            #(let _ = &#used;)*
            ::core::write!(__f, #message)
        }))
    });
    quote! {
        impl ::core::fmt::Display for #ident {
            fn fmt(&self, __f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                match self {
                    #(#arms,)*
                    Self::#other_statuses(status) => ::core::fmt::Display::fmt(status, __f),
                }
            }
        }
        impl ::core::error::Error for #ident {
            fn source(
                &self,
            ) -> __rpc::Option<&(dyn ::core::error::Error + 'static)> {
                match self {
                    Self::#other_statuses(status) => ::core::error::Error::source(status),
                    _ => __rpc::Option::None,
                }
            }
        }
    }
}

/// Generates stubs after a mistake, so that code that uses the enum has no follow-up errors.
pub(super) fn fallback(input: &DeriveInput) -> TokenStream {
    let ident = &input.ident;
    let (generics, arguments, clause) = input.generics.split_for_impl();
    let has_message = match &input.data {
        Data::Enum(data) => data.variants.iter().any(|variant| {
            variant.attrs.iter().any(|attr| {
                attr.path().is_ident("rpc") && quote!(#attr).to_string().contains("message")
            })
        }),
        _ => false,
    };
    let display = has_message.then(|| {
        quote! {
            impl #generics ::core::fmt::Display for #ident #arguments #clause {
                fn fmt(&self, _: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    ::core::unreachable!()
                }
            }
            impl #generics ::core::error::Error for #ident #arguments #clause {}
        }
    });
    quote! {
        const _: () = {
            use ::blixard_rpc::codegen as __rpc;
            impl #generics ::core::convert::From<#ident #arguments> for __rpc::Status #clause {
                fn from(_: #ident #arguments) -> Self {
                    ::core::unreachable!()
                }
            }
            impl #generics ::core::convert::From<__rpc::Status> for #ident #arguments #clause {
                fn from(_: __rpc::Status) -> Self {
                    ::core::unreachable!()
                }
            }
            #display
        };
    }
}
