//! Settings of services, methods, errors and variants of errors. An unknown setting is reported with the list of valid settings.

use std::time::Duration;

use proc_macro2::TokenStream;
use syn::{Attribute, Ident, LitStr};

use super::{
    list::{merged, settings},
    value::{bytes, code, deadline, or_report, package, priority, wire_name},
};
use crate::errors::Errors;

/// Settings in `#[iroh_service(..)]`.
#[derive(Default)]
pub(crate) struct ServiceSettings {
    pub(crate) package: Option<String>,
    pub(crate) name: Option<String>,
    pub(crate) prefix: Option<Ident>,
    pub(crate) file_descriptor_set: Option<TokenStream>,
    pub(crate) serde: bool,
}

/// Settings in `#[rpc(..)]` on a method.
#[derive(Default)]
pub(crate) struct MethodSettings {
    /// Name on the wire, and the key that sets the name.
    pub(crate) name: Option<(String, Ident)>,
    pub(crate) idempotent: bool,
    pub(crate) inline: bool,
    /// Key that declares the method free of side effects.
    pub(crate) no_side_effects: Option<Ident>,
    /// Key that marks the method as one-way.
    pub(crate) oneway: Option<Ident>,
    /// Key that lets the handlers of a one-way method overlap.
    pub(crate) concurrent: Option<Ident>,
    pub(crate) deadline: Option<Duration>,
    /// Variant of `Priority`.
    pub(crate) priority: Option<Ident>,
    pub(crate) max_message_bytes: Option<usize>,
}

/// Parses the settings of `#[iroh_service(..)]`.
pub(crate) fn service_settings(tokens: TokenStream, errors: &Errors) -> ServiceSettings {
    let mut out = ServiceSettings::default();
    for setting in settings(tokens, SERVICE_EXAMPLE, errors) {
        if setting.is("package") {
            out.package = package(&setting, errors);
        } else if setting.is("name") {
            out.name = wire_name(&setting, "Greeter", errors);
        } else if setting.is("prefix") {
            if let Some(text) = setting.text("GreeterApi", errors) {
                let invalid = |_| {
                    r#"a prefix begins the names of types: write `prefix = "GreeterApi"`"#
                        .to_owned()
                };
                out.prefix = or_report(&text, text.parse().map_err(invalid), errors);
            }
        } else if setting.is("file_descriptor_set") {
            out.file_descriptor_set = setting.expression("pb::FILE_DESCRIPTOR_SET", errors);
        } else if setting.is("serde") {
            out.serde = setting.flag(errors);
        } else if setting.is("crate") {
            // `Runtime` reads the value.
            setting.expression("facade::rpc", errors);
        } else {
            setting.unknown("service setting", SERVICE_KEYS, errors);
        }
    }
    out
}

/// Parses the settings in the `#[rpc(..)]` attributes of a method.
pub(crate) fn method_settings<'a>(
    attrs: impl Iterator<Item = &'a Attribute>,
    errors: &Errors,
) -> MethodSettings {
    let mut out = MethodSettings::default();
    let tokens = merged(attrs, METHOD_EXAMPLE, errors);
    for setting in settings(tokens, METHOD_EXAMPLE, errors) {
        if setting.is("name") {
            out.name = wire_name(&setting, "Greet", errors).map(|name| (name, setting.key));
        } else if setting.is("idempotent") {
            out.idempotent = setting.flag(errors);
        } else if setting.is("no_side_effects") {
            out.no_side_effects = setting.flag(errors).then_some(setting.key);
        } else if setting.is("inline") {
            out.inline = setting.flag(errors);
        } else if setting.is("oneway") {
            out.oneway = setting.flag(errors).then_some(setting.key);
        } else if setting.is("concurrent") {
            out.concurrent = setting.flag(errors).then_some(setting.key);
        } else if setting.is("deadline") {
            if let Some(text) = setting.text("5s", errors) {
                out.deadline = or_report(&text, deadline(&text.value()), errors);
            }
        } else if setting.is("priority") {
            if let Some(text) = setting.text("high", errors) {
                out.priority = or_report(&text, priority(&text), errors);
            }
        } else if setting.is("max_message") {
            if let Some(text) = setting.text("1MiB", errors) {
                out.max_message_bytes = or_report(&text, bytes(&text.value()), errors);
            }
        } else {
            setting.unknown("method setting", METHOD_KEYS, errors);
        }
    }
    if let Some(key) = out.no_side_effects.take_if(|_| out.oneway.is_some()) {
        errors.at(
            key,
            "a one-way method has only side effects: remove `no_side_effects`",
        );
    }
    if let Some(key) = out.concurrent.take_if(|_| out.oneway.is_none()) {
        errors.at(
            key,
            "only one-way handlers wait for each other: remove `concurrent`, or add `oneway`",
        );
    }
    out
}

