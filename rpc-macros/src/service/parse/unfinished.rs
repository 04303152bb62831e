//! Recovers from a syntax error in an item of the trait, which the compiler has reported already.
//!
//! The compiler parses the output of the macro again. It recovers from errors between the
//! parentheses of a method, and does not repeat them. Most other errors would appear twice and hide
//! the methods that follow, so the arguments are the only invalid part of a signature that is kept.

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::{
    Attribute, Token, Type, Visibility,
    parse::{ParseStream, Parser},
    parse_quote, token,
};

use crate::service::raw::UnfinishedMethod;

/// Consumes an item with a syntax error. Returns `None` unless the item is a method whose name and
/// return type are readable.
pub(super) fn item(input: ParseStream) -> syn::Result<Option<UnfinishedMethod>> {
    let mut attrs = Vec::new();
    while input.peek(Token![#]) && input.peek2(token::Bracket) {
        let attr = TokenStream::from_iter([input.parse::<TokenTree>()?, input.parse()?]);
        attrs.extend(Attribute::parse_outer.parse2(attr).unwrap_or_default());
    }
    let (mut signature, mut body) = (TokenStream::new(), None);
    let mut has_fn = false;
    while !input.is_empty() {
        has_fn |= input.peek(Token![fn]);
        match input.parse()? {
            TokenTree::Punct(punct) if punct.as_char() == ';' => break,
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
                body = Some(group);
                break;
            }
            token => signature.extend([token]),
        }
        let is_next_item = input.peek(Token![#])
            || input.peek(Token![pub])
            || (input.peek(Token![async]) && input.peek2(Token![fn]))
            || (has_fn && input.peek(Token![fn]) && input.peek2(syn::Ident));
        if is_next_item {
            break;
        }
    }
    let parse = |input: ParseStream| method(input, attrs, body);
    Ok(parse.parse2(signature).ok())
}

fn method(
    input: ParseStream,
    attrs: Vec<Attribute>,
    body: Option<Group>,
) -> syn::Result<UnfinishedMethod> {
    input.parse::<Visibility>()?;
    let has_async = input.parse::<Option<Token![async]>>()?.is_some();
    let has_fn = input.parse::<Option<Token![fn]>>()?.is_some();
    let ident = input.parse()?;
    let mut generics: syn::Generics = input.parse()?;
    let arguments = if input.peek(token::Paren) {
        input.parse()?
    } else if has_fn {
        Group::new(Delimiter::Parenthesis, TokenStream::new())
    } else {
        return Err(input.error("expected a method"));
    };
    // The compiler's text for `Vec<u8)` depends on the next token, so it would appear twice.
    if input.is_empty() && has_open_angle(&arguments) {
        return Err(input.error("expected `>`"));
    }
    let output = output(input)?;
    generics.where_clause = input.parse()?;
    input.parse::<Option<Token![,]>>()?;
    Ok(UnfinishedMethod {
        attrs,
        is_async: has_async || !has_fn,
        ident,
        generics,
        arguments,
        output,
        body,
    })
}

fn has_open_angle(arguments: &Group) -> bool {
    let count = |wanted| {
        arguments
            .stream()
            .into_iter()
            .filter(|it| matches!(it, TokenTree::Punct(it) if it.as_char() == wanted))
            .count()
    };
    count('<') > count('>')
}

/// Parses the return type. Like the compiler, accepts `:` and `=>` in place of the arrow.
fn output(input: ParseStream) -> syn::Result<Type> {
    let has_arrow = input.parse::<Option<Token![->]>>()?.is_some()
        || input.parse::<Option<Token![=>]>>()?.is_some()
        || input.parse::<Option<Token![:]>>()?.is_some();
    if !has_arrow {
        return Ok(parse_quote!(()));
    }
    if input.fork().parse::<Type>().is_ok() {
        return input.parse();
    }
    // The compiler also keeps a method that lacks the comma in `Result<Vec<T> E>`.
    let mut tokens = TokenStream::new();
    while !input.is_empty() {
        let lacks_comma = input.peek(Token![>]) && input.peek2(syn::Ident);
        tokens.extend([input.parse::<TokenTree>()?]);
        tokens.extend(lacks_comma.then(|| quote::quote!(,)));
    }
    syn::parse2(tokens)
}
