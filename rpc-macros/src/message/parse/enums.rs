//! Parses enums. An enum with data is a message with a `oneof`, and an enum without data is an enum in protobuf.

use syn::{
    DeriveInput, Expr, ExprLit, ExprUnary, Fields, Lit, Type, UnOp, Variant as SynVariant,
    spanned::Spanned,
};

use super::{
    attributes::{
        docs, find, flag, is_deprecated, refuse_not_sent, refuse_proto_name, refuse_tag_and_unknown,
    },
    convert,
    fields::{fields_of, type_of},
    names::{Names, refuse_name},
    reserved,
    tags::Tags,
    types::Container,
};
use crate::message::{
    errors::Errors,
    model::{Kind, Number, Payload, Variant, snake},
};

pub(super) fn enum_of(
    input: &DeriveInput,
    proto_name: &str,
    variants: Vec<&SynVariant>,
    errors: &mut Errors,
) -> Option<Kind> {
    let mut unknown: Option<(&SynVariant, usize)> = None;
    for (place, variant) in variants.iter().enumerate() {
        if let Some(attribute) = flag(&variant.attrs, "unknown", errors)
            && unknown.replace((variant, place)).is_some()
        {
            errors.add_at(
                attribute,
                "only one variant can be marked as `#[unknown]`: remove this attribute",
            );
        }
    }
    let mut known = variants;
    if let Some((_, place)) = unknown {
        known.remove(place);
    }
    // The `#[unknown]` variant has no name in protobuf.
    for variant in &known {
        refuse_name(&variant.ident, errors);
        refuse_proto_name(&variant.attrs, errors);
        refuse_not_sent(&variant.attrs, errors);
    }
    if known
        .iter()
        .all(|variant| matches!(variant.fields, Fields::Unit))
    {
        numbers_of(input, proto_name, &known, unknown, errors)
    } else {
        oneof_of(&known, unknown, errors)
    }
}

/// Parses an enum without data.
fn numbers_of(
    input: &DeriveInput,
    proto_name: &str,
    known: &[&SynVariant],
    unknown: Option<(&SynVariant, usize)>,
    errors: &mut Errors,
) -> Option<Kind> {
    let mut numbers: Vec<Number> = Vec::new();
    let mut names = Names::default();
    let is_within = find(&input.attrs, "within").is_some();
    let mut next = 0_i32;
    for variant in known {
        let alike = names.value(&variant.ident, proto_name, is_within);
        errors.add_any(variant.ident.span(), alike);
        reserved::refuse(&variant.attrs, errors);
        if let Some(attribute) = find(&variant.attrs, "tag") {
            errors.add_at(
                attribute,
                format!(
                    "variants without data are numbered by their discriminants: write `{} = 1`",
                    variant.ident
                ),
            );
        }
        let number = match &variant.discriminant {
            None => next,
            Some((_, number)) => match literal(number) {
                Some(number) => number,
                None => {
                    errors.add_at(
                        number,
                        "the number of a variant must be a literal from -2147483648 to 2147483647",
                    );
                    next
                }
            },
        };
        if let Some(other) = numbers.iter().find(|other| other.number == number) {
            errors.add(
                variant
                    .discriminant
                    .as_ref()
                    .map_or_else(|| variant.ident.span(), |(_, number)| number.span()),
                format!(
                    "`{}` already has the number {number}: choose another",
                    other.ident
                ),
            );
        }
        next = number.wrapping_add(1);
        numbers.push(Number {
            ident: variant.ident.clone(),
            docs: docs(&variant.attrs),
            number,
            is_chosen: variant.discriminant.is_some(),
            deprecated: is_deprecated(&variant.attrs),
        });
    }
    if !numbers.iter().any(|number| number.number == 0) {
        errors.add(
            input.ident.span(),
            "no variant has the number 0, which is the value of a field that was not sent: add a variant, such as `Unspecified = 0`",
        );
    }
    let Some((unknown, place)) = unknown else {
        errors.add(
            input.ident.span(),
            "a newer peer may send numbers that this enum does not know: add a variant that keeps them, such as `#[unknown] Other(i32)`",
        );
        return None;
    };
    let holds_number = match &unknown.fields {
        Fields::Unnamed(fields) => {
            fields.unnamed.len() == 1
                && matches!(&fields.unnamed[0].ty, Type::Path(path) if path.path.is_ident("i32"))
        }
        _ => false,
    };
    if !holds_number {
        errors.add(
            unknown.ident.span(),
            format!(
                "in an enum without data, the `#[unknown]` variant keeps the unknown number: write `{}(i32)`",
                unknown.ident
            ),
        );
    }
    Some(Kind::Enum {
        numbers,
        unknown: (unknown.ident.clone(), place),
    })
}

