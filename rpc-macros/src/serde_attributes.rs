//! Compile errors for a type whose own traits of serde disagree with what calls do.
//!
//! Calls do not use these traits for the type itself, so an attribute that hides, converts or checks a value would be ignored. Calls do use
//! them where the type is a part of a serde value, so `#[not_sent]` would be ignored there. The derives run these checks, because the compiler
//! has evaluated `#[cfg_attr]` by then, and has kept the attributes above `#[message]`.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::{
    Attribute, Data, DeriveInput, Expr, Field, Fields, Lit, Meta, Token, Type, Variant,
    ext::IdentExt as _, parse_quote, punctuated::Punctuated, spanned::Spanned,
};

use crate::{types::named, way};

/// The origin of a type's `Serialize`, if the type has that trait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Serializer {
    /// `#[message]` implements the trait.
    Generated,
    /// The derive of serde.
    Derived,
    /// Code that the macro cannot see.
    ByHand,
    /// Derived or written by hand. A derive does not see the derives beside it.
    Unseen,
}

/// Whether calls send a variant.
pub(crate) enum Sent {
    Never,
    /// If all of these types are values.
    IfValues(Vec<Type>),
}

/// Generates an error for each disagreement.
pub(crate) fn errors(
    input: &DeriveInput,
    serializer: Serializer,
    sent: impl Fn(&Variant) -> Sent,
) -> TokenStream {
    let mut checker = Checker {
        input,
        serializer: if has_setting(&input.attrs, &["into"]) {
            Serializer::ByHand
        } else {
            serializer
        },
        out: TokenStream::new(),
    };
    checker.settings(&input.attrs, Place::Type, &[]);
    match &input.data {
        Data::Struct(data) => {
            checker.fields(&data.fields, &[]);
            checker.unsent(&data.fields, None);
        }
        Data::Enum(data) => {
            for variant in &data.variants {
                if let Sent::IfValues(types) = sent(variant) {
                    checker.settings(&variant.attrs, Place::Variant, &types);
                    checker.fields(&variant.fields, &types);
                }
                checker.unsent(&variant.fields, Some(variant));
            }
        }
        Data::Union(_) => {}
    }
    checker.out
}

struct Checker<'a> {
    input: &'a DeriveInput,
    serializer: Serializer,
    out: TokenStream,
}

#[derive(Clone, Copy)]
enum Place<'a> {
    Type,
    Variant,
    Field(&'a Field),
}

