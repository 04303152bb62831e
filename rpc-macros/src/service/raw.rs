//! The trait as the user wrote it, which may contain mistakes.

use proc_macro2::{Group, TokenStream};
use syn::{Attribute, Ident, Signature, Visibility};

/// Trait as the user wrote it. `parse` validates it, and `expand::fallback` generates stubs from it after a mistake.
pub(crate) struct RawTrait {
    pub(crate) attrs: Vec<Attribute>,
    pub(crate) vis: Visibility,
    /// Keywords between the visibility and `trait`, such as `unsafe`.
    pub(crate) modifiers: TokenStream,
    pub(crate) ident: Ident,
    pub(crate) generics: syn::Generics,
    pub(crate) supertraits: Vec<syn::TypeParamBound>,
    pub(crate) items: Vec<RawItem>,
}

/// Item of a trait as the user wrote it.
pub(crate) enum RawItem {
    Method(Box<RawMethod>),
    /// Item that is not a method.
    Other(Box<syn::TraitItem>),
    /// Method with a syntax error, which was reported. The user may still be typing.
    Unfinished(Box<UnfinishedMethod>),
}

/// Method as the user wrote it.
pub(crate) struct RawMethod {
    pub(crate) attrs: Vec<Attribute>,
    pub(crate) vis: Visibility,
    pub(crate) signature: Signature,
    pub(crate) body: Option<Group>,
}

/// Readable parts of a method with a syntax error.
pub(crate) struct UnfinishedMethod {
    pub(crate) attrs: Vec<Attribute>,
    pub(crate) is_async: bool,
    pub(crate) ident: Ident,
    pub(crate) generics: syn::Generics,
    /// Parentheses with their content, which may be invalid.
    pub(crate) arguments: Group,
    pub(crate) output: syn::Type,
    pub(crate) body: Option<Group>,
}