/// Parses an enum with data.
fn oneof_of(
    known: &[&SynVariant],
    unknown: Option<(&SynVariant, usize)>,
    errors: &mut Errors,
) -> Option<Kind> {
    if let Some((unknown, _)) = unknown
        && !matches!(unknown.fields, Fields::Unit)
    {
        errors.add(
            unknown.ident.span(),
            format!(
                "in an enum with data, the `#[unknown]` variant cannot hold data: write `{}` alone",
                unknown.ident
            ),
        );
    }
    let (mut tags, mut names) = (Tags::default(), Names::default());
    let mut variants = Vec::new();
    for variant in known {
        let alike = names.field(&variant.ident, &snake(&variant.ident));
        errors.add_any(variant.ident.span(), alike);
        if let Some((_, number)) = &variant.discriminant {
            errors.add_at(
                number,
                "a variant of an enum with data is numbered with a tag: write `#[tag(n)]` instead",
            );
        }
        let tag = tags.next(
            &variant.attrs,
            &variant.ident.to_string(),
            variant.ident.span(),
            errors,
        );
        let payload = match &variant.fields {
            Fields::Unit => Payload::Unit,
            Fields::Named(fields) => match fields_of(fields.named.iter(), errors) {
                Some(fields) => Payload::Fields {
                    reserved: reserved::of_fields(&variant.attrs, &fields, errors),
                    fields,
                },
                None => continue,
            },
            Fields::Unnamed(fields) if fields.unnamed.len() == 1 => {
                let field = &fields.unnamed[0];
                refuse_tag_and_unknown(&field.attrs, "the value of a variant", errors);
                convert::refuse(&field.attrs, errors);
                refuse_not_sent(&field.attrs, errors);
                let prost = type_of(field, errors);
                if let Some(container) = Container::of(&field.ty).filter(|_| !prost) {
                    errors.add_at(
                        &field.ty,
                        format!(
                            "a variant holds a single value, and `{}` is not a single value: write it as a field, `{} {{ name: Type }}`",
                            container.ident, variant.ident
                        ),
                    );
                }
                Payload::Value {
                    ty: Box::new(field.ty.clone()),
                    prost,
                }
            }
            Fields::Unnamed(fields) => {
                errors.add_at(
                    fields,
                    format!(
                        "a variant holds one value or named fields: write `{} {{ field: Type }}`",
                        variant.ident
                    ),
                );
                continue;
            }
        };
        if !matches!(payload, Payload::Fields { .. }) {
            reserved::refuse(&variant.attrs, errors);
        }
        variants.push(Variant {
            ident: variant.ident.clone(),
            docs: docs(&variant.attrs),
            tag,
            is_chosen: find(&variant.attrs, "tag").is_some(),
            payload,
            deprecated: is_deprecated(&variant.attrs),
        });
    }
    Some(Kind::Oneof {
        variants,
        unknown: unknown.map(|(unknown, place)| (unknown.ident.clone(), place)),
    })
}

fn literal(expr: &Expr) -> Option<i32> {
    match expr {
        Expr::Lit(ExprLit {
            lit: Lit::Int(number),
            ..
        }) => number.base10_parse().ok(),
        Expr::Unary(ExprUnary {
            op: UnOp::Neg(_),
            expr,
            ..
        }) => match &**expr {
            Expr::Lit(ExprLit {
                lit: Lit::Int(number),
                ..
            }) => {
                let number: i64 = number.base10_parse().ok()?;
                i32::try_from(-number).ok()
            }
            _ => None,
        },
        _ => None,
    }
}
