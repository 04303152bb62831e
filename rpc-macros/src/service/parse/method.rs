//! Parses a [`Method`] from its syntax. Each mistake is reported once, on the smallest span, with the correct form.

use syn::{Attribute, GenericParam, ReceiverKind, ReturnType, Safety, Signature, Type, Visibility};

use super::{
    arguments::{arguments, possible_alias},
    request::request,
    types,
};
use crate::{
    attr::{self, MethodSettings},
    errors::Errors,
    name::invalid_name,
    service::{
        model::{self, Method, Response},
        raw::RawMethod,
    },
};

/// Parses a method. Returns `None` if the method contains a mistake.
pub(super) fn method(raw: &RawMethod, errors: &Errors) -> Option<Method> {
    let Some(alias) = possible_alias(&raw.signature) else {
        return reading(raw, false, errors);
    };
    let (of_context, of_data) = (Errors::default(), Errors::default());
    match (
        reading(raw, true, &of_context),
        reading(raw, false, &of_data),
    ) {
        (Some(mut method), Some(mut data)) => {
            data.unless_context = Some(alias);
            method.as_data = Some(Box::new(data));
            Some(method)
        }
        (Some(method), None) => Some(Method {
            if_not_context: of_data.first().map(|it| (alias, it)),
            ..method
        }),
        _ => reading(raw, of_context.len() < of_data.len(), errors),
    }
}

/// Parses a method. With `has_alias`, its first argument is the context under another name.
fn reading(raw: &RawMethod, has_alias: bool, errors: &Errors) -> Option<Method> {
    let before = errors.len();
    attributes(&raw.attrs, errors);
    if !matches!(raw.vis, Visibility::Inherited) {
        errors.at(
            &raw.vis,
            "a method is always as visible as its trait: remove the visibility",
        );
    }
    let settings = attr::method_settings(
        raw.attrs.iter().filter(|attr| attr.path().is_ident("rpc")),
        errors,
    );
    let derived = model::wire_name(&raw.signature.ident);
    // If the name in the settings is invalid, that mistake was reported already.
    if settings.name.is_none()
        && errors.len() == before
        && let Some(message) = invalid_name(&raw.signature.ident, &derived, Some(NAME_ATTRIBUTE))
    {
        errors.at(&raw.signature.ident, message);
    }
    let mut signature = raw.signature.clone();
    qualifiers(&signature, errors);
    receiver(&signature, errors);
    let arguments = arguments(&mut signature, raw.body.is_some(), has_alias, errors);
    let response = response(&signature, &settings, errors);
    let request = request(arguments.others, &settings, errors);
    if errors.len() > before {
        return None;
    }
    Some(Method {
        attrs: without(&raw.attrs, "rpc"),
        cfgs: raw
            .attrs
            .iter()
            .filter(|attr| attr.path().is_ident("cfg"))
            .cloned()
            .collect(),
        docs: attr::docs(&raw.attrs),
        name: match &settings.name {
            Some((name, _)) => name.clone(),
            None => derived,
        },
        signature,
        body: raw.body.clone(),
        context: arguments.context,
        request: request?,
        response: response?,
        settings,
        as_data: None,
        unless_context: None,
        if_not_context: None,
    })
}

fn without(attrs: &[Attribute], name: &str) -> Vec<Attribute> {
    attrs
        .iter()
        .filter(|attr| !attr.path().is_ident(name))
        .cloned()
        .collect()
}

fn attributes(attrs: &[Attribute], errors: &Errors) {
    for attr in attrs {
        if let Some(hidden) = attr::in_cfg_attr(attr) {
            errors.at(
                &hidden,
                format_args!("the macro cannot evaluate `#[cfg_attr(.., {hidden}(..))]`: write `#[{hidden}(..)]`, on two alternative methods if necessary"),
            );
        }
    }
}

