//! Recognises `Result`, `Streaming` and `&Context`, and types that cannot be sent. A macro cannot resolve types, so only the last name of a
//! path counts.

use syn::{
    PathSegment, Type, TypeImplTrait, TypePath, TypeReference, TypeSlice, parse_quote_spanned,
    spanned::Spanned as _,
    visit::{self, Visit},
};

use crate::{errors::Errors, types::last};

pub(super) use crate::types::{arguments, named, peel};

/// Returns whether the type is written as a list, a map or an `Option`.
pub(super) fn is_container(ty: &Type) -> bool {
    let is_generic = |name| named(ty, name).is_some_and(|it| !arguments(it).is_empty());
    ["Vec", "Option", "HashMap", "BTreeMap"]
        .into_iter()
        .any(is_generic)
}

/// Returns `T` of an argument `&T`, and the type in which the server receives the argument.
pub(super) fn borrowed(ty: &Type) -> Option<(Type, Type)> {
    let Type::Reference(TypeReference {
        lifetime: None,
        mutability: None,
        elem,
        ..
    }) = peel(ty)
    else {
        return None;
    };
    let span = elem.span();
    let owned = match peel(elem) {
        Type::Slice(TypeSlice { elem, .. }) => parse_quote_spanned!(span=> ::std::vec::Vec<#elem>),
        // The name may stand for a type without a size.
        _ if last(elem).is_some_and(|it| it.arguments.is_none()) => {
            let by = crate::span::at(span, quote::quote!(::blixard_rpc::codegen::Borrowed));
            parse_quote_spanned!(span=> <#elem as #by>::Owned)
        }
        _ => (**elem).clone(),
    };
    Some(((**elem).clone(), owned))
}

/// Returns `T` of `Streaming<T, E>`. Returns `Some(None)` if the type is a stream without `T`, and `None` if it is not a stream.
pub(super) fn stream(ty: &Type) -> Option<Option<&Type>> {
    let renamed = || {
        unknown_generic(ty).filter(|last| {
            let name = last.ident.to_string();
            name.ends_with("Stream") || name.ends_with("Streaming")
        })
    };
    let segment = named(ty, "Streaming").or_else(renamed)?;
    Some(arguments(segment).first().copied())
}

/// Returns the last segment of a return type that may be `Result`, under any name.
pub(super) fn result(ty: &Type) -> Option<&PathSegment> {
    let may_be_alias = |last: &&PathSegment| {
        let is_plain =
            last.ident == "String" || last.ident.to_string().starts_with(char::is_lowercase);
        unknown_generic(ty).is_some() || last.arguments.is_none() && !is_plain
    };
    last(ty)
        .filter(may_be_alias)
        .filter(|_| stream(ty).is_none() && !is_container(ty))
}

/// Returns whether the type can be `&Context` under another name.
pub(super) fn may_be_context(ty: &Type) -> bool {
    let Type::Reference(reference) = peel(ty) else {
        return false;
    };
    let is_plain = |last: &PathSegment| {
        let name = last.ident.to_string();
        last.arguments.is_none()
            && name.starts_with(char::is_uppercase)
            && !["Context", "String", "Path", "Self"].contains(&&*name)
    };
    reference.mutability.is_none()
        && reference.lifetime.is_none()
        && last(&reference.elem).is_some_and(is_plain)
}

/// Returns the last segment of a type that has type arguments and whose name is not known. It may be an alias.
fn unknown_generic(ty: &Type) -> Option<&PathSegment> {
    let last = last(ty).filter(|last| !arguments(last).is_empty())?;
    let mut known = GENERIC.iter();
    known.all(|name| last.ident != name).then_some(last)
}

/// Common generic types that are neither `Result` nor `Streaming`.
const GENERIC: [&str; 17] = [
    "Rc",
    "Cow",
    "Range",
    "Receiver",
    "IndexMap",
    "Arc",
    "Box",
    "Pin",
    "HashSet",
    "BTreeSet",
    "VecDeque",
    "Json",
    "Response",
    "BoxFuture",
    "BoxStream",
    "ReceiverStream",
    "UnboundedReceiverStream",
];

/// Returns `T` of `Streaming<T>`. Reports an error if `T` is missing or cannot be sent.
pub(super) fn item(ty: &Type, errors: &Errors) -> Option<Type> {
    match stream(ty)? {
        Some(item) => {
            check_sendable(item, "an item", errors);
            Some(item.clone())
        }
        None => {
            errors.at(
                ty,
                "the item type of the stream is missing: write `Streaming<T>`",
            );
            None
        }
    }
}

pub(super) fn is_unit(ty: &Type) -> bool {
    matches!(peel(ty), Type::Tuple(tuple) if tuple.elems.is_empty())
}

/// Reports the first part of a type that cannot be sent over the network.
pub(super) fn check_sendable(ty: &Type, what: &str, errors: &Errors) {
    let mut visitor = SendableCheck {
        what,
        errors,
        done: false,
    };
    visitor.visit_type(ty);
}

struct SendableCheck<'a> {
    what: &'a str,
    errors: &'a Errors,
    done: bool,
}

impl SendableCheck<'_> {
    fn report(&mut self, tokens: impl quote::ToTokens, message: std::fmt::Arguments<'_>) {
        if !self.done {
            self.errors.at(tokens, message);
            self.done = true;
        }
    }
}

