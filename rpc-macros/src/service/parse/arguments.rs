//! Parses the arguments of a method: the context and the arguments that are sent. `request` combines the latter into the request.

use syn::{Attribute, FnArg, Ident, Pat, PatType, Signature, Type};

use super::types;
use crate::{attr, errors::Errors};

/// Arguments of a method except `self`.
pub(super) struct Arguments {
    pub(super) context: Option<Ident>,
    pub(super) others: Vec<Argument>,
}

/// Argument that is sent.
pub(super) struct Argument {
    pub(super) ident: Ident,
    /// The owned type.
    pub(super) ty: Type,
    /// `T` of an argument `&T`.
    pub(super) borrowed: Option<Type>,
    pub(super) tag: Option<(u32, Attribute)>,
    /// Attributes that belong to the field of the request.
    pub(super) attrs: Vec<Attribute>,
}

/// Parses the arguments, and removes the attributes that belong to fields of the request from the signature.
/// With `has_alias`, the first argument is the context whatever the name of its type.
pub(super) fn arguments(
    signature: &mut Signature,
    has_body: bool,
    has_alias: bool,
    errors: &Errors,
) -> Arguments {
    let mut out = Arguments {
        context: None,
        others: Vec::new(),
    };
    let mut first = true;
    for input in &mut signature.inputs {
        let FnArg::Typed(argument) = input else {
            continue;
        };
        if is_context(argument, errors) || (first && has_alias) {
            let ident = match &*argument.pat {
                Pat::Wild(wild) => Some(Ident::new("__cx", wild.underscore_token.span)),
                _ => name(argument, has_body, errors),
            };
            if !first {
                let message = if out.context.is_some() {
                    "a method has only one context: remove the second"
                } else {
                    "the context must be the first argument: move it directly after `&self`"
                };
                errors.at(&*argument, message);
            }
            for attr in argument.attrs.iter().filter(|attr| belongs_to_field(attr)) {
                errors.at(
                    attr,
                    "the context is not part of the request: remove this attribute",
                );
            }
            out.context = out.context.or(ident);
        } else {
            let ident = name(argument, has_body, errors);
            let tag = tag(argument, errors);
            let attrs = argument
                .attrs
                .iter()
                .filter(|attr| belongs_to_field(attr))
                .cloned()
                .collect();
            for attr in &argument.attrs {
                let path = attr.path();
                if path.is_ident("cfg") || path.is_ident("cfg_attr") {
                    errors.at(attr, "an argument cannot be conditional, because both sides must know it: put `#[cfg]` on the method");
                } else if path.is_ident("rpc") {
                    errors.at(attr, "`#[rpc(..)]` is not allowed on an argument: set its field number with `#[tag(1)]`, and put other settings on the method");
                }
            }
            let (borrowed, owned) = types::borrowed(&argument.ty)
                .filter(|it| types::stream(&it.0).is_none())
                .unzip();
            if types::stream(&argument.ty).is_none() {
                types::check_sendable(
                    borrowed.as_ref().unwrap_or(&argument.ty),
                    "an argument",
                    errors,
                );
            }
            if let Some(ident) = ident {
                out.others.push(Argument {
                    ident,
                    ty: owned.unwrap_or_else(|| (*argument.ty).clone()),
                    borrowed,
                    tag,
                    attrs,
                });
            }
        }
        argument.attrs.retain(|attr| !belongs_to_field(attr));
        first = false;
    }
    out
}

/// Returns the owned type of a first argument `&T`, if `T` can be another name of `Context`.
pub(super) fn possible_alias(signature: &Signature) -> Option<Type> {
    let FnArg::Typed(first) = signature.inputs.iter().nth(1)? else {
        return None;
    };
    let is_possible = first.attrs.is_empty() && types::may_be_context(&first.ty);
    types::borrowed(&first.ty)
        .filter(|_| is_possible)
        .map(|it| it.1)
}

/// Returns whether the attribute belongs to the field of the request instead of the argument.
fn belongs_to_field(attr: &Attribute) -> bool {
    ["tag", "convert", "prost", "doc"]
        .iter()
        .any(|name| attr.path().is_ident(name))
        || attr::allows_difference(attr)
}

fn tag(argument: &PatType, errors: &Errors) -> Option<(u32, Attribute)> {
    let mut tags = argument
        .attrs
        .iter()
        .filter(|attr| attr.path().is_ident("tag"));
    let first = tags.next()?;
    if let Some(second) = tags.next() {
        errors.at(second, "an argument has only one tag: remove this one");
    }
    attr::tag(first, errors).map(|number| (number, first.clone()))
}

/// Returns the name of an argument, which is also the name of its field in the request.
fn name(argument: &PatType, has_body: bool, errors: &Errors) -> Option<Ident> {
    if let Pat::Ident(pat) = &*argument.pat
        && let Some(mutability) = &pat.mutability
        && !has_body
    {
        errors.at(
            mutability,
            "`mut` belongs to the implementation: remove it here",
        );
        return Some(pat.ident.clone());
    }
    let message = match &*argument.pat {
        Pat::Ident(pat) if pat.by_ref.is_some() || pat.subpat.is_some() => {
            "an argument must be a plain name, which also names its field in the request: write `name: Type`"
        }
        Pat::Ident(pat) => return Some(pat.ident.clone()),
        Pat::Wild(_) => {
            "an argument needs a name, which also names its field in the request: write `name: Type`"
        }
        _ => {
            "an argument must be a plain name, which also names its field in the request: write `name: Type`, and destructure the argument in the implementation"
        }
    };
    errors.at(&argument.pat, message);
    None
}

/// Returns whether the argument is the context. Reports a context whose type is not `&Context`.
fn is_context(argument: &PatType, errors: &Errors) -> bool {
    let (ty, message) = match types::peel(&argument.ty) {
        Type::Reference(reference) if reference.mutability.is_some() => (
            &*reference.elem,
            Some("the context is shared and cannot be mutable: write `&Context`"),
        ),
        Type::Reference(reference) if reference.lifetime.is_some() => (
            &*reference.elem,
            Some("the context needs no lifetime: write `&Context`"),
        ),
        Type::Reference(reference) => (&*reference.elem, None),
        ty => (
            ty,
            Some(
                "the context must be borrowed: write `cx: &Context` (a message type cannot be named `Context`)",
            ),
        ),
    };
    let is_context = types::named(ty, "Context").is_some();
    if is_context && let Some(message) = message {
        errors.at(&argument.ty, message);
    }
    is_context
}