fn qualifiers(signature: &Signature, errors: &Errors) {
    if let Some(constness) = &signature.constness {
        errors.at(constness, "a method cannot be `const`: remove the keyword");
    }
    if let Safety::Unsafe(token) = &signature.safety {
        errors.at(
            token,
            "a method cannot be `unsafe`, because the caller may be on another machine: remove the keyword",
        );
    }
    if let Some(abi) = &signature.abi {
        errors.at(abi, "a method cannot have an ABI: remove `extern`");
    }
    if signature.asyncness.is_none() {
        errors.at(
            signature.fn_token,
            format_args!(
                "a method must be async, because a call waits for its response: write `async fn {}`, with a `Result` and not a future as its return type",
                signature.ident
            ),
        );
    }
    let generics = &signature.generics.params;
    if generics
        .iter()
        .any(|parameter| !matches!(parameter, GenericParam::Lifetime(_)))
    {
        errors.at(
            generics,
            "a method cannot be generic, because both sides must know the types that are sent: write concrete types",
        );
    } else if !generics.is_empty() {
        errors.at(
            generics,
            "a method needs no lifetimes, because its result borrows nothing: remove them",
        );
    }
    if let Some(clause) = &signature.generics.where_clause {
        errors.at(
            clause,
            "a method cannot have a where clause, because it is not generic: remove the clause",
        );
    }
    if let Some(variadic) = &signature.variadic {
        errors.at(
            variadic,
            "a method has a fixed number of arguments: take a `Vec<T>` or a `Streaming<T>`",
        );
    }
}

fn receiver(signature: &Signature, errors: &Errors) {
    let Some(receiver) = signature.receiver() else {
        errors.at(
            &signature.ident,
            "a method is called on a running service: write `&self` as the first argument",
        );
        return;
    };
    let message = match &receiver.kind {
        ReceiverKind::Reference(_, None, None) => return,
        ReceiverKind::Reference(_, _, Some(_)) => {
            "calls run concurrently and share the service: write `&self`, and keep mutable state in a `Mutex`, an atomic or a channel"
        }
        // The lifetime parameters of the method were reported already.
        ReceiverKind::Reference(_, Some(_), None) if !signature.generics.params.is_empty() => {
            return;
        }
        ReceiverKind::Reference(_, Some(_), None) => {
            "the lifetime of `self` is not needed: write `&self`"
        }
        ReceiverKind::Value => "a service outlives its calls: write `&self`",
        _ => "calls share the service: write `&self`",
    };
    errors.at(receiver, message);
}

/// Parses the return type.
fn response(signature: &Signature, settings: &MethodSettings, errors: &Errors) -> Option<Response> {
    let ty = match &signature.output {
        ReturnType::Default => None,
        ReturnType::Type(_, ty) if types::is_unit(ty) => None,
        ReturnType::Type(_, ty) => Some(&**ty),
    };
    match (ty, &settings.oneway) {
        (None, Some(_)) => Some(Response::Nothing),
        (Some(ty), Some(_)) => {
            errors.at(
                ty,
                "a one-way call has no response: remove the return type, or remove `oneway`",
            );
            None
        }
        (None, None) => {
            let message = "a call can fail: write `-> blixard_rpc::Result<()>`, or `#[rpc(oneway)]` if the caller does not wait for the result";
            match &signature.output {
                ReturnType::Default => errors.at(&signature.ident, message),
                ReturnType::Type(_, ty) => errors.at(ty, message),
            }
            None
        }
        (Some(ty), None) => result(ty, signature.asyncness.is_some(), errors),
    }
}

/// Returns the response for the return type `Result<T, E>`.
fn result(ty: &Type, is_async: bool, errors: &Errors) -> Option<Response> {
    let Some(segment) = types::result(ty) else {
        // A missing `async` was reported already. Without `async`, the return type may be a future instead of the response.
        if is_async {
            let answer = match types::peel(ty) {
                Type::ImplTrait(_) => "Streaming<T>".to_owned(),
                Type::Reference(reference) => types::owned(&reference.elem)
                    .unwrap_or_else(|| types::formatted(&reference.elem)),
                ty => types::formatted(ty),
            };
            errors.at(
                ty,
                format_args!("a call can fail: write `blixard_rpc::Result<{answer}>`, or `Result<{answer}, E>` with your own error type"),
            );
        }
        return None;
    };
    let Some(&answer) = types::arguments(segment).first() else {
        return Some(Response::Alias(ty.clone()));
    };
    if types::stream(answer).is_some() {
        return types::item(answer, errors).map(Response::Stream);
    }
    types::check_sendable(answer, "a result", errors);
    Some(if segment.ident == "Result" {
        Response::Message(answer.clone())
    } else {
        Response::Alias(ty.clone())
    })
}

/// Attribute that sets the name of a method on the wire.
const NAME_ATTRIBUTE: &str = r#"#[rpc(name = "..")]"#;