impl Checker<'_> {
    fn fields(&mut self, fields: &Fields, if_values: &[Type]) {
        for field in fields {
            self.settings(&field.attrs, Place::Field(field), if_values);
        }
    }

    /// Reports the settings of serde on one item that calls would ignore.
    fn settings(&mut self, attrs: &[Attribute], place: Place<'_>, if_values: &[Type]) {
        if has(attrs, "ignore_serde") {
            return;
        }
        let renamed = attrs.iter().filter(|it| it.path().is_ident("renamed_from"));
        let former = Vec::from_iter(renamed.flat_map(|it| {
            it.parse_args_with(Punctuated::<syn::LitStr, Token![,]>::parse_terminated)
                .unwrap_or_default()
        }));
        // The alias may be spelled for JSON, as in camel case.
        let letters = |text: &str| text.replace(['_', '-'], "").to_lowercase();
        let is_answered = |setting: &Meta| {
            setting.path().is_ident("alias")
                && string_of(setting).is_some_and(|alias| {
                    former
                        .iter()
                        .any(|it| letters(&it.value()) == letters(&alias))
                })
        };
        for setting in settings(attrs).filter(|setting| !is_answered(setting)) {
            let Some(remedy) = remedy(&setting, place) else {
                continue;
            };
            let key = setting.path().to_token_stream();
            let danger = danger(&key.to_string());
            let text = format!(
                "calls do not apply `#[serde({key})]`, so {danger}: {remedy}; if it is meant only for other formats, add `#[ignore_serde]`"
            );
            let applies =
                (!if_values.is_empty()).then(|| way::is(&parse_quote!((#(#if_values,)*)), "VALUE"));
            self.refuse(key.span(), &text, applies);
        }
    }

    /// Reports the fields with `#[not_sent]` that the type's own `Serialize` may write.
    fn unsent(&mut self, fields: &Fields, variant: Option<&Variant>) {
        let is_skipped = |attrs: &[Attribute]| has_setting(attrs, &["skip", "skip_serializing"]);
        let of_variant = variant.map_or(&[][..], |variant| &variant.attrs);
        // The derive of serde ignores `skip` on the value of such a struct.
        let is_newtype =
            variant.is_none() && matches!(fields, Fields::Unnamed(_)) && fields.len() == 1;
        for field in fields {
            let Some(attr) = field
                .attrs
                .iter()
                .find(|attr| attr.path().is_ident("not_sent"))
            else {
                continue;
            };
            let is_omitted = !is_newtype && (is_skipped(&field.attrs) || is_skipped(of_variant));
            let remedy = match self.serializer {
                Serializer::Generated => continue,
                Serializer::Derived | Serializer::Unseen if is_omitted => continue,
                // `#[not_sent(omitted_by_hand)]`
                Serializer::ByHand | Serializer::Unseen if matches!(attr.meta, Meta::List(_)) => {
                    continue;
                }
                Serializer::Unseen => {
                    "if the trait is derived, add `#[serde(skip)]`; otherwise leave the field out there, and write `#[not_sent(omitted_by_hand)]`"
                }
                Serializer::ByHand => {
                    "the macro cannot see whether your `Serialize` writes it; leave the field out there, and write `#[not_sent(omitted_by_hand)]`"
                }
                Serializer::Derived if is_newtype => {
                    "give the field a name, and add `#[serde(skip)]`"
                }
                Serializer::Derived => {
                    "add `#[serde(skip)]`, and use another type where a file needs the field"
                }
            };
            let text = format!(
                "the `Serialize` of `{}` would send this field within a serde value, a `Json<T>` or a Raft command: {remedy}",
                self.input.ident.unraw()
            );
            // The compiler cannot tell whether a generic type has the trait for any of its arguments.
            let ident = &self.input.ident;
            let applies = (self.input.generics.params.is_empty())
                .then(|| way::is(&parse_quote!(#ident), "SERIALIZE"));
            self.refuse(attr.path().span(), &text, applies);
        }
    }

    /// Adds an error. `applies` is a condition that only the compiler can evaluate.
    fn refuse(&mut self, span: Span, text: &str, applies: Option<TokenStream>) {
        let Some(applies) = applies else {
            return self
                .out
                .extend(syn::Error::new(span, text).into_compile_error());
        };
        let here = Span::call_site().located_at(span);
        let assertion = quote_spanned!(here=> ::core::assert!(!#applies, "{}", #text));
        self.out.extend(quote! {
            const _: () = {
                use ::blixard_rpc::codegen::{self as __rpc, Otherwise as _};
                #assertion
            };
        });
    }
}

/// Returns whether a field has `#[convert(Sent, to = .., from = ..)]`, and not only a type there.
fn has_functions(field: &Field) -> bool {
    let mut conversions = field
        .attrs
        .iter()
        .filter(|it| it.path().is_ident("convert"));
    conversions.any(|it| it.parse_args::<Type>().is_err())
}

/// Returns the result of a call that ignores a setting.
fn danger(key: &str) -> &'static str {
    match key {
        "skip" | "skip_serializing" | "skip_serializing_if" => "the value would be sent",
        "skip_deserializing" => "a peer could set the value",
        "with" | "serialize_with" | "into" => "the value would be sent unconverted",
        "deserialize_with" | "from" | "try_from" => "the value would arrive unchecked",
        "default" => "a missing field would not get this default",
        "alias" | "other" => "the calls of some peers would fail",
        "deny_unknown_fields" => "the unknown fields of a response would be skipped",
        _ => "it would be ignored",
    }
}

/// Returns what to write instead of a setting, unless calls are right without it. Unknown settings are refused.
fn remedy(setting: &Meta, place: Place<'_>) -> Option<&'static str> {
    let key = setting.path().get_ident()?.to_string();
    let value = string_of(setting);
    Some(match (&*key, place) {
        _ if SPELLINGS.contains(&&*key) => return None,
        ("default", Place::Field(field)) if has(&field.attrs, "not_sent") => {
            value?;
            "the receiver of a field with `#[not_sent]` gets `Default::default()`; give the field a type with that default"
        }
        (_, Place::Field(field)) if has(&field.attrs, "not_sent") => return None,
        ("skip" | "skip_serializing" | "skip_deserializing", Place::Variant) => {
            "to keep the data of the variant from other peers, write `#[not_sent]` and `#[serde(skip)]` on its fields instead"
        }
        ("skip_serializing_if", _) if value.as_deref().is_some_and(tests_for_empty) => return None,
        ("skip" | "skip_serializing" | "skip_deserializing" | "skip_serializing_if", _) => {
            "to keep the field from other peers, write `#[not_sent]` and `#[serde(skip)]`"
        }
        ("with", _) if value.as_deref() == Some("serde_bytes") => return None,
        ("with" | "serialize_with" | "deserialize_with", Place::Field(field)) => {
            if has_functions(field) {
                return None;
            }
            "to convert or check the field in calls, add `#[convert(Sent, to = function, from = function)]`"
        }
        ("with" | "serialize_with" | "deserialize_with", _) => {
            "to convert or check the data in calls, write this on the fields instead, with `#[convert(Sent, to = function, from = function)]`"
        }
        ("from" | "try_from" | "into", _) => {
            "to convert or check the type in calls, remove its `#[message]`, and write `#[convert(serde)]` on the fields that hold it"
        }
        ("default", Place::Field(field)) => {
            if is_empty_by_default(field) {
                return None;
            }
            "to accept peers without the field, make it an `Option` without `default`, and apply the default where you read it"
        }
        ("default", _) => {
            "write it on the fields instead whose default is zero or empty, and make the others an `Option`"
        }
        ("alias", _) => "to accept peers with a former name, add `#[renamed_from(\"name\")]`",
        ("other", _) => "to receive the variants of newer peers as this one, add `#[unknown]`",
        _ => "remove it",
    })
}

/// Returns whether a field has `#[serde(default)]`, and a type whose default is zero or empty. This means the same as `#[empty_if_missing]`.
pub(crate) fn is_empty_by_default(field: &Field) -> bool {
    let is_bare_default = |setting| matches!(setting, Meta::Path(key) if key.is_ident("default"));
    settings(&field.attrs).any(is_bare_default)
        && !has(&field.attrs, "ignore_serde")
        && (named(&field.ty, "Option").is_some()
            || !has(&field.attrs, "convert")
                && EMPTY_BY_DEFAULT
                    .split(' ')
                    .any(|name| named(&field.ty, name).is_some()))
}

/// Returns whether a function, such as `Vec::is_empty`, holds only for the value that a missing field has anyway.
fn tests_for_empty(function: &str) -> bool {
    ["::is_none", "::is_empty", "::is_zero", "Not::not"]
        .iter()
        .any(|end| function.ends_with(end))
}

fn string_of(setting: &Meta) -> Option<String> {
    match &setting.require_name_value().ok()?.value {
        Expr::Lit(literal) => match &literal.lit {
            Lit::Str(text) => Some(text.value()),
            _ => None,
        },
        // `macro_rules!` has supplied the value.
        other => Some(
            other
                .to_token_stream()
                .to_string()
                .trim_matches('"')
                .to_owned(),
        ),
    }
}

/// Returns the settings in all `#[serde(..)]`. The derive of serde reports a list that is not valid.
fn settings(attrs: &[Attribute]) -> impl Iterator<Item = Meta> {
    attrs
        .iter()
        .filter(|attr| attr.path().is_ident("serde"))
        .flat_map(|attr| attr.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated))
        .flatten()
}

fn has_setting(attrs: &[Attribute], keys: &[&str]) -> bool {
    settings(attrs).any(|setting| keys.iter().any(|key| setting.path().is_ident(key)))
}

pub(crate) fn has(attrs: &[Attribute], name: &str) -> bool {
    attrs.iter().any(|attr| attr.path().is_ident(name))
}

/// Settings that change how the type's own traits spell a value, but never the value.
const SPELLINGS: [&str; 14] = [
    "rename",
    "rename_all",
    "rename_all_fields",
    "tag",
    "content",
    "untagged",
    "flatten",
    "transparent",
    "field_identifier",
    "variant_identifier",
    "borrow",
    "bound",
    "crate",
    "expecting",
];

const EMPTY_BY_DEFAULT: &str = "bool u8 u16 u32 u64 u128 usize i8 i16 i32 i64 i128 isize f32 f64 \
    String Bytes Duration PathBuf Uuid Vec VecDeque HashMap HashSet BTreeMap BTreeSet";

#[cfg(test)]
mod tests {
    /// Expands a message, and checks that its errors contain `expected`. An empty text stands for no error.
    fn check(item: &str, expected: &str) {
        let item = format!("#[derive(Serialize, Deserialize)] {item}");
        let expanded = crate::message::attribute(&quote::quote!(), item.parse().unwrap());
        let file: syn::File = syn::parse2(expanded).unwrap();
        let derived = &file.items[0];
        let out = crate::message::derive(&syn::parse_quote!(#derived)).to_string();
        let has_error = out.contains("compile_error") || out.contains("assert !");
        assert_eq!(has_error, !expected.is_empty(), "{item}");
        assert!(out.contains(expected), "{item}");
    }

    #[test]
    fn a_setting_has_its_effect_or_is_refused() {
        for (field, expected) in [
            (
                r#"#[serde(rename = "b", flatten, bound(serialize = ""))] a: B"#,
                "",
            ),
            ("#[serde(skip_deserializing)] a: u8", "#[not_sent]"),
            ("#[serde(skip)] #[ignore_serde] a: u8", ""),
            (
                r#"#[serde(skip_serializing_if = "Vec::is_empty")] a: Vec<u8>"#,
                "",
            ),
            (
                r#"#[serde(skip_serializing_if = "is_secret")] a: u8"#,
                "#[not_sent]",
            ),
            (r#"#[serde(with = "serde_bytes")] a: Vec<u8>"#, ""),
            (
                r#"#[serde(deserialize_with = "checked")] a: u8"#,
                "#[convert(",
            ),
            (
                r#"#[serde(with = "masked")] #[convert(serde)] a: u8"#,
                "#[convert(",
            ),
            (
                r#"#[serde(with = "masked")] #[convert(u8, to = f, from = g)] a: u8"#,
                "",
            ),
            ("#[serde(default)] a: Option<B>", ""),
            ("#[serde(default)] a: u8", ""),
            ("#[serde(default)] a: B", "`Option`"),
            ("#[serde(default)] #[empty_if_missing] a: B", "`Option`"),
            (r#"#[serde(default = "f")] a: Option<u8>"#, "`Option`"),
            (
                r#"#[serde(default = "f")] #[empty_if_missing] a: u8"#,
                "`Option`",
            ),
            (
                r#"#[serde(skip, default = "f")] #[not_sent] a: u8"#,
                "Default::default()",
            ),
            (r#"#[serde(alias = "b")] a: u8"#, "#[renamed_from("),
            (r#"#[serde(alias = "b")] #[renamed_from("b")] a: u8"#, ""),
            ("#[serde(future_setting)] a: u8", "remove it"),
        ] {
            check(&format!("struct A {{ {field} }}"), expected);
            check(&format!("enum A {{ B {{ {field} }} }}"), expected);
        }
        for (item, expected) in [
            (
                r#"#[serde(tag = "t", content = "c", rename_all = "UPPERCASE")] enum A { B }"#,
                "",
            ),
            (
                r#"#[serde(try_from = "u8")] struct A(u8);"#,
                "#[convert(serde)]",
            ),
            ("#[serde(default)] struct A { a: u8 }", "on the fields"),
            (
                "#[serde(deny_unknown_fields)] struct A { a: u8 }",
                "remove it",
            ),
            (
                "#[serde(default)] #[ignore_serde] struct A { #[serde(skip)] a: u8 }",
                "#[not_sent]",
            ),
            (r#"enum A { #[serde(with = "m")] B(u8) }"#, "#[convert("),
            ("enum A { B, #[serde(other)] C }", "#[unknown]"),
            ("enum A { B(u8), #[serde(other)] #[unknown] C }", ""),
        ] {
            check(item, expected);
        }
    }

    #[test]
    fn the_own_serialize_must_omit_a_field_that_is_not_sent() {
        for (item, expected) in [
            ("struct A { #[not_sent] #[serde(skip)] a: u8 }", ""),
            (
                "struct A { #[not_sent] #[serde(default, skip_serializing)] a: u8 }",
                "",
            ),
            (
                "struct A { #[not_sent] #[serde(skip_deserializing)] a: u8 }",
                "add `#[serde(skip)]`",
            ),
            (
                r#"struct A { #[not_sent] #[serde(skip_serializing_if = "f")] a: u8 }"#,
                "add `#[serde(skip)]`",
            ),
            (
                "struct A { #[not_sent] #[ignore_serde] a: u8 }",
                "add `#[serde(skip)]`",
            ),
            (
                "struct A { #[not_sent(omitted_by_hand)] a: u8 }",
                "add `#[serde(skip)]`",
            ),
            (
                "struct A(#[not_sent] #[serde(skip)] u8);",
                "give the field a name",
            ),
            ("enum A { B(#[not_sent] #[serde(skip)] u8) }", ""),
            (
                "enum A { #[serde(skip)] #[ignore_serde] B(#[not_sent] u8) }",
                "",
            ),
            (
                r#"#[serde(into = "B")] #[ignore_serde] struct A { #[not_sent] #[serde(skip)] a: u8 }"#,
                "omitted_by_hand",
            ),
            (
                r#"#[serde(into = "B")] #[ignore_serde] struct A { #[not_sent(omitted_by_hand)] a: u8 }"#,
                "",
            ),
        ] {
            check(item, expected);
        }
    }
}
