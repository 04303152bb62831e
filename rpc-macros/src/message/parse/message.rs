//! Parses the type as a whole: its kind, its name in protobuf and its enclosing message.

use syn::{Attribute, Data, DeriveInput, Error, Fields, Ident, LitStr, Result};

use super::{
    allowed,
    attributes::{
        docs, find, gated, is_deprecated, is_helper, is_packed, refuse_not_sent,
        refuse_tag_and_unknown,
    },
    enums::enum_of,
    fields::{fields_of, refuse_borrowed},
    names::refuse_name,
    reserved,
};
use crate::{
    message::{
        errors::Errors,
        model::{Kind, Message, Reserved, name},
        target::Target,
    },
    name::is_proto_name,
    types::{arguments, mentions, named},
};

/// Parses a message.
///
/// # Errors
/// The error combines all mistakes.
pub(crate) fn message(input: &DeriveInput) -> Result<Message> {
    let mut errors = Errors(None);
    let proto_name = proto_name_of(input, &mut errors);
    refuse_tag_and_unknown(&input.attrs, "a type", &mut errors);
    refuse_not_sent(&input.attrs, &mut errors);
    allowed::refuse(
        &input.attrs,
        "this attribute belongs on a field or a variant: move it there; a type can be renamed without it",
        &mut errors,
    );
    let kind = match &input.data {
        Data::Struct(data) => Some(
            newtype(&input.ident, &data.fields, &mut errors)
                .unwrap_or_else(|| Kind::Struct(fields_of(&data.fields, &mut errors))),
        ),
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
        target: Target::of(input),
        is_beside: find(&input.attrs, "message_beside").is_some(),
        is_lent: find(&input.attrs, "message_lent").is_some(),
        proto_name,
        docs: docs(&input.attrs),
        within,
        reserved,
        deprecated: is_deprecated(&input.attrs),
        is_unit: matches!(&input.data, Data::Struct(data) if data.fields == Fields::Unit),
        is_packed: is_packed(&input.attrs),
        gated: gated(&input.attrs),
        kind,
    })
}

/// Parses a struct around one value. If the value has an attribute or contains the struct, the struct is a message with one field instead.
fn newtype(own: &Ident, fields: &Fields, errors: &mut Errors) -> Option<Kind> {
    let field = fields
        .iter()
        .next()
        .filter(|it| it.ident.is_none() && fields.len() == 1)?;
    allowed::refuse(
        &field.attrs,
        "a struct around one value is sent like the value: move this attribute to the fields of this type",
        errors,
    );
    let changes_form = |attr: &Attribute| is_helper(attr) && !attr.path().is_ident("ignore_serde");
    if field.attrs.iter().any(changes_form) || mentions(&field.ty, |it| it == own || it == "Self") {
        return None;
    }
    refuse_borrowed(&field.ty, errors);
    let is_named = |name| named(&field.ty, name).is_some_and(|it| !arguments(it).is_empty());
    Some(Kind::Newtype {
        ty: Box::new(field.ty.clone()),
        is_list: ["Vec", "VecDeque", "HashSet", "BTreeSet"]
            .into_iter()
            .any(is_named),
    })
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
