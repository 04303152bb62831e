//! Keeps fields with `debug_redact` out of `Debug`.
//!
//! prost copies a marker to each such field, and [`apply`] replaces the `Debug` of the marked types.
//! The names and types thus come from prost, whatever its settings are.

use prost_build::Config;
use protox::prost_reflect::{DescriptorPool, DynamicMessage, Kind, Value};
use syn::{Attribute, Expr, Ident, Item, ItemEnum, ItemStruct, Path, parse_quote};

use crate::{attributes::Settings, error::Error, options};

/// Tells prost to mark the redacted fields.
pub(crate) fn mark(pool: &DescriptorPool, prost: &mut Config) {
    for message in pool.all_messages() {
        for field in message.fields() {
            let options = field.options();
            if is_redacted(&options) || has_redacting_value(&options) {
                prost.field_attribute(options::prost_path(&field), format!("#[{MARKER}]"));
            }
        }
    }
}

/// Replaces the markers in the code of a package with implementations of `Debug`.
pub(crate) fn apply(code: String) -> Result<String, Error> {
    if !code.contains(MARKER) {
        return Ok(code);
    }
    let mut file = syn::parse_file(&code)
        .map_err(|error| Error(format!("the generated code is invalid: {error}")))?;
    rewrite(&mut file.items);
    // The parser drops the comment that identifies generated files.
    let header = code.lines().next().unwrap_or_default();
    Ok(format!("{header}\n{}", prettyplease::unparse(&file)))
}

fn is_redacted(options: &DynamicMessage) -> bool {
    options::standard(options, "debug_redact") == Some(Value::Bool(true))
}

/// Returns whether a custom option contains an enum value with `debug_redact`.
fn has_redacting_value(options: &DynamicMessage) -> bool {
    let fields = options.fields().map(|(it, value)| (it.kind(), value));
    let extensions = options.extensions().map(|(it, value)| (it.kind(), value));
    fields
        .chain(extensions)
        .any(|(kind, value)| redacts(&kind, value))
}

fn redacts(kind: &Kind, value: &Value) -> bool {
    match (kind, value) {
        (Kind::Enum(declared), Value::EnumNumber(number)) => declared
            .get_value(*number)
            .is_some_and(|it| is_redacted(&it.options())),
        (_, Value::List(values)) => values.iter().any(|it| redacts(kind, it)),
        (_, Value::Message(message)) => has_redacting_value(message),
        _ => false,
    }
}

fn rewrite(items: &mut Vec<Item>) {
    for mut item in std::mem::take(items) {
        let debug = match &mut item {
            Item::Struct(it) if it.fields.iter().flat_map(|it| &it.attrs).any(is_marker) => {
                message(it)
            }
            Item::Enum(it) if it.variants.iter().flat_map(|it| &it.attrs).any(is_marker) => {
                oneof(it)
            }
            Item::Mod(module) => {
                module.content.iter_mut().for_each(|(_, it)| rewrite(it));
                None
            }
            _ => None,
        };
        items.push(item);
        items.extend(debug);
    }
}

fn message(item: &mut ItemStruct) -> Option<Item> {
    let (mut labels, mut values) = (Vec::new(), Vec::new());
    for field in &mut item.fields {
        let name = field.ident.as_ref()?;
        labels.push(name.to_string());
        values.push(shown(&mut field.attrs, parse_quote!(self.#name)));
    }
    let label = item.ident.to_string();
    let body = parse_quote!(f.debug_struct(#label) #(.field(#labels, &#values))* .finish());
    implement(&item.ident, &mut item.attrs, &body)
}

fn oneof(item: &mut ItemEnum) -> Option<Item> {
    let arms = item.variants.iter_mut().map(|variant| {
        let (name, label) = (&variant.ident, variant.ident.to_string());
        let value = shown(&mut variant.attrs, parse_quote!(*value));
        quote::quote!(Self::#name(value) => f.debug_tuple(#label).field(&#value).finish())
    });
    let body = parse_quote!(match self { #(#arms,)* });
    implement(&item.ident, &mut item.attrs, &body)
}

/// Returns `None` if the program has chosen `skip_debug`, and so has its own implementation.
fn implement(name: &Ident, attributes: &mut Vec<Attribute>, body: &Expr) -> Option<Item> {
    if Settings::of(attributes, "prost").has("skip_debug") {
        return None;
    }
    attributes.push(parse_quote!(#[prost(skip_debug)]));
    Some(parse_quote! {
        #[allow(deprecated, unused_variables, clippy::all)]
        impl ::core::fmt::Debug for #name {
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                #body
            }
        }
    })
}

/// Removes the marker of a field, and returns the value to print. Enums appear by name, as in prost.
fn shown(attributes: &mut Vec<Attribute>, value: Expr) -> Expr {
    if attributes.extract_if(.., |it| is_marker(it)).count() > 0 {
        return parse_quote!(::core::format_args!("[REDACTED]"));
    }
    let settings = Settings::of(attributes, "prost");
    let map = ["map", "btree_map"].iter().find_map(|it| settings.text(it));
    let path = match &map {
        // The setting has the form `string, enumeration(Size)`.
        Some(types) => types.split(['(', ')']).nth(1).map(str::to_owned),
        None => settings.text("enumeration"),
    };
    let Some(path) = path.and_then(|it| syn::parse_str::<Path>(&it).ok()) else {
        return value;
    };
    let named: Expr = if map.is_some() {
        parse_quote!(#value.iter().map(|it| (it.0, name(it.1))).collect::<::std::collections::BTreeMap<_, _>>())
    } else if settings.has("repeated") {
        parse_quote!(#value.iter().map(name).collect::<::std::vec::Vec<_>>())
    } else if settings.has("optional") {
        parse_quote!(#value.as_ref().map(name))
    } else {
        parse_quote!(name(&#value))
    };
    parse_quote!({
        fn name(number: &i32) -> ::std::boxed::Box<dyn ::core::fmt::Debug> {
            match <#path as ::core::convert::TryFrom<i32>>::try_from(*number) {
                ::core::result::Result::Ok(known) => ::std::boxed::Box::new(known),
                _ => ::std::boxed::Box::new(*number),
            }
        }
        #named
    })
}

fn is_marker(attribute: &Attribute) -> bool {
    attribute.path().is_ident(MARKER)
}

const MARKER: &str = "blixard_debug_redact";
