//! Combines the arguments of a method into its request: no data, one message, the fields of a generated message, or a stream.

use syn::{Attribute, Ident, ext::IdentExt};

use super::{arguments::Argument, types};
use crate::{
    attr::{self, MethodSettings},
    errors::Errors,
    name::{invalid_name, is_proto_name},
    service::model::{Field, Request},
};

/// Returns the request that consists of `arguments`.
pub(super) fn request(
    mut arguments: Vec<Argument>,
    settings: &MethodSettings,
    errors: &Errors,
) -> Option<Request> {
    let is_stream = |argument: &Argument| types::stream(&argument.ty).is_some();
    if let Some(position) = arguments.iter().position(is_stream) {
        let stream = arguments.remove(position);
        if let Some(second) = arguments.iter().find(|it| is_stream(it)) {
            errors.at(
                &second.ty,
                "a call has only one stream in each direction: combine the messages in an enum `Either`, and write `Streaming<Either>`",
            );
            return None;
        }
        return Some(Request::Stream {
            beside: fields(arguments, errors),
            item: Box::new(item(&stream, settings, errors)?),
            argument: stream.ident,
            position,
        });
    }
    if arguments.is_empty() {
        return Some(Request::Unit);
    }
    let has = |argument: &Argument, name: &str| {
        let mut attrs = argument.attrs.iter();
        attrs.any(|attr| attr.path().is_ident(name))
    };
    if let [argument] = &arguments[..]
        && argument.tag.is_none()
        && !has(argument, "convert")
        && !argument.attrs.iter().any(attr::allows_difference)
        // A list of messages of prost is a field with this attribute.
        && !(types::is_container(&argument.ty) && has(argument, "prost"))
    {
        for attr in &argument.attrs {
            if attr.path().is_ident("prost") {
                errors.at(
                    attr,
                    "this argument is the whole request, and needs no attribute for a type that prost generated: remove the attribute",
                );
            }
        }
        let field = field_name(&argument.ident).unraw().to_string();
        return Some(Request::Message {
            argument: argument.ident.clone(),
            ty: Box::new(argument.ty.clone()),
            borrowed: argument.borrowed.clone().map(Box::new),
            field: Some(field).filter(|field| is_proto_name(field)),
            docs: attr::docs(&argument.attrs),
        });
    }
    Some(Request::Fields(fields(arguments, errors)))
}

/// Returns the type of the items of a stream.
fn item(argument: &Argument, settings: &MethodSettings, errors: &Errors) -> Option<syn::Type> {
    if let Some((_, attr)) = &argument.tag {
        errors.at(
            attr,
            "a stream is not a field, so it has no tag: remove the tag",
        );
        return None;
    }
    if let Some(attr) = argument.attrs.iter().find(|it| attr::allows_difference(it)) {
        errors.at(
            attr,
            "a stream is not a field, and its name is not compared: remove this attribute",
        );
        return None;
    }
    let is_conversion = |attr: &&Attribute| attr.path().is_ident("convert");
    if let Some(attr) = argument.attrs.iter().find(is_conversion) {
        let is_serde = attr.parse_args().is_ok_and(|how: Ident| how == "serde");
        errors.at(attr, if is_serde {
            "a stream is not a field: remove this attribute, and write `#[iroh_service(serde)]` before the trait"
        } else {
            "a stream is not a field: remove this attribute, and send items of a `#[message]` struct whose field has it"
        });
        return None;
    }
    if settings.oneway.is_some() {
        errors.at(
            &argument.ty,
            "a one-way call sends one message: take the message instead of a stream, or remove `oneway` and return `blixard_rpc::Result<()>`",
        );
        return None;
    }
    types::item(&argument.ty, errors)
}

/// Turns the arguments into fields. As in `#[message]`, a field without a tag gets the tag of the previous field plus 1.
fn fields(arguments: Vec<Argument>, errors: &Errors) -> Vec<Field> {
    let mut numbers: Vec<(u32, Ident)> = Vec::new();
    let mut fields: Vec<Field> = Vec::new();
    let mut next = 1;
    for argument in arguments {
        let number = argument.tag.as_ref().map_or(next, |(number, _)| *number);
        next = number + 1;
        if let Some((_, other)) = numbers.iter().find(|(used, _)| *used == number) {
            let message = format!(
                "`{}` has the same tag {number} as `{other}`: give each argument its own tag",
                argument.ident
            );
            match &argument.tag {
                Some((_, attr)) => errors.at(attr, message),
                None => errors.at(&argument.ident, message),
            }
        }
        numbers.push((number, argument.ident.clone()));
        let name = field_name(&argument.ident);
        if let Some(message) = invalid_name(&argument.ident, &name.unraw().to_string(), None) {
            errors.at(&argument.ident, message);
        }
        if fields.iter().any(|field| field.name == name) {
            errors.at(
                &argument.ident,
                format_args!(
                    "two arguments would be the field `{name}` of the request: rename one"
                ),
            );
        }
        fields.push(Field {
            name,
            argument: argument.ident,
            ty: argument.ty,
            borrowed: argument.borrowed,
            attrs: argument.attrs,
        });
    }
    fields
}

/// Returns the name of an argument's field: the name of the argument without leading underscores, which mark arguments that a default body
/// does not use. Names such as `_2` and `_self` are kept, because `2` and `self` cannot be names of fields.
fn field_name(argument: &Ident) -> Ident {
    let text = argument.to_string();
    let name = text.trim_start_matches('_');
    if name.len() == text.len() {
        return argument.clone();
    }
    // A keyword is valid only as a raw identifier.
    [name, &format!("r#{name}")]
        .into_iter()
        .find_map(|name| syn::parse_str(name).ok())
        .map_or_else(
            || argument.clone(),
            |mut name: Ident| {
                name.set_span(argument.span());
                name
            },
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_have_the_names_of_arguments_without_underscores() {
        for (argument, field) in [
            ("name", "name"),
            ("_name", "name"),
            ("__name_", "name_"),
            ("_type", "r#type"),
            ("__", "__"),
            ("_2", "_2"),
            ("_self", "_self"),
            ("_crate", "_crate"),
        ] {
            let argument = Ident::new(argument, proc_macro2::Span::call_site());
            assert_eq!(field_name(&argument).to_string(), field);
        }
    }
}
