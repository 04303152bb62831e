//! Recognises containers in the types of fields. A macro cannot resolve types, so only names count. Messages have no type parameters, so a
//! type with the name of a container and with parameters is that container.

use syn::{Ident, Type};

use crate::types::{arguments, peel};

/// Type that can be a field but not a single value: `Option`, a map, or a `Vec` of anything except bytes.
pub(super) struct Container<'a> {
    pub(super) ident: &'a Ident,
    arguments: Vec<&'a Type>,
}

impl<'a> Container<'a> {
    pub(super) fn of(ty: &'a Type) -> Option<Self> {
        let Type::Path(path) = peel(ty) else {
            return None;
        };
        let last = path.path.segments.last()?;
        let arguments = arguments(last);
        let is_bytes = last.ident == "Vec"
            && matches!(arguments[..], [Type::Path(byte)] if byte.path.is_ident("u8"));
        let is_container = LISTS
            .iter()
            .chain(&["Option", "HashMap", "BTreeMap"])
            .any(|name| last.ident == name);
        (is_container && !is_bytes && !arguments.is_empty()).then_some(Self {
            ident: &last.ident,
            arguments,
        })
    }

    /// Returns the type arguments that are an `Option` or a map. Lists may be nested.
    pub(super) fn nested(&self) -> impl Iterator<Item = (&'a Type, Self)> {
        self.arguments
            .iter()
            .filter_map(|ty| Some((*ty, Self::of(ty)?)))
            .filter(|(_, inner)| LISTS.iter().all(|list| inner.ident != list))
    }
}

const LISTS: [&str; 4] = ["Vec", "VecDeque", "HashSet", "BTreeSet"];
