//! Parses lists of settings, `key, key = value, ..`, and reports unknown names with suggestions.

use std::fmt::Display;

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::{
    Attribute, Ident, Lit, LitStr, Meta, Token,
    ext::IdentExt,
    parse::{ParseStream, Parser},
};

use crate::errors::Errors;

/// Setting in the form `key` or `key = value`.
pub(super) struct Setting {
    pub(super) key: Ident,
    value: Option<TokenStream>,
}

impl Setting {
    pub(super) fn is(&self, key: &str) -> bool {
        self.key == key
    }

    /// Returns the value, which must be a string. `example` is a valid value for the error message.
    pub(super) fn text(&self, example: &str, errors: &Errors) -> Option<LitStr> {
        match &self.value {
            None => {
                errors.at(
                    &self.key,
                    format_args!(
                        "`{}` needs a value: write `{} = \"{example}\"`",
                        self.key, self.key
                    ),
                );
                None
            }
            Some(value) => match syn::parse2::<LitStr>(value.clone()) {
                Ok(text) => Some(text),
                Err(_) => {
                    errors.at(
                        value,
                        format_args!("expected a string: write `{} = \"{example}\"`", self.key),
                    );
                    None
                }
            },
        }
    }

    /// Returns the value, which must be an expression. `example` is a valid value for the error message.
    pub(super) fn expression(&self, example: &str, errors: &Errors) -> Option<TokenStream> {
        match &self.value {
            Some(value) if syn::parse2::<syn::Expr>(value.clone()).is_ok() => Some(value.clone()),
            Some(value) if !value.is_empty() => {
                errors.at(
                    value,
                    format_args!("expected an expression: write `{} = {example}`", self.key),
                );
                None
            }
            _ => {
                errors.at(
                    &self.key,
                    format_args!(
                        "`{}` needs a value: write `{} = {example}`",
                        self.key, self.key
                    ),
                );
                None
            }
        }
    }

    /// Returns the value, which must be a type or a tuple of types. `example` is a valid value for the error message.
    pub(super) fn types(&self, example: &str, errors: &Errors) -> Option<Vec<syn::Type>> {
        match self.value.clone().map(syn::parse2) {
            Some(Ok(syn::Type::Tuple(tuple))) => Some(tuple.elems.into_iter().collect()),
            Some(Ok(syn::Type::Paren(inner))) => Some(vec![*inner.elem]),
            Some(Ok(ty)) => Some(vec![ty]),
            _ => {
                errors.at(&self.key, format_args!("`{0}` needs a type: write `{0} = {example}`, or several types in parentheses", self.key));
                None
            }
        }
    }

    /// Returns true, and reports an error if the setting has a value.
    pub(super) fn flag(&self, errors: &Errors) -> bool {
        if let Some(value) = &self.value {
            errors.at(
                value,
                format_args!("`{}` takes no value: write only the name", self.key),
            );
        }
        true
    }

    pub(super) fn unknown(&self, what: &str, known: &[&str], errors: &Errors) {
        errors.at(&self.key, unknown(what, &self.key, known));
    }
}

/// Parses `key, key = value, ..`. Reports each malformed setting and continues after the next comma.
pub(super) fn settings(tokens: TokenStream, example: &str, errors: &Errors) -> Vec<Setting> {
    let parse = |input: ParseStream| -> syn::Result<Vec<Setting>> {
        let mut settings: Vec<Setting> = Vec::new();
        while !input.is_empty() {
            let setting = setting(input, example);
            let rest = until_comma(input)?;
            match setting {
                Err(error) => errors.push(error),
                Ok(_) if !rest.is_empty() => errors.at(
                    rest,
                    format_args!("expected `,`: settings are written like `{example}`"),
                ),
                Ok(setting) => {
                    if settings.iter().any(|other| other.key == setting.key) {
                        errors.at(
                            &setting.key,
                            format_args!("`{}` is set twice: keep one", setting.key),
                        );
                    } else {
                        settings.push(setting);
                    }
                }
            }
        }
        Ok(settings)
    };
    parse.parse2(tokens).unwrap_or_else(|error| {
        errors.push(error);
        Vec::new()
    })
}

fn setting(input: ParseStream, example: &str) -> syn::Result<Setting> {
    if !input.peek(Ident::peek_any) {
        let message = format!("expected the name of a setting, as in `{example}`");
        return Err(syn::Error::new(input.span(), message));
    }
    let key = Ident::parse_any(input)?;
    let value = if input.parse::<Option<Token![=]>>()?.is_some() {
        // Nothing can follow a literal, so a missing comma after it is reported.
        let value = if input.peek(Lit) {
            input.parse::<TokenTree>()?.into_token_stream()
        } else {
            until(input, |input| input.peek(Token![,]))?
        };
        Some(value)
    } else {
        None
    };
    Ok(Setting { key, value })
}

fn until_comma(input: ParseStream) -> syn::Result<TokenStream> {
    let rest = until(input, |input| input.peek(Token![,]))?;
    input.parse::<Option<Token![,]>>()?;
    Ok(rest)
}

fn until(input: ParseStream, end: impl Fn(ParseStream) -> bool) -> syn::Result<TokenStream> {
    let mut tokens = TokenStream::new();
    while !input.is_empty() && !end(input) {
        tokens.extend([input.parse::<TokenTree>()?]);
    }
    Ok(tokens)
}

/// Joins the settings of several attributes with the same name into one list.
pub(super) fn merged<'a>(
    attrs: impl Iterator<Item = &'a Attribute>,
    example: &str,
    errors: &Errors,
) -> TokenStream {
    let mut tokens = TokenStream::new();
    for attr in attrs {
        match &attr.meta {
            Meta::List(list) if !list.tokens.is_empty() => {
                if !tokens.is_empty() {
                    Token![,](list.delimiter.span().open()).to_tokens(&mut tokens);
                }
                tokens.extend(list.tokens.clone());
            }
            _ => errors.at(
                attr,
                format_args!("this attribute has no settings: write them like `#[rpc({example})]`, or remove the attribute"),
            ),
        }
    }
    tokens
}

/// Returns the error message for an unknown `name`, with a suggestion if a name in `known` is similar.
pub(super) fn unknown(what: &str, name: &impl Display, known: &[&str]) -> String {
    let name = name.to_string();
    let meant = known
        .iter()
        .map(|known| (strsim::levenshtein(&name, known), known))
        .filter(|(distance, known)| *distance <= 1 + known.len() / 4)
        .min();
    let list = known
        .iter()
        .map(|known| format!("`{known}`"))
        .collect::<Vec<_>>()
        .join(", ");
    let one_of = if known.len() == 1 { "" } else { "one of " };
    match meant {
        Some((_, meant)) => {
            format!("unknown {what} `{name}`: did you mean `{meant}`? Expected {one_of}{list}")
        }
        None => format!("unknown {what} `{name}`: expected {one_of}{list}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_are_suggested() {
        let known = &["deadline", "name", "idempotent"][..];
        let check = |name: &str, meant: Option<&str>| {
            let message = unknown("setting", &name, known);
            let expected = meant.map_or_else(
                || format!("unknown setting `{name}`: expected one of"),
                |meant| {
                    format!("unknown setting `{name}`: did you mean `{meant}`? Expected one of")
                },
            );
            assert!(message.starts_with(&expected), "{message}");
        };
        check("deadlin", Some("deadline"));
        check("daedline", Some("deadline"));
        check("nam", Some("name"));
        check("idempotence", Some("idempotent"));
        check("priority", None);
        check("", None);
    }
}
