//! Reads the names and arguments of types. A macro cannot resolve types, so only the last name of a path counts.

use syn::{
    GenericArgument, Ident, Path, PathArguments, PathSegment, Type, TypePath,
    visit::{self, Visit},
};

/// Removes parentheses around a type, and the invisible groups that `macro_rules!` adds.
pub(crate) fn peel(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => peel(&group.elem),
        Type::Paren(paren) => peel(&paren.elem),
        ty => ty,
    }
}

/// Returns the last segment of a path if its name is `name`.
pub(crate) fn named<'a>(ty: &'a Type, name: &str) -> Option<&'a PathSegment> {
    last(ty).filter(|last| last.ident == name)
}

/// Returns the last segment of a path.
pub(crate) fn last(ty: &Type) -> Option<&PathSegment> {
    match peel(ty) {
        Type::Path(TypePath { path, .. }) => path.segments.last(),
        _ => None,
    }
}

/// Returns the type arguments of a path segment.
pub(crate) fn arguments(segment: &PathSegment) -> Vec<&Type> {
    match &segment.arguments {
        PathArguments::AngleBracketed(arguments) => arguments
            .args
            .iter()
            .filter_map(|argument| match argument {
                GenericArgument::Type(ty) => Some(ty),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns whether a path in the type begins with a name that `is_wanted` accepts.
pub(crate) fn mentions(ty: &Type, is_wanted: impl Fn(&Ident) -> bool) -> bool {
    struct Search<F>(F, bool);

    impl<F: Fn(&Ident) -> bool> Visit<'_> for Search<F> {
        fn visit_path(&mut self, path: &Path) {
            self.1 |= path.segments.first().is_some_and(|it| self.0(&it.ident));
            visit::visit_path(self, path);
        }
    }

    let mut search = Search(is_wanted, false);
    search.visit_type(ty);
    search.1
}
