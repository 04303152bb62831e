//! Parses `#[convert(..)]`: how a field is converted to a value that can be sent.

use proc_macro2::TokenStream;
use quote::quote;
use syn::{
    Ident, Path, Token, Type,
    parse::{Parse, ParseStream},
};

use super::attributes::find;
use crate::message::errors::Errors;

/// Conversion of a field.
pub(crate) enum Conversion {
    /// `#[convert(text)]`: through `Display` and `FromStr`.
    Text,
    /// `#[convert(serde)]`: through `Serialize` and `Deserialize`.
    Serde,
    /// `#[convert(Type)]`: through `From` and `TryFrom`.
    As(Box<Type>),
    /// `#[convert(Type, to = .., from = ..)]`: through two functions.
    Functions {
        sent: Box<Type>,
        to: Path,
        from: Path,
    },
}

impl Conversion {
    /// Returns the conversion in the attribute of a field. Reports an invalid one.
    pub(crate) fn of(field: &syn::Field, errors: &mut Errors) -> Option<Self> {
        let attribute = find(&field.attrs, "convert")?;
        match attribute.parse_args::<Arguments>() {
            Ok(Arguments(conversion)) => Some(conversion),
            Err(_) => {
                errors.add_at(attribute, USAGE);
                None
            }
        }
    }

    /// Returns the trait that sends the field.
    pub(crate) fn by(&self) -> TokenStream {
        let conversion = match self {
            Self::Serde => return quote!(Sendable<__rpc::Way<{ __rpc::SERDE }>>),
            Self::Text => quote!(__rpc::Text),
            Self::As(sent) => quote!(__rpc::As<#sent>),
            // The message implements the conversion, because the functions have no type.
            Self::Functions { .. } => quote!(Self),
        };
        quote!(Sendable<__rpc::Converted<#conversion, _>>)
    }
}

struct Arguments(Conversion);

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let sent: Type = input.parse()?;
        if input.is_empty() {
            return Ok(Self(match &sent {
                Type::Path(it) if it.path.is_ident("text") => Conversion::Text,
                Type::Path(it) if it.path.is_ident("serde") => Conversion::Serde,
                _ => Conversion::As(Box::new(sent)),
            }));
        }
        let function = |name: &str| {
            input.parse::<Token![,]>()?;
            let key: Ident = input.parse()?;
            if key != name {
                return Err(input.error("another key"));
            }
            input.parse::<Token![=]>()?;
            input.parse::<Path>()
        };
        let (to, from) = (function("to")?, function("from")?);
        input.parse::<Option<Token![,]>>()?;
        Ok(Self(Conversion::Functions {
            sent: Box::new(sent),
            to,
            from,
        }))
    }
}

const USAGE: &str = "write `#[convert(serde)]` for a type with `Serialize` and `Deserialize`, `#[convert(text)]` for a type with `Display` and `FromStr`, `#[convert(Sent)]` for a type with `Into<Sent>` and `TryFrom<Sent>`, or `#[convert(Sent, to = function, from = function)]`";
