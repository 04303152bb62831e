//! Snapshot tests. Each `.rs` file in `snapshots/` is a case, and the `.out.rs` file next to it is the reviewed expansion, formatted with
//! prettyplease. `UPDATE_SNAPSHOTS=1 cargo test -p blixard-rpc-macros` updates the expansions.

use std::{fs, path::PathBuf};

use proc_macro2::TokenStream;

/// Returns whether the item is a struct or enum with `#[message]`.
fn is_message(item: &syn::Item) -> bool {
    let attrs = match item {
        syn::Item::Struct(item) => &item.attrs,
        syn::Item::Enum(item) => &item.attrs,
        _ => return false,
    };
    attrs.iter().any(|attr| attr.path().is_ident("message"))
}

/// Returns the item without `#[message]`, as the compiler passes it to the attribute.
fn without_message(item: &syn::Item) -> TokenStream {
    let mut item: syn::DeriveInput = syn::parse_quote!(#item);
    let place = item
        .attrs
        .iter()
        .position(|attr| attr.path().is_ident("message"));
    item.attrs.remove(place.unwrap());
    quote::quote!(#item)
}

/// Expands the `#[iroh_service]` traits, the `#[message]` types and the `#[derive(RpcError)]` enums in a file.
fn expand(source: &str) -> String {
    let file: syn::File = syn::parse_str(source).unwrap();
    let mut out = TokenStream::new();
    for item in file.items {
        if is_message(&item) {
            let with_derive =
                crate::message::attribute(&TokenStream::new(), without_message(&item));
            let expanded: syn::File = syn::parse2(with_derive.clone()).unwrap();
            let item = &expanded.items[0];
            out.extend(crate::message::derive(&syn::parse_quote!(#item)));
            out.extend(with_derive);
            continue;
        }
        let mut item = match item {
            syn::Item::Trait(item) => item,
            syn::Item::Enum(item) => {
                out.extend(crate::rpc_error::derive(&syn::parse_quote!(#item)));
                continue;
            }
            _ => panic!("a snapshot holds traits and error enums"),
        };
        let place = item
            .attrs
            .iter()
            .position(|attr| attr.path().is_ident("iroh_service"))
            .unwrap();
        let attr = item.attrs.remove(place);
        let settings = match attr.meta {
            syn::Meta::List(list) => list.tokens,
            _ => TokenStream::new(),
        };
        out.extend(crate::service::attribute(settings, quote::quote!(#item)));
    }
    print(out)
}

fn print(tokens: TokenStream) -> String {
    prettyplease::unparse(&syn::parse2(tokens).unwrap())
}

fn snapshots() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("snapshots")
}

#[test]
fn expansions_are_as_reviewed() {
    let update = std::env::var_os("UPDATE_SNAPSHOTS").is_some();
    let mut cases = 0;
    for entry in fs::read_dir(snapshots()).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if name.ends_with(".out.rs") {
            continue;
        }
        cases += 1;
        let actual = expand(&fs::read_to_string(&path).unwrap());
        let expected = path.with_extension("out.rs");
        if update {
            fs::write(&expected, &actual).unwrap();
        }
        let expected = fs::read_to_string(&expected).unwrap_or_default();
        assert!(
            actual == expected,
            "the expansion of {name} has changed; review it, then run with UPDATE_SNAPSHOTS=1:\n{actual}"
        );
    }
    assert!(cases >= 5, "only {cases} snapshots found");
}

/// Limits the size of the generated code: about 60 lines for each trait, and 14 lines for each method.
#[test]
fn expansions_are_short() {
    for name in ["greeter", "empty"] {
        let source = fs::read_to_string(snapshots().join(name).with_extension("rs")).unwrap();
        let expansion: syn::File = syn::parse_str(&expand(&source)).unwrap();
        let mut methods = 0;
        let added = expansion
            .items
            .into_iter()
            .filter(|item| match item {
                syn::Item::Trait(item) => {
                    methods = item.items.len();
                    false
                }
                _ => true,
            })
            .map(|item| print(quote::quote!(#item)).lines().count())
            .sum::<usize>();
        let budget = 62 + 14 * methods;
        assert!(
            added <= budget,
            "the expansion of {name} adds {added} lines, {budget} are allowed"
        );
    }
}

/// The compiler reports a signature without an end, so the macro must add no error of its own.
#[test]
fn a_truncated_signature_hides_no_other_method() {
    let tokens = "async fn get (&self,key:u8) -> Result < Streaming < u8 > , errors :: Own >";
    let tokens: Vec<_> = tokens.split(' ').collect();
    for end in 1..=tokens.len() {
        let half = tokens[..end].join(" ");
        let source = format!("trait Store {{ {half} async fn other(&self) -> Result<u32>; }}");
        let out = crate::service::attribute(quote::quote!(), source.parse().unwrap()).to_string();
        assert!(syn::parse_file(&out).is_ok(), "{source}:\n{out}");
        assert!(!out.contains("compile_error"), "{source}:\n{out}");
        assert!(out.contains("__unparsed"), "{source}:\n{out}");
        // The trait and the client have the method.
        assert_eq!(out.matches("fn other").count(), 2, "{source}:\n{out}");
    }
}

/// Expands incomplete input, as an editor passes it to the macro while the user types. The output must contain the trait and its valid
/// methods.
#[test]
fn half_typed_input_is_still_a_trait() {
    let check = |settings: &str, source: &str, parts: &[&str]| {
        let settings = settings.parse().unwrap();
        let out = crate::service::attribute(settings, source.parse().unwrap()).to_string();
        for part in parts {
            assert!(
                out.contains(part),
                "`{part}` is not in what comes of {source}:\n{out}"
            );
        }
        out
    };
    let rest = "async fn other (& self , a : u32) -> Result < u32 > ;";
    let trait_and_client = ["trait Store ", "fn other", "StoreClient ,", "__client !"];
    for half in [
        "",
        "async fn get(&self, key: ) -> Result<String>;",
        "async fn get(&self, key: String) -> ;",
        "async fn get(&self, key: String) -> Result<String>",
        "async fn get(&self",
        "async fn get",
        "async",
        "#[rpc(dead",
        "#[rpc(deadline = )] async fn get(&self) -> Result<()>;",
        "fn get(&self);",
        "as",
        "/// Docs of nothing yet.",
    ] {
        // Editors close open delimiters before they expand a macro.
        let open = |c| half.matches(c).count();
        let half = format!(
            "{half}{}{}",
            ")".repeat(open('(') - open(')')),
            "]".repeat(open('[') - open(']'))
        );
        let source = format!("pub trait Store {{ {rest} {half}\n}}");
        let out = check("", &source, &trait_and_client);
        let is_reported = out.contains("compile_error") || out.contains("__unparsed");
        assert_eq!(is_reported, !half.is_empty(), "{source}:\n{out}");
    }
    check(
        "pack",
        &format!("trait Store {{ {rest} }}"),
        &trait_and_client,
    );
    check(
        "package = ",
        &format!("trait Store {{ {rest} }}"),
        &trait_and_client,
    );
    // The macro does not parse bodies: the compiler reports incomplete code in them.
    let body = "async fn get(&self) -> Result<u32> { let x = self. ; x. }";
    check(
        "",
        &format!("trait Store {{ {rest} {body} }}"),
        &["let x = self . ; x ."],
    );
    // Input that is not a trait is returned unchanged.
    check("", "pub trait", &["pub trait", "__unparsed"]);
    check("", "pub trait Store", &["pub trait Store", "__unparsed"]);
    check("", "", &["compile_error"]);
}