/// Parses the `#[rpc(..)]` attributes of an error enum, and returns its package.
pub(crate) fn error_settings<'a>(
    attrs: impl Iterator<Item = &'a Attribute>,
    errors: &Errors,
) -> Option<String> {
    let mut out = None;
    let tokens = merged(attrs, ERROR_EXAMPLE, errors);
    for setting in settings(tokens, ERROR_EXAMPLE, errors) {
        if setting.is("package") {
            out = package(&setting, errors);
        } else if setting.is("crate") {
            setting.expression("facade::rpc", errors);
        } else {
            setting.unknown("error setting", ERROR_KEYS, errors);
        }
    }
    out
}

/// Settings in `#[rpc(..)]` on a variant of an error.
#[derive(Default)]
pub(crate) struct VariantSettings {
    /// Variant of `Code`.
    pub(crate) code: Option<Ident>,
    pub(crate) message: Option<LitStr>,
    /// Key that marks the variant for all other statuses.
    pub(crate) status: Option<Ident>,
    /// Key and types of the errors that `?` converts into that variant.
    pub(crate) from: Option<(Ident, Vec<syn::Type>)>,
}

/// Parses the settings in the `#[rpc(..)]` attributes of a variant of an error.
pub(crate) fn variant_settings<'a>(
    attrs: impl Iterator<Item = &'a Attribute>,
    errors: &Errors,
) -> VariantSettings {
    let mut out = VariantSettings::default();
    let tokens = merged(attrs, VARIANT_EXAMPLE, errors);
    for setting in settings(tokens, VARIANT_EXAMPLE, errors) {
        if setting.is("code") {
            if let Some(text) = setting.text("NOT_FOUND", errors) {
                out.code = or_report(&text, code(&text), errors);
            }
        } else if setting.is("message") {
            out.message = setting.text("no account {id}", errors);
        } else if setting.is("status") {
            out.status = setting.flag(errors).then_some(setting.key);
        } else if setting.is("from") {
            out.from = setting
                .types("std::io::Error", errors)
                .map(|types| (setting.key, types));
        } else {
            setting.unknown("variant setting", VARIANT_KEYS, errors);
        }
    }
    out
}

const SERVICE_KEYS: &[&str] = &[
    "package",
    "name",
    "prefix",
    "file_descriptor_set",
    "serde",
    "crate",
];

const SERVICE_EXAMPLE: &str = r#"package = "demo.v1", name = "Greeter""#;

const METHOD_KEYS: &[&str] = &[
    "name",
    "idempotent",
    "no_side_effects",
    "oneway",
    "concurrent",
    "deadline",
    "priority",
    "max_message",
    "inline",
];

const METHOD_EXAMPLE: &str = r#"idempotent, deadline = "5s""#;

const ERROR_KEYS: &[&str] = &["package", "crate"];

const ERROR_EXAMPLE: &str = r#"package = "bank.v1""#;

const VARIANT_KEYS: &[&str] = &["code", "message", "status", "from"];

const VARIANT_EXAMPLE: &str = r#"code = "NOT_FOUND", message = "no account {id}""#;
