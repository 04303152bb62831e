//! Parses the syntax of the trait without validating the service. Bodies of methods are not parsed.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use quote::quote;
use syn::{
    Attribute, FnArg, Generics, Pat, Signature, Token, TypeParamBound, Visibility, braced,
    parse::{ParseStream, Parser, discouraged::Speculative},
    punctuated::Punctuated,
    token,
};

use super::unfinished;
use crate::{
    errors::Errors,
    service::raw::{RawItem, RawMethod, RawTrait},
};

/// Parses the item below the attribute. Returns `None` if the item is not a trait.
pub(crate) fn raw_trait(item: TokenStream, errors: &Errors) -> Option<RawTrait> {
    let parse = |input: ParseStream| trait_item(input, errors);
    match parse.parse2(item.clone()) {
        Ok(input) => input,
        Err(error) => {
            errors.syntax(error);
            None
        }
    }
}

fn trait_item(input: ParseStream, errors: &Errors) -> syn::Result<Option<RawTrait>> {
    let mut attrs = input.call(Attribute::parse_outer)?;
    let vis: Visibility = input.parse()?;
    let unsafety: Option<Token![unsafe]> = input.parse()?;
    let auto: Option<Token![auto]> = input.parse()?;
    if !input.peek(Token![trait]) {
        let rest: TokenStream = input.parse()?;
        let keyword = rest.into_iter().next();
        errors.at(
            keyword,
            "`#[iroh_service]` belongs on a trait: declare the methods in a trait, like `trait Greeter { async fn greet(&self, name: String) -> blixard_rpc::Result<String>; }`",
        );
        return Ok(None);
    }
    input.parse::<Token![trait]>()?;
    let ident = input.parse()?;
    let mut generics: Generics = input.parse()?;
    let mut supertraits = Vec::new();
    if input.parse::<Option<Token![:]>>()?.is_some() {
        let mut bounds = Punctuated::<TypeParamBound, Token![+]>::new();
        while !input.peek(token::Brace) && !input.peek(Token![where]) {
            bounds.push_value(input.parse()?);
            if input.peek(Token![+]) {
                bounds.push_punct(input.parse()?);
            } else {
                break;
            }
        }
        supertraits.extend(bounds);
    }
    generics.where_clause = input.parse()?;
    let content;
    braced!(content in input);
    attrs.extend(content.call(Attribute::parse_inner)?);
    let mut items = Vec::new();
    while !content.is_empty() {
        items.extend(trait_member(&content, errors)?);
    }
    // After a method without `fn`, the compiler skips the items below the trait and passes them too.
    if !input.is_empty() {
        errors.syntax(input.error("expected the end of the trait"));
        input.parse::<TokenStream>()?;
    }
    Ok(Some(RawTrait {
        attrs,
        vis,
        modifiers: quote!(#unsafety #auto),
        ident,
        generics,
        supertraits,
        items,
    }))
}

/// Parses the next item. Returns `None` if a syntax error has made the item unreadable.
fn trait_member(input: ParseStream, errors: &Errors) -> syn::Result<Option<RawItem>> {
    let fork = input.fork();
    match complete_member(&fork) {
        Ok(item) => {
            input.advance_to(&fork);
            Ok(Some(item))
        }
        Err(error) => {
            errors.syntax(error);
            Ok(unfinished::item(input)?.map(|method| RawItem::Unfinished(Box::new(method))))
        }
    }
}

/// Parses an item, and also fails for two syntax errors that syn lets pass.
fn complete_member(input: ParseStream) -> syn::Result<RawItem> {
    let start = input.fork();
    member(input)?;
    let mut tokens = TokenStream::new();
    while start.cursor() < input.cursor() {
        tokens.extend([start.parse::<TokenTree>()?]);
    }
    // syn reports surplus tokens in a group, as in `(u8 u8)`, only at the end of its input.
    let alone = |input: ParseStream| Ok((member(input)?, input.parse::<TokenStream>()?));
    let (item, _) = alone.parse2(tokens.clone())?;
    // syn reads a type without a name, such as `Vec<u8>`, as `_: Vec<u8>`.
    let is_unnamed =
        |it: &&FnArg| matches!(it, FnArg::Typed(it) if matches!(*it.pat, Pat::Wild(_)));
    if let RawItem::Method(method) = &item
        && method.signature.inputs.iter().filter(is_unnamed).count() > underscores(tokens)
    {
        return Err(input.error("expected the name of an argument"));
    }
    Ok(item)
}

fn member(input: ParseStream) -> syn::Result<RawItem> {
    let attrs = input.call(Attribute::parse_outer)?;
    let vis: Visibility = input.parse()?;
    let function = input.peek(Token![async])
        || input.peek(Token![unsafe])
        || input.peek(Token![extern])
        || input.peek(Token![fn])
        || (input.peek(Token![const])
            && (input.peek2(Token![fn])
                || input.peek2(Token![async])
                || input.peek2(Token![unsafe])
                || input.peek2(Token![extern])));
    if !function {
        return input.parse().map(RawItem::Other);
    }
    let signature: Signature = input.parse()?;
    let body = if input.peek(token::Brace) {
        Some(block(input)?)
    } else {
        input.parse::<Token![;]>()?;
        None
    };
    Ok(RawItem::Method(Box::new(RawMethod {
        attrs,
        vis,
        signature,
        body,
    })))
}

/// Reads a group in braces, also from the invisible group around a `$body:block` of `macro_rules!`.
fn block(input: ParseStream) -> syn::Result<Group> {
    match input.parse()? {
        TokenTree::Group(group) if group.delimiter() == Delimiter::None => {
            block.parse2(group.stream())
        }
        TokenTree::Group(group) => Ok(group),
        _ => Err(input.error("expected a block")),
    }
}

fn underscores(tokens: TokenStream) -> usize {
    tokens
        .into_iter()
        .map(|token| match token {
            TokenTree::Ident(ident) => usize::from(ident == "_"),
            TokenTree::Group(group) => underscores(group.stream()),
            _ => 0,
        })
        .sum()
}
