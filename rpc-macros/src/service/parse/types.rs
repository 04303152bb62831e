//! Recognises `Result`, `Streaming` and `&Context`, and types that cannot be sent. A macro cannot resolve types, so only the last name of a
//! path counts.

use syn::{
    PathSegment, Type, TypeImplTrait, TypePath, TypeReference,
    visit::{self, Visit},
};

use crate::{errors::Errors, service::model::Form, types::last};

pub(super) use crate::types::{arguments, named, peel};

/// Returns whether a whole request or response is a message or a field, according to the name of its type.
pub(super) fn form(ty: &Type) -> Form {
    if is_field(ty) {
        Form::Field
    } else if EITHER
        .iter()
        .chain(&CONTAINERS)
        .any(|name| named(ty, name).is_some())
    {
        Form::Either
    } else {
        Form::Message
    }
}

fn is_field(ty: &Type) -> bool {
    if let Type::Array(_) = peel(ty) {
        return true;
    }
    let bytes = named(ty, "Vec").map(arguments);
    let is_bytes = matches!(bytes.as_deref(), Some([item]) if named(item, "u8").is_some());
    let is_generic = |name| named(ty, name).is_some_and(|it| !arguments(it).is_empty());
    !is_bytes
        && (CONTAINERS.into_iter().any(is_generic)
            || FIELDS.iter().any(|name| named(ty, name).is_some()))
}

/// Types that cannot be messages if they have parameters. Schemas have messages with these names.
const CONTAINERS: [&str; 4] = ["Vec", "Option", "HashMap", "BTreeMap"];

/// Types of the language, which cannot be messages.
const FIELDS: [&str; 7] = ["i8", "i16", "u8", "u16", "usize", "isize", "char"];

/// Names of types without a message that messages can have as well, such as `prost_types::Duration`.
const EITHER: [&str; 19] = [
    "Arc",
    "VecDeque",
    "HashSet",
    "BTreeSet",
    "Duration",
    "SystemTime",
    "Timestamp",
    "DateTime",
    "Uuid",
    "IpAddr",
    "Ipv4Addr",
    "Ipv6Addr",
    "SocketAddr",
    "SocketAddrV4",
    "SocketAddrV6",
    "PathBuf",
    "EndpointId",
    "EndpointAddr",
    "PublicKey",
];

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

/// Returns the last segment of a return type that is `Result`, under any name.
pub(super) fn result(ty: &Type) -> Option<&PathSegment> {
    named(ty, "Result").or_else(|| unknown_generic(ty).filter(|_| stream(ty).is_none()))
}

/// Returns whether the type can be `&Context` under another name. The compiler checks this later.
pub(super) fn may_be_context(ty: &Type) -> bool {
    let Type::Reference(reference) = peel(ty) else {
        return false;
    };
    let is_plain = |last: &PathSegment| {
        let name = last.ident.to_string();
        last.arguments.is_none()
            && name.starts_with(char::is_uppercase)
            && !["String", "Path", "Self"].contains(&&*name)
    };
    reference.mutability.is_none()
        && reference.lifetime.is_none()
        && last(&reference.elem).is_some_and(is_plain)
}

/// Returns the last segment of a type that has type arguments and whose name is not known. Messages are not generic, so the type is probably
/// an alias.
fn unknown_generic(ty: &Type) -> Option<&PathSegment> {
    let last = last(ty).filter(|last| !arguments(last).is_empty())?;
    let mut known = FIELDS.iter().chain(&EITHER).chain(&GENERIC);
    known.all(|name| last.ident != name).then_some(last)
}

/// Common generic types that are neither `Result` nor `Streaming`.
const GENERIC: [&str; 18] = [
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
    "Postcard",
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
                format_args!("{what} cannot be borrowed, because it is sent over the network: write `{owned}`"),
            ),
            None => self.report(
                reference,
                format_args!("{what} cannot be borrowed, because it is sent over the network: write the owned type"),
            ),
        }
    }

    fn visit_lifetime(&mut self, lifetime: &'ast syn::Lifetime) {
        let what = self.what;
        self.report(
            lifetime,
            format_args!("{what} cannot be borrowed, because it is sent over the network: write an owned type"),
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