impl<'ast> Visit<'ast> for SendableCheck<'_> {
    fn visit_type_reference(&mut self, reference: &'ast TypeReference) {
        let what = self.what;
        match owned(&reference.elem) {
            Some(owned) => self.report(
                reference,
                format_args!("{what} cannot have this reference, because only a whole argument can be borrowed, without `mut` or a lifetime: write `{owned}`"),
            ),
            None => self.report(
                reference,
                format_args!("{what} cannot have this reference, because only a whole argument can be borrowed, without `mut` or a lifetime: write the owned type"),
            ),
        }
    }

    fn visit_lifetime(&mut self, lifetime: &'ast syn::Lifetime) {
        if lifetime.ident == "static" {
            return;
        }
        let what = self.what;
        self.report(
            lifetime,
            format_args!(
                "{what} must own its data, because it is sent over the network: write `'static`"
            ),
        );
    }

    fn visit_type_impl_trait(&mut self, ty: &'ast TypeImplTrait) {
        let what = self.what;
        self.report(
            ty,
            format_args!("{what} needs one concrete type, so that both sides know its encoding: write the type (a stream is `Streaming<T>`)"),
        );
    }

    fn visit_type_path(&mut self, ty: &'ast TypePath) {
        let what = self.what;
        if ty
            .path
            .segments
            .first()
            .is_some_and(|first| first.ident == "Self")
        {
            self.report(
                ty,
                format_args!("{what} cannot be `Self`, which is a different type on each side: write a message type"),
            );
        } else if ty
            .path
            .segments
            .last()
            .is_some_and(|last| last.ident == "Streaming")
        {
            self.report(
                ty,
                format_args!("{what} cannot contain a stream: `Streaming<T>` must be the whole argument or the whole result"),
            );
        } else {
            visit::visit_type_path(self, ty);
        }
    }
}

/// Returns the owned type to suggest instead of a reference to `ty`.
pub(super) fn owned(ty: &Type) -> Option<String> {
    match peel(ty) {
        Type::Path(path) => {
            let segment = path.path.segments.last()?;
            Some(match segment.ident.to_string().as_str() {
                "str" => "String".to_owned(),
                "Path" => "PathBuf".to_owned(),
                _ => formatted(ty),
            })
        }
        Type::Slice(slice) => Some(format!("Vec<{}>", formatted(&slice.elem))),
        Type::Tuple(_) | Type::Array(_) => Some(formatted(ty)),
        _ => None,
    }
}

/// Formats a type with the usual spacing.
pub(super) fn formatted(ty: &Type) -> String {
    let mut out = String::new();
    for token in quote::quote!(#ty).to_string().split(' ') {
        let glued = out.is_empty()
            || out.ends_with(['<', ':', '(', '[', '&'])
            || token.starts_with(['<', '>', ':', ',', ')', ']', ';']);
        if !glued {
            out.push(' ');
        }
        out.push_str(token);
    }
    out
}
