//! [`Runtime`]: the path of blixard-rpc in the crate of the user.
//!
//! Generated code refers to `::blixard_rpc`. If the crate has another name, this module replaces the path in the finished code. The name is
//! that of the dependency in `Cargo.toml`, unless the setting `crate = path` names another path, for example in a crate that re-exports
//! blixard-rpc.

use std::{cell::RefCell, env, fs, path::Path as FilePath};

use proc_macro2::{Delimiter, Group, Spacing, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{Attribute, Ident, Path, parse::Parser};

/// Path of the runtime. `None` stands for `::blixard_rpc`.
pub(crate) struct Runtime {
    path: Option<Path>,
    /// Whether the path was set explicitly, so that nested macros need the setting as well.
    is_set: bool,
}

impl Runtime {
    /// Returns the path that the settings of a macro contain, or the name in `Cargo.toml`.
    pub(crate) fn of(settings: &TokenStream) -> Self {
        let path = set(settings.clone());
        Self {
            is_set: path.is_some(),
            path: path.or_else(renamed),
        }
    }

    /// Returns the path in the attributes of an item: the one in `#[rpc(crate = path)]`, or the one that `#[message]` has passed to its derive.
    pub(crate) fn of_item(attrs: &[Attribute]) -> Self {
        let settings = attrs.iter().find_map(|attr| {
            let tokens = &attr.meta.require_list().ok()?.tokens;
            let is_ours = attr.path().is_ident("rpc") || attr.path().is_ident("message_runtime");
            is_ours.then(|| set(tokens.clone()))?
        });
        Self {
            is_set: settings.is_some(),
            path: settings.or_else(renamed),
        }
    }

    /// Replaces `::blixard_rpc` in generated code.
    pub(crate) fn apply(&self, tokens: TokenStream) -> TokenStream {
        match &self.path {
            Some(path) => self.replace(path, tokens),
            None => tokens,
        }
    }

    fn replace(&self, path: &Path, tokens: TokenStream) -> TokenStream {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let (mut out, mut at) = (TokenStream::new(), 0);
        while let Some(token) = tokens.get(at) {
            at += 1;
            match token {
                TokenTree::Punct(first)
                    if first.as_char() == ':'
                        && !at
                            .checked_sub(2)
                            .is_some_and(|before| is_name(&tokens[before]))
                        && first.spacing() == Spacing::Joint
                        && matches!(tokens.get(at + 1), Some(TokenTree::Ident(it)) if it == NAME) =>
                {
                    path.to_tokens(&mut out);
                    at += 2;
                }
                // A new group loses the spans of its delimiters, and the compiler would repeat
                // syntax errors that point at them. Groups without the path therefore stay.
                TokenTree::Group(group) if group.to_string().contains(NAME) => {
                    let mut inner = self.replace(path, group.stream());
                    if self.is_set
                        && group.delimiter() == Delimiter::Bracket
                        && group.stream().to_string().replace(' ', "") == MESSAGE
                    {
                        inner.extend(quote!((crate = #path)));
                    }
                    let mut replaced = Group::new(group.delimiter(), inner);
                    replaced.set_span(group.span());
                    out.extend([TokenTree::Group(replaced)]);
                }
                token => token.to_tokens(&mut out),
            }
        }
        out
    }
}

/// Returns whether a token before `::` is a part of the path. Keywords are not.
fn is_name(token: &TokenTree) -> bool {
    syn::parse2::<Ident>(token.to_token_stream()).is_ok()
}

/// Returns the value of `crate = path` in the settings of a macro.
fn set(settings: TokenStream) -> Option<Path> {
    let tokens: Vec<TokenTree> = settings.into_iter().collect();
    let at = tokens
        .windows(2)
        .position(|it| it[0].to_string() == "crate" && it[1].to_string() == "=")?;
    let value = tokens[at + 2..].iter();
    let value = value.take_while(|it| it.to_string() != ",").cloned();
    Path::parse_mod_style.parse2(value.collect()).ok()
}

thread_local! {
    /// Name of the dependency, by folder of the package. The compiler expands the macros of a package in one process.
    static RENAMED: RefCell<Option<(String, Option<String>)>> = const { RefCell::new(None) };
}

/// Returns the path of blixard-rpc if `Cargo.toml` gives it another name.
fn renamed() -> Option<Path> {
    let folder = env::var("CARGO_MANIFEST_DIR").ok()?;
    let name = RENAMED.with_borrow_mut(|known| match known {
        Some((of, name)) if *of == folder => name.clone(),
        _ => {
            let name = dependency(FilePath::new(&folder));
            *known = Some((folder, name.clone()));
            name
        }
    })?;
    syn::parse_str(&format!("::{}", name.replace('-', "_"))).ok()
}

/// Looks for the name in the manifest of a package, and for inherited dependencies in the manifest of its workspace.
fn dependency(folder: &FilePath) -> Option<String> {
    let own = fs::read_to_string(folder.join("Cargo.toml")).ok()?;
    if let Some(name) = renamed_in(&own) {
        return Some(name);
    }
    if !own.contains("workspace") {
        return None;
    }
    let root = folder.ancestors().skip(1).find_map(|folder| {
        let manifest = fs::read_to_string(folder.join("Cargo.toml")).ok()?;
        manifest.contains("[workspace").then_some(manifest)
    })?;
    let name = renamed_in(&root)?;
    let is_used = |line: &str| {
        let key = line
            .trim_start_matches("[dependencies.")
            .trim_start_matches("[dev-dependencies.");
        key.strip_prefix(&name)
            .is_some_and(|rest| rest.starts_with(['.', ' ', '=', ']']))
    };
    own.lines().any(|line| is_used(line.trim())).then_some(name)
}

/// Returns the key of the dependency with `package = "blixard-rpc"` in a manifest, unless another dependency has the usual name.
fn renamed_in(manifest: &str) -> Option<String> {
    let (mut table, mut renamed) = (String::new(), None);
    for line in statements(manifest) {
        if let Some(name) = line.strip_prefix('[') {
            table = name.trim_end_matches(']').replace(['"', '\''], "");
            if table.ends_with("dependencies.blixard-rpc") {
                return None;
            }
            continue;
        }
        let Some((_, of_table)) = table.split_once("dependencies") else {
            continue;
        };
        let (key, value) = line.split_once('=').unwrap_or((&line, ""));
        let key = key.replace(['"', '\''], "");
        if of_table.is_empty() && (key == "blixard-rpc" || key.starts_with("blixard-rpc.")) {
            return None;
        }
        let value = value.replace('\'', "\"");
        let found = match of_table.strip_prefix('.') {
            Some(name) if key == "package" && value == PACKAGE => Some(name.to_owned()),
            Some(_) => None,
            None if value.contains(&format!("package={PACKAGE}")) => Some(key),
            None if value == PACKAGE => key.strip_suffix(".package").map(str::to_owned),
            None => None,
        };
        renamed = renamed.or(found);
    }
    renamed
}

/// Returns the lines of a manifest without spaces and comments. A value that continues on further lines is joined.
fn statements(manifest: &str) -> Vec<String> {
    let (mut all, mut open) = (Vec::<String>::new(), 0);
    for line in manifest.lines() {
        let line = line.split('#').next().unwrap_or_default();
        let line: String = line.chars().filter(|c| !c.is_whitespace()).collect();
        let value = line
            .split_once('=')
            .map_or(line.as_str(), |(_, value)| value);
        let is_header = open == 0 && !line.contains('=');
        let depth = |c| value.matches(c).count() as isize;
        match all.last_mut() {
            Some(last) if open > 0 => last.push_str(&line),
            _ if line.is_empty() => {}
            _ => all.push(line.clone()),
        }
        if !is_header {
            open += depth('[') + depth('{') - depth(']') - depth('}');
        }
    }
    all
}

const PACKAGE: &str = "\"blixard-rpc\"";
const NAME: &str = "blixard_rpc";
/// Attribute that generated code applies to its messages.
const MESSAGE: &str = "::blixard_rpc::message";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_the_dependency() {
        for (manifest, name) in [
            ("[dependencies]\nblixard-rpc = \"0.1\"", None),
            (
                "[dependencies]\nblixard-rpc = { path = \"..\" }\nserde = \"1\"",
                None,
            ),
            (
                "[dependencies]\nrpc = { version = \"1\", package = \"blixard-rpc\" }",
                Some("rpc"),
            ),
            (
                "[dependencies]\n\"my-rpc\" = {package='blixard-rpc',version=\"1\"} # renamed",
                Some("my-rpc"),
            ),
            (
                "[target.'cfg(unix)'.dependencies.rpc]\nversion = \"1\"\npackage = \"blixard-rpc\"",
                Some("rpc"),
            ),
            ("[dependencies]\nrpc.package = \"blixard-rpc\"", Some("rpc")),
            ("[package]\nname = \"blixard-rpc\"", None),
            (
                "[dependencies]\nblixard-rpc = \"2\"\n[dev-dependencies]\nold = { package = \"blixard-rpc\", version = \"1\" }",
                None,
            ),
            (
                "[patch.crates-io]\nother = { package = \"blixard-rpc\", path = \"..\" }",
                None,
            ),
            (
                "[dependencies]\nrpc = { features = [\n  \"grpc\", # both\n  \"iroh\",\n], package = \"blixard-rpc\" }\nserde = \"1\"",
                Some("rpc"),
            ),
            (
                "[workspace.dependencies]\nrpc = { package = \"blixard-rpc\", path = \"rpc\" }",
                Some("rpc"),
            ),
            ("# rpc = { package = \"blixard-rpc\" }", None),
        ] {
            assert_eq!(renamed_in(manifest).as_deref(), name, "{manifest}");
        }
    }

    #[test]
    fn the_path_is_replaced_everywhere() {
        let code = quote! {
            #[::blixard_rpc::message]
            struct It(::blixard_rpc::codegen::Channel, other::blixard_rpc::It);
        };
        let settings = quote!(package = "a.v1", crate = facade::rpc);
        let out = Runtime::of(&settings).apply(code).to_string();
        let expected = quote! {
            #[facade::rpc::message(crate = facade::rpc)]
            struct It(facade::rpc::codegen::Channel, other::blixard_rpc::It);
        };
        assert_eq!(out, expected.to_string());
    }
}
