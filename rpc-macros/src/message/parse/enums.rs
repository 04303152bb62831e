//! Parses enums. An enum with data is a message with a `oneof`, and an enum without data is an enum in protobuf.

use syn::{BinOp, DeriveInput, Expr, Fields, Lit, UnOp, Variant as SynVariant, spanned::Spanned};

use super::{
    allowed,
    attributes::{docs, find, flag, is_deprecated, refuse_not_sent, refuse_proto_name},
    fields::{fields_of, value_of},
    names::{Names, refuse_name},
    reserved,
    tags::Tags,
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
    if variants.is_empty() {
        errors.add(
            input.ident.span(),
            "an enum without variants has no value that could be sent: add a variant",
        );
    }
    let mut known = variants;
    if let Some((variant, place)) = unknown {
        allowed::refuse(
            &variant.attrs,
            "the `#[unknown]` variant has no name and no number: remove this attribute",
            errors,
        );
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
            Some((_, number)) => match evaluate(number).and_then(|it| it.try_into().ok()) {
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
            allowed: allowed::of_variant(&variant.attrs, errors),
            deprecated: is_deprecated(&variant.attrs),
        });
    }
    let holds_number = |fields: &Fields| {
        fields.len() == 1
            && fields
                .iter()
                .all(|it| it.ident.is_none() && crate::types::named(&it.ty, "i32").is_some())
    };
    if let Some((unknown, _)) = unknown
        && !holds_number(&unknown.fields)
    {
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
        unknown: unknown.map(|(unknown, place)| (unknown.ident.clone(), place)),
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
            Fields::Unit => Some(Payload::Unit),
            Fields::Unnamed(fields) if fields.unnamed.len() == 1 => {
                value_of(&fields.unnamed[0], errors)
            }
            _ => None,
        };
        let payload = payload.unwrap_or_else(|| {
            let fields = fields_of(&variant.fields, errors);
            Payload::Fields {
                reserved: reserved::of_fields(&variant.attrs, &fields, errors),
                fields,
            }
        });
        if !matches!(payload, Payload::Fields { .. }) {
            reserved::refuse(&variant.attrs, errors);
        }
        variants.push(Variant {
            ident: variant.ident.clone(),
            docs: docs(&variant.attrs),
            tag,
            is_chosen: find(&variant.attrs, "tag").is_some(),
            allowed: allowed::of_variant(&variant.attrs, errors),
            payload,
            deprecated: is_deprecated(&variant.attrs),
        });
    }
    Some(Kind::Oneof {
        variants,
        unknown: unknown.map(|(unknown, place)| (unknown.ident.clone(), place)),
    })
}

/// Returns the value of a discriminant that consists of literals, such as `1 << 4`.
fn evaluate(expr: &Expr) -> Option<i64> {
    match expr {
        Expr::Group(it) => evaluate(&it.expr),
        Expr::Paren(it) => evaluate(&it.expr),
        Expr::Lit(it) => match &it.lit {
            Lit::Int(number) => number.base10_parse().ok(),
            Lit::Byte(byte) => Some(byte.value().into()),
            _ => None,
        },
        Expr::Unary(it) if matches!(it.op, UnOp::Neg(_)) => evaluate(&it.expr)?.checked_neg(),
        Expr::Binary(it) => {
            let (left, right) = (evaluate(&it.left)?, evaluate(&it.right)?);
            match it.op {
                BinOp::Add(_) => left.checked_add(right),
                BinOp::Sub(_) => left.checked_sub(right),
                BinOp::Mul(_) => left.checked_mul(right),
                BinOp::BitOr(_) => Some(left | right),
                BinOp::Shl(_) => left.checked_mul(2_i64.checked_pow(right.try_into().ok()?)?),
                _ => None,
            }
        }
        _ => None,
    }
}
