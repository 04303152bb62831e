//! Parses a [`Service`] from the syntax of the trait. `method` parses its methods.

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{GenericParam, TypeParamBound, ext::IdentExt};

use crate::{
    attr,
    errors::Errors,
    name::invalid_name,
    service::{
        model::{self, Service},
        raw::{RawItem, RawTrait},
    },
};

/// Parses a service. Reports invalid methods and leaves them out.
pub(crate) fn service(
    input: &RawTrait,
    settings: TokenStream,
    suffix: String,
    errors: &Errors,
) -> Service {
    let before = errors.len();
    let settings = attr::service_settings(settings, errors);
    let rust_name = input.ident.unraw().to_string();
    // If the name in the settings is invalid, that mistake was reported already.
    let derived = settings.name.is_none() && errors.len() == before;
    if derived && let Some(message) = invalid_name(&input.ident, &rust_name, Some(NAME_ATTRIBUTE)) {
        errors.at(&input.ident, message);
    }
    check_trait(input, errors);
    let methods = input
        .items
        .iter()
        .filter_map(|item| match item {
            RawItem::Method(raw) => super::method::method(raw, errors),
            RawItem::Other(item) => {
                refuse_item(item, errors);
                None
            }
            RawItem::Unfinished(_) => None,
        })
        .collect::<Vec<_>>();
    let name = settings.name.unwrap_or(rust_name);
    Service {
        attrs: input.attrs.clone(),
        docs: attr::docs(&input.attrs),
        vis: input.vis.clone(),
        ident: input.ident.clone(),
        prefix: settings.prefix.unwrap_or_else(|| input.ident.clone()),
        suffix,
        full_name: match settings.package {
            Some(package) => format!("{package}.{name}"),
            None => name,
        },
        file_descriptor_set: settings.file_descriptor_set,
        serde: settings.serde,
        methods,
    }
}

/// Checks everything before the braces of the trait.
fn check_trait(input: &RawTrait, errors: &Errors) {
    for attr in &input.attrs {
        if attr.path().is_ident("rpc") {
            errors.at(
                attr,
                "`#[rpc(..)]` belongs on a method: write the settings of the service in `#[iroh_service(..)]`",
            );
        }
    }
    if !input.modifiers.is_empty() {
        errors.at(
            &input.modifiers,
            format_args!("a service is a plain trait: remove `{}`", input.modifiers),
        );
    }
    if let Some(first) = input.generics.params.first() {
        let hint = match first {
            GenericParam::Lifetime(_) => "use owned data",
            _ => "write concrete types, or declare one service for each type",
        };
        errors.at(
            &input.generics.params,
            format_args!(
                "a service cannot be generic, because its name identifies one schema: {hint}"
            ),
        );
    }
    if let Some(clause) = &input.generics.where_clause {
        errors.at(
            clause,
            "a service cannot have a where clause: write the bound where the trait is used",
        );
    }
    for bound in &input.supertraits {
        let implied = match bound {
            TypeParamBound::Lifetime(lifetime) => lifetime.ident == "static",
            TypeParamBound::Trait(bound) => bound
                .path
                .segments
                .last()
                .is_some_and(|last| last.ident == "Send" || last.ident == "Sync"),
            _ => false,
        };
        if !implied {
            errors.at(
                bound,
                format_args!(
                    "`{}` also implements the trait, but cannot satisfy this bound: remove the bound, and write it where the trait is used (`Send`, `Sync` and `'static` are implied)",
                    model::client(&input.ident)
                ),
            );
        }
    }
}

/// Reports an item that is not a method.
fn refuse_item(item: &syn::TraitItem, errors: &Errors) {
    match item {
        syn::TraitItem::Type(item) => errors.at(
            item.to_token_stream(),
            format_args!(
                "a service has only methods, and `{}` could be a different type on each side: write the type that is sent",
                item.ident
            ),
        ),
        syn::TraitItem::Const(item) => errors.at(
            item.to_token_stream(),
            "a service has only methods: declare the constant outside of the trait",
        ),
        syn::TraitItem::Macro(item) => errors.at(
            item.to_token_stream(),
            "a service has only methods, and macros in the trait are not expanded: write out the methods",
        ),
        _ => errors.at(item, "a service has only methods, like `async fn greet(&self, name: String) -> blixard_rpc::Result<String>;`"),
    }
}

/// Attribute that sets the name of a service on the wire.
const NAME_ATTRIBUTE: &str = r#"#[iroh_service(name = "..")]"#;
