//! Reads the attributes of generated code.

use syn::{Attribute, Expr, Lit, Meta, Token, punctuated::Punctuated};

/// The settings in attributes such as `#[prost(optional, tag = "1")]`.
pub(crate) struct Settings(Vec<Meta>);

impl Settings {
    /// Collects the settings of all attributes whose path ends with `name`.
    pub(crate) fn of(attributes: &[Attribute], name: &str) -> Self {
        let lists = attributes
            .iter()
            .filter(|it| it.path().segments.last().is_some_and(|it| it.ident == name))
            .flat_map(|it| it.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated));
        Self(lists.flatten().collect())
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|it| it.path().is_ident(name))
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        let setting = self.0.iter().find(|it| it.path().is_ident(name))?;
        if let Expr::Lit(value) = &setting.require_name_value().ok()?.value
            && let Lit::Str(text) = &value.lit
        {
            return Some(text.value());
        }
        None
    }
}
