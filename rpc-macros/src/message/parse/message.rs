//! Parses the type as a whole: its kind, its name in protobuf and its enclosing message.

use syn::{Data, DeriveInput, Error, Fields, Ident, LitStr, Result};

use super::{
    attributes::{
        docs, find, gated, is_deprecated, is_helper, refuse_not_sent, refuse_tag_and_unknown,
    },
    enums::enum_of,
    fields::{fields_of, refuse_borrowed},
    names::refuse_name,
    reserved,
    types::Container,
};
use crate::{
    message::{
        errors::Errors,
        model::{Kind, Message, Reserved, name},
    },
    name::is_proto_name,
    types::named,
};

/// Parses a message.
///
/// # Errors
/// The error combines all mistakes.
pub(crate) fn message(input: &DeriveInput) -> Result<Message> {
    let mut errors = Errors(None);
    if !input.generics.params.is_empty() {
        errors.add_at(
            &input.generics.params,
            "a message cannot be generic, because it has one schema: write a separate type for each use",
        );
    }
    let proto_name = proto_name_of(input, &mut errors);
    refuse_tag_and_unknown(&input.attrs, "a type", &mut errors);
    refuse_not_sent(&input.attrs, &mut errors);
    let kind = match &input.data {
        Data::Struct(data) => match &data.fields {
            Fields::Named(fields) => fields_of(fields.named.iter(), &mut errors).map(Kind::Struct),
            Fields::Unit => Some(Kind::Struct(Vec::new())),
            Fields::Unnamed(fields) if fields.unnamed.len() == 1 => {
                Some(newtype(&fields.unnamed[0], &mut errors))
            }
            Fields::Unnamed(fields) => {
                errors.add_at(fields,
                    "the fields of a message need names, which are part of its schema: write `struct Name { field: Type }`",
                );
                None
            }
        },
        Data::Enum(data) => enum_of(
            input,
            &proto_name,
            data.variants.iter().collect(),
            &mut errors,
        ),
        Data::Union(data) => {
            errors.add(
                data.union_token.span,
                "a union cannot be a message: write an enum",
            );
            None
        }
    };
    let within = within_of(input, kind.as_ref(), &mut errors);
    let reserved = match &kind {
        Some(kind) => reserved::of_type(
            &input.attrs,
            &proto_name,
            within.is_some(),
            kind,
            &mut errors,
        ),
        None => Reserved::default(),
    };
    errors.finish()?;
    // `kind` is `None` only after a reported mistake, which `finish` has returned.
    let kind = kind.ok_or_else(|| Error::new(input.ident.span(), "cannot be a message"))?;
    Ok(Message {
        ident: input.ident.clone(),
        proto_name,
        docs: docs(&input.attrs),
        within,
        reserved,
        deprecated: is_deprecated(&input.attrs),
        is_unit: matches!(&input.data, Data::Struct(data) if data.fields == Fields::Unit),
        gated: gated(&input.attrs),
        kind,
    })
}

/// Parses the field of a struct around one value.
fn newtype(field: &syn::Field, errors: &mut Errors) -> Kind {
    for attribute in field.attrs.iter().filter(|it| is_helper(it)) {
        errors.add_at(
            attribute,
            "a struct around one value is sent like the value, and has no field: remove the attribute, or name the field",
        );
    }
    refuse_borrowed(&field.ty, errors);
    Kind::Newtype {
        ty: Box::new(field.ty.clone()),
        // `u8` is not a single value either, so that `Vec<u8>` can be one.
        is_container: Container::of(&field.ty).is_some() || named(&field.ty, "u8").is_some(),
    }
}

/// Returns the name in protobuf: the name in `#[proto_name("..")]`, or the name of the type.
fn proto_name_of(input: &DeriveInput, errors: &mut Errors) -> String {
    let own = name(&input.ident);
    let Some(attribute) = find(&input.attrs, "proto_name") else {
        refuse_name(&input.ident, errors);
        return own;
    };
    match attribute.parse_args::<LitStr>() {
        Ok(text) if is_proto_name(&text.value()) => text.value(),
        Ok(text) => {
            errors.add_at(
                text,
                "not a valid name in protobuf, where a name consists of ASCII letters, digits and `_`, and does not begin with a digit",
            );
            own
        }
        Err(_) => {
            errors.add_at(
                attribute,
                format!("the name must be a string: write `#[proto_name(\"{own}\")]`"),
            );
            own
        }
    }
}

/// Returns the message in `#[within(..)]`.
fn within_of(input: &DeriveInput, kind: Option<&Kind>, errors: &mut Errors) -> Option<Ident> {
    let attribute = find(&input.attrs, "within")?;
    if matches!(
        kind,
        Some(Kind::Struct(_) | Kind::Newtype { .. } | Kind::Oneof { .. })
    ) {
        errors.add_at(
            attribute,
            "only an enum without data can be declared inside of a message: remove this attribute",
        );
    }
    match attribute.parse_args::<Ident>() {
        Ok(outer) => Some(outer),
        Err(_) => {
            errors.add_at(
                attribute,
                "the name of the enclosing message is missing: write `#[within(Message)]`, with a message of the same package",
            );
            None
        }
    }
}
