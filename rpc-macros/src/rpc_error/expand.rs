//! Generates the detail, which is a message, and the conversions to and from a status.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Data, DeriveInput, Ident, Member, ext::IdentExt};

use super::{
    model::{Field, RpcError, Variant},
    parse,
};
use crate::way;

/// Generates the complete expansion of `#[derive(RpcError)]`. `gated` names the members with `#[cfg]`.
pub(super) fn rpc_error(error: &RpcError, gated: Option<&TokenStream>) -> TokenStream {
    let RpcError {
        ident,
        other_statuses,
        ..
    } = error;
    let display = error.has_display.then(|| display(error));
    let (conversions, from_status) = if error.variants.is_empty() {
        let to_status = quote! {
            impl ::core::convert::From<#ident> for __rpc::Status {
                fn from(error: #ident) -> Self {
                    let #ident::#other_statuses(status) = error;
                    ::core::convert::Into::into(status)
                }
            }
        };
        (
            to_status,
            quote!(Self::#other_statuses(::core::convert::Into::into(status))),
        )
    } else {
        (
            conversions(error, gated),
            quote!(__rpc::Detailed::from_status(status)),
        )
    };
    let from_status = (!error.has_from).then(|| {
        quote! {
            impl ::core::convert::From<__rpc::Status> for #ident {
                fn from(status: __rpc::Status) -> Self {
                    #from_status
                }
            }
        }
    });
    let converted = error.converted.iter().map(|ty| quote! {
        impl ::core::convert::From<#ty> for #ident {
            fn from(error: #ty) -> Self {
                <Self as ::core::convert::From<__rpc::Status>>::from(::core::convert::Into::into(error))
            }
        }
});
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
            #from_status
            #(#converted)*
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
    let text = quote_spanned!(here=> ::std::format!("{}", error));
    let declared = variants.iter().map(|variant| {
        let Variant { attrs, ident, .. } = variant;
        // The code is part of the status and not of the detail, so the doc comment of the variant names the code. An empty line separates this
        // sentence from the user's text.
        let separator = attrs.iter().any(|attr| attr.path().is_ident("doc"));
        let separator = separator.then(|| quote!(#[doc = ""]));
        let code = format!(" With the code `{}`.", screaming(&variant.code));
        let fields = variant
            .fields
            .iter()
            .map(|Field { attrs, member, ty }| match member {
                Member::Named(name) => quote!(#(#attrs)* #name: #ty),
                Member::Unnamed(_) => quote!(#(#attrs)* #ty),
            });
        // The braces make each variant one with data. `#[message]` would turn an enum without data into numbers.
        let payload = delimited(variant, fields);
        quote!(#(#attrs)* #separator #[doc = #code] #ident #payload)
    });
    let to_detail = variants.iter().map(|variant| {
        let Variant {
            cfgs,
            ident: name,
            code,
            ..
        } = variant;
        let data = data(variant, Span::call_site());
        let local = variant.causes.iter().map(|at| local(ident, variant, *at));
        let printed = if variant.printed.iter().all(|at| variant.causes.contains(at)) {
            quote!(Nothing)
        } else {
            quote!(Others)
        };
        quote!(#(#local)* #(#cfgs)* #ident::#name #data => (__rpc::Code::#code, __rpc::Printed::#printed, #detail::#name #data))
    });
    let from_detail = variants.iter().map(|variant| {
        let Variant {
            cfgs, ident: name, code, ..
        } = variant;
        let data = data(variant, Span::call_site());
        // A status with another code comes from another enum with the same name.
        quote!(#(#cfgs)* (__rpc::Code::#code, ::core::option::Option::Some(#detail::#name #data)) => Self::#name #data)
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
            const TYPE_URL: &'static ::core::primitive::str = #type_url;
            fn variant(&self) -> (&'static ::core::primitive::str, &'static ::core::primitive::str) {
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
            fn from_status(status: __rpc::Status) -> Self {
                match (status.code(), <#detail as __rpc::ErrorMessage>::sent_in::<Self>(&status)) {
                    #(#from_detail,)*
                    _ => Self::#other_statuses(::core::convert::Into::into(status)),
                }
            }
        }
        impl ::core::convert::From<#ident> for __rpc::Status {
            fn from(error: #ident) -> Self {
                use __rpc::Otherwise as _;
                let text = #text;
                let (code, printed, detail) = match error {
                    #(#to_detail,)*
                    #ident::#other_statuses(status) => return <#detail as __rpc::ErrorMessage>::other_status(::core::convert::Into::into(status)),
                };
                __rpc::ErrorMessage::add_to(&detail, printed.status(code, text))
            }
        }
    }
}

/// Generates the arms for a cause that cannot be sent. It stays in this process, and so does a text that prints it.
fn local(of: &Ident, variant: &Variant, cause: usize) -> TokenStream {
    let Variant {
        cfgs, ident, code, ..
    } = variant;
    let Field { member, ty, .. } = &variant.fields[cause];
    let (is_sent, is_status) = (way::is(ty, "VALUE"), way::is(ty, "STATUS"));
    let printed = match variant.printed[..] {
        [] => quote!(__rpc::Printed::Nothing),
        [only] if only == cause => quote!(__rpc::Printed::Cause),
        _ => quote!(__rpc::Printed::Others),
    };
    // A cause that converts to a status supplies the missing code, or the message for the caller.
    let converted = (!variant.has_code || variant.printed == [cause]).then(|| {
        let code = if variant.has_code {
            quote!(::core::option::Option::Some(__rpc::Code::#code))
        } else {
            quote!(::core::option::Option::None)
        };
        quote!(#(#cfgs)* #of::#ident { #member: __cause, .. } if !#is_sent && #is_status => return __rpc::TraitProbe::<#ty>::caused(#code, text, #printed, __cause),)
    });
    quote! {
        #converted
        #(#cfgs)* #of::#ident { .. } if !#is_sent => return #printed.status(__rpc::Code::#code, text).with_source(error),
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

/// Generates the data of a variant, for the user's enum and for the detail. The tokens are valid as a pattern and as an expression.
fn data(variant: &Variant, span: Span) -> TokenStream {
    delimited(variant, variables(variant, span).map(|it| quote!(#it)))
}

/// Returns the names that [`data`] binds. Those of unnamed fields are visible at `span`.
fn variables(variant: &Variant, span: Span) -> impl Iterator<Item = Ident> {
    variant.fields.iter().map(move |field| match &field.member {
        Member::Named(name) => name.clone(),
        Member::Unnamed(it) if it.index == 0 => Ident::new("value", span),
        Member::Unnamed(it) => format_ident!("value{}", it.index, span = span),
    })
}

fn delimited(variant: &Variant, fields: impl Iterator<Item = TokenStream>) -> TokenStream {
    if is_tuple(variant) {
        quote!((#(#fields),*))
    } else {
        quote!({ #(#fields),* })
    }
}

fn is_tuple(variant: &Variant) -> bool {
    variant
        .fields
        .iter()
        .any(|it| matches!(it.member, Member::Unnamed(_)))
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
        let Variant { cfgs, ident, .. } = variant;
        let message = variant.message.as_ref()?;
        // The message need not contain every field.
        let (pattern, used) = (
            data(variant, message.span()),
            variables(variant, message.span()),
        );
        let message = if is_tuple(variant) {
            parse::with_named_value(message)
        } else {
            message.clone()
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
            ) -> ::core::option::Option<&(dyn ::core::error::Error + 'static)> {
                match self {
                    Self::#other_statuses(status) => { use ::core::error::Error as _; status.source() }
                    _ => ::core::option::Option::None,
                }
            }
        }
    }
}

/// Generates stubs after a mistake, so that code that uses the enum has no follow-up errors.
pub(super) fn fallback(input: &DeriveInput) -> TokenStream {
    let ident = &input.ident;
    let (generics, arguments, clause) = input.generics.split_for_impl();
    let predicates = clause.map(|it| &it.predicates);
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
            impl #generics ::core::error::Error for #ident #arguments where Self: ::core::fmt::Debug, #predicates {}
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
