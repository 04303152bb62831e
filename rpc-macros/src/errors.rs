//! [`Errors`]: collects the mistakes in an item, so that the macro reports all of them at once.

use std::{cell::RefCell, fmt::Display};

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};

/// Mistakes that were found so far.
#[derive(Default)]
pub(crate) struct Errors {
    mistakes: RefCell<Vec<syn::Error>>,
    /// First syntax error in the item.
    syntax: RefCell<Option<syn::Error>>,
}

impl Errors {
    /// Adds a mistake on the span of `tokens`.
    pub(crate) fn at(&self, tokens: impl ToTokens, message: impl Display) {
        self.push(syn::Error::new_spanned(tokens, message));
    }

    /// Adds an error of the parser.
    pub(crate) fn push(&self, error: syn::Error) {
        self.mistakes.borrow_mut().push(error);
    }

    /// Adds a syntax error in the item. The compiler has reported it already, because it parses an item before it calls the macro.
    pub(crate) fn syntax(&self, error: syn::Error) {
        self.syntax.borrow_mut().get_or_insert(error);
    }

    pub(crate) fn first(&self) -> Option<syn::Error> {
        self.mistakes.borrow().first().cloned()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn len(&self) -> usize {
        self.mistakes.borrow().len() + usize::from(self.syntax.borrow().is_some())
    }

    /// Returns `tokens`, followed by one `compile_error!` for each mistake. Without mistakes, the syntax error follows.
    pub(crate) fn with(self, tokens: TokenStream) -> TokenStream {
        let mistakes = self.mistakes.into_inner();
        let syntax = self.syntax.into_inner().filter(|_| mistakes.is_empty());
        let syntax = syntax.map(|error| unparsed(&error));
        let mistakes = mistakes.into_iter().map(|error| error.into_compile_error());
        quote!(#tokens #(#mistakes)* #syntax)
    }
}

/// Generates code that fails only if the compiler has found no error itself. The item then has syntax that the compiler knows and this macro
/// does not.
pub(crate) fn unparsed(error: &syn::Error) -> TokenStream {
    let message = format!("the macro cannot parse this item: {error}");
    quote!(::blixard_rpc::__unparsed!(#message);)
}
