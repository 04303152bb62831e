//! `#[message]`: adds the derive, and the implementations that do not depend on `#[cfg]` inside of the item.

use proc_macro2::{Delimiter, Group, Punct, Spacing, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{
    Attribute, Data, DeriveInput, Field, Fields, Item, Meta, Path, Token, Type, parse::Parser as _,
    parse_quote, punctuated::Punctuated, spanned::Spanned, visit_mut::VisitMut,
};

use super::{
    errors::Errors,
    expand,
    parse::{self, Conversion},
    target::{Target, fields},
};
use crate::{
    errors::unparsed,
    source::{attributes_above, unconditional},
    types::{arguments, named},
};

/// Expands `#[message]`: returns the item as written, with the derives.
pub(crate) fn attribute(arguments: &TokenStream, item: TokenStream) -> TokenStream {
    match syn::parse2(item.clone()) {
        // The runtime repeats the declarations of the standard library's enums.
        Ok(input) if arguments.to_string() == "declared_elsewhere" => parse::message(&input)
            .map_or_else(syn::Error::into_compile_error, |it| {
                expand::value(&it, &TokenStream::new())
            }),
        Ok(input) => expand(arguments, input),
        Err(error) => {
            if syn::parse2::<Item>(item.clone()).is_ok() {
                let error =
                    syn::Error::new(error.span(), "`#[message]` belongs on a struct or an enum");
                let error = error.into_compile_error();
                return quote!(#error #item);
            }
            let error = unparsed(&error);
            match recovered(item.clone()) {
                Some(mut input) => {
                    strip(&mut input);
                    let stub = expand::stub(&input);
                    quote!(#error #input #stub)
                }
                None => quote!(#error #item),
            }
        }
    }
}

/// Returns an item of which some fields or variants cannot be parsed, without them. The compiler then reports only the first mistake.
fn recovered(item: TokenStream) -> Option<DeriveInput> {
    let mut tokens: Vec<TokenTree> = item.into_iter().collect();
    let is_enum = tokens
        .iter()
        .any(|token| matches!(token, TokenTree::Ident(it) if it == "enum"));
    let body = tokens.iter_mut().rev().find_map(|token| match token {
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => Some(group),
        _ => None,
    })?;
    let (mut kept, mut part, mut depth) = (TokenStream::new(), TokenStream::new(), 0);
    let end = TokenTree::Punct(Punct::new(',', Spacing::Alone));
    for token in body.stream().into_iter().chain([end]) {
        let is_end = matches!(&token, TokenTree::Punct(it) if it.as_char() == ',' && depth == 0);
        match &token {
            TokenTree::Punct(it) if it.as_char() == '<' => depth += 1,
            TokenTree::Punct(it) if it.as_char() == '>' => depth -= 1,
            _ => {}
        }
        token.to_tokens(&mut part);
        if is_end {
            let part = std::mem::take(&mut part);
            let alone = if is_enum {
                quote!(enum It { #part })
            } else {
                quote!(struct It { #part })
            };
            if syn::parse2::<DeriveInput>(alone).is_ok() {
                kept.extend(part);
            }
        }
    }
    *body = Group::new(Delimiter::Brace, kept);
    syn::parse2(tokens.into_iter().collect()).ok()
}

fn expand(arguments: &TokenStream, mut input: DeriveInput) -> TokenStream {
    let mut errors = Errors(None);
    let attrs = [attributes_above(), input.attrs.clone()].concat();
    let derives_serialize = derives(&attrs, "Serialize");
    let mut has_serde = derives_serialize || derives(&attrs, "Deserialize");
    let settings = syn::meta::parser(|setting| {
        if setting.path.is_ident("without_serde") {
            has_serde = true;
            return Ok(());
        }
        if setting.path.is_ident("bounds_from_fields") {
            input.attrs.push(parse_quote!(#[message_bounds]));
            return Ok(());
        }
        // `Runtime` reads the value.
        let value = setting
            .path
            .is_ident("crate")
            .then(|| setting.value()?.call(Path::parse_mod_style));
        value
            .unwrap_or_else(|| Err(setting.error("another setting")))
            .map(drop)
    });
    if settings.parse2(arguments.clone()).is_err() {
        errors.add(
            arguments.span(),
            "the settings of `#[message]` are `without_serde`, `bounds_from_fields` and `crate = path`: remove this one; fields and variants take `#[tag(n)]`, `#[prost]` and `#[unknown]`",
        );
    }
    if !has_serde {
        RefuseSerde(&mut errors).visit_derive_input_mut(&mut input);
    }
    // With `#[cfg]` inside of the item, the fields are known only when the derive runs, after the compiler has evaluated `#[cfg]`. The derive
    // then reports the same mistakes.
    if !parse::has_cfg(&input.data)
        && let Err(error) = parse::message(&input)
    {
        errors.push(error);
    }
    if let Err(error) = errors.finish() {
        let error = error.into_compile_error();
        strip(&mut input);
        let stub = expand::stub(&input);
        return quote!(#error #input #stub);
    }
    add_repr(&mut input);
    let target = Target::with(&input, &quote!(Self: ::blixard_rpc::codegen::Value));
    let converters = converters(&input);
    let mut attrs = input.attrs.iter();
    let is_deprecated = attrs.any(|attr| attr.path().is_ident("deprecated"));
    let allow = is_deprecated.then(|| quote!(#[allow(deprecated)]));
    let serde = (!has_serde).then(|| quote!(::blixard_rpc::set_without_serde_in_message_to_keep_your_own_implementation!(#target);));
    let serializer = if derives_serialize {
        Some(quote!(#[message_serialize_derived]))
    } else {
        has_serde.then(|| quote!(#[message_serialize_by_hand]))
    };
    let gated = crate::gated::list(&input);
    let input = with_empty_generics(&input);
    quote! {
        #[derive(::blixard_rpc::Message)]
        #[message_runtime(crate = ::blixard_rpc)]
        #serializer
        #gated
        #input
        #allow
        const _: () = {
            #serde
            #(#converters)*
        };
    }
}

/// Adds `<>` to the name. Otherwise the compiler would suggest a type parameter for an unknown type, and would then report the type twice.
fn with_empty_generics(input: &DeriveInput) -> TokenStream {
    let tokens = input.to_token_stream().into_iter();
    let tokens = tokens.map(|token| match token {
        TokenTree::Ident(name) if name == input.ident && input.generics.params.is_empty() => {
            quote!(#name<>)
        }
        token => token.into(),
    });
    tokens.collect()
}

/// Implements the conversions that consist of two functions, once for each type.
fn converters(input: &DeriveInput) -> Vec<TokenStream> {
    let (own, (parameters, arguments, clause)) = (&input.ident, input.generics.split_for_impl());
    let mut done: Vec<(String, String)> = Vec::new();
    let converter = |field: &Field| {
        let Some(Conversion::Functions { sent, to, from }) =
            Conversion::of(field, &mut Errors(None))
        else {
            return None;
        };
        let ty = inner(&field.ty);
        let cfgs = field.attrs.iter().filter(|it| it.path().is_ident("cfg"));
        let cfgs: Vec<_> = cfgs.collect();
        let (key, functions) = (quote!(#ty).to_string(), quote!(#sent #to #from).to_string());
        // Fields with `#[cfg]` may be alternatives.
        if cfgs.is_empty()
            && let Some((_, others)) = done.iter().find(|(other, _)| *other == key)
        {
            return (*others != functions).then(|| {
                let message = "another field of this type is converted by other functions: use the same functions, or a struct around one of the values";
                syn::Error::new(field.ty.span(), message).into_compile_error()
            });
        }
        done.push((key, functions));
        Some(quote! {
            #(#cfgs)*
            impl #parameters ::blixard_rpc::codegen::Convert<#ty> for #own #arguments #clause {
                type Sent = #sent;
                fn to(value: &#ty) -> #sent {
                    #to(value)
                }
                fn from(sent: #sent) -> ::core::result::Result<#ty, ::std::string::String> {
                    #from(sent).map_err(|error| ::std::string::ToString::to_string(&error))
                }
            }
        })
    };
    fields(&input.data)
        .into_iter()
        .filter_map(converter)
        .collect()
}

/// Returns `T` of `Option<T>` and `Vec<T>`, and other types unchanged.
fn inner(ty: &Type) -> &Type {
    let container = named(ty, "Option").or_else(|| named(ty, "Vec"));
    let element = container.and_then(|it| arguments(it).first().copied());
    element.unwrap_or(ty)
}

/// Returns whether the attributes derive the trait of serde with this name.
fn derives(attrs: &[Attribute], name: &str) -> bool {
    let derives = unconditional(attrs).filter(|attr| attr.path().is_ident("derive"));
    let mut traits = derives.flat_map(|attr| {
        let traits = attr
            .require_list()
            .and_then(|list| list.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated));
        traits.unwrap_or_default()
    });
    traits.any(|path| {
        let mut names = path.segments.iter().rev().map(|it| it.ident.to_string());
        // Other crates, such as rkyv, have traits with the same names.
        names.next().is_some_and(|last| last == name)
            && names
                .next()
                .is_none_or(|module| module.starts_with("serde"))
    })
}

/// Reports and removes attributes of serde, in an item without a derive that reads them.
struct RefuseSerde<'a>(&'a mut Errors);

impl VisitMut for RefuseSerde<'_> {
    fn visit_attributes_mut(&mut self, attrs: &mut Vec<Attribute>) {
        for attribute in attrs.extract_if(.., |it| it.path().is_ident("serde")) {
            let remedy = match &attribute.meta {
                Meta::List(list) if list.tokens.to_string().starts_with("skip") => {
                    "to keep a field from other peers, write `#[not_sent]` instead"
                }
                _ => {
                    "remove this attribute, or derive `Serialize` and `Deserialize` to apply it to other formats"
                }
            };
            self.0.add_at(
                attribute,
                format!("attributes of serde have no effect on calls: {remedy}"),
            );
        }
    }
}

/// Adds `#[repr(i32)]` to enums with numbered variants. Rust requires a representation if another variant has data.
fn add_repr(input: &mut DeriveInput) {
    let Data::Enum(data) = &input.data else {
        return;
    };
    let numbered = data
        .variants
        .iter()
        .any(|variant| variant.discriminant.is_some());
    let has_data = data.variants.iter().any(|it| it.fields != Fields::Unit);
    if numbered && has_data && !input.attrs.iter().any(|attr| attr.path().is_ident("repr")) {
        input.attrs.push(parse_quote!(#[repr(i32)]));
    }
}

/// Removes the attributes that only the derive understands, and the numbers of variants, which the compiler could report again.
fn strip(input: &mut DeriveInput) {
    let clean = |attrs: &mut Vec<Attribute>| {
        attrs.retain(|attr| !parse::is_helper(attr));
    };
    let clean_fields = |fields: &mut Fields| {
        for field in fields {
            clean(&mut field.attrs);
        }
    };
    clean(&mut input.attrs);
    match &mut input.data {
        Data::Struct(data) => clean_fields(&mut data.fields),
        Data::Enum(data) => {
            for variant in &mut data.variants {
                clean(&mut variant.attrs);
                clean_fields(&mut variant.fields);
                variant.discriminant = None;
            }
        }
        Data::Union(data) => {
            for field in &mut data.fields.named {
                clean(&mut field.attrs);
            }
        }
    }
}
