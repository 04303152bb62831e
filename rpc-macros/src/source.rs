//! Facts about the source around a macro: its place, and the attributes above it, which the compiler has applied and does not pass to the macro.
//!
//! The file is unknown in some editors. Callers therefore use the result only to prevent or to explain errors that would follow otherwise.

use std::{
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use syn::{Attribute, Meta, Token, parse::Parser as _, punctuated::Punctuated};

/// Returns the attributes directly above the attribute that is being expanded. Their strings are empty.
pub(crate) fn attributes_above() -> Vec<Attribute> {
    let read = || {
        let here = proc_macro::is_available().then(proc_macro::Span::call_site)?;
        let text = fs::read_to_string(here.local_file()?).ok()?;
        Some(attributes_before(&text, here.line(), here.column()))
    };
    read().unwrap_or_default()
}

/// Returns a suffix that distinguishes the invocation with this input from those in the modules around it. The line is left out, so that
/// an edit above the invocation renames nothing.
pub(crate) fn suffix(input: &str) -> String {
    if !proc_macro::is_available() {
        return String::new();
    }
    let (here, mut hasher) = (proc_macro::Span::call_site(), DefaultHasher::new());
    (here.file(), here.column(), input).hash(&mut hasher);
    format!("_{:08x}", hasher.finish() as u32)
}

/// Returns the content of the attributes, as if all conditions of `#[cfg_attr]` were true.
pub(crate) fn unconditional(attrs: &[Attribute]) -> impl Iterator<Item = Meta> {
    attrs.iter().flat_map(|attr| {
        if !attr.path().is_ident("cfg_attr") {
            return vec![attr.meta.clone()];
        }
        let parts = attr.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated);
        parts.unwrap_or_default().into_iter().skip(1).collect()
    })
}

/// Returns the attributes that end at a position. Lines and columns are counted from 1.
fn attributes_before(text: &str, line: usize, column: usize) -> Vec<Attribute> {
    let mut lines: Vec<&str> = text.lines().take(line).collect();
    let last = lines.pop().unwrap_or_default();
    let last: String = last.chars().take(column.saturating_sub(1)).collect();
    lines.push(&last);
    let (mut found, mut pending) = (Vec::new(), String::new());
    // The compiler prints errors for text that it cannot split into tokens, so the search ends at the first unusual character.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "#[]():,._=\" \t".contains(c);
    for line in lines.into_iter().rev().map_while(code) {
        if !line.chars().all(is_plain) {
            break;
        }
        pending.insert_str(0, line.trim());
        let count = |c| pending.matches(c).count();
        if pending.starts_with("#[") && count('[') == count(']') && count('(') == count(')') {
            found.extend(
                Attribute::parse_outer
                    .parse_str(&pending)
                    .unwrap_or_default(),
            );
            pending.clear();
        }
    }
    found
}

/// Removes comments and the content of strings from a line. Returns `None` if one of them continues on the next line.
fn code(line: &str) -> Option<String> {
    let line = line.replace("\\\\", "").replace("\\\"", "");
    let (mut rest, mut code) = (&*line, String::new());
    while let Some(at) = rest.find(['"', '/']) {
        code.push_str(&rest[..at]);
        rest = if let Some(string) = rest[at..].strip_prefix('"') {
            // Raw strings are not supported.
            if code.ends_with('#') {
                return None;
            }
            code.push_str("\"\"");
            string.split_once('"')?.1
        } else if rest[at..].starts_with("//") {
            ""
        } else {
            rest[at..].strip_prefix("/*")?.split_once("*/")?.1
        };
    }
    Some(code + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_attributes_of_the_same_item_are_found() {
        for (before, expected) in [
            ("", 0),
            ("#[derive(A)]\n", 1),
            ("#[derive(A)] ", 1),
            (
                "#[derive(\n  A, // why\n  b::B,\n)]\r\n/// Text; more.\n#[c]\n",
                2,
            ),
            ("#[derive(A)]\n#[serde(rename = \"{b}; //\\\"\")]\n", 2),
            ("#[derive(A)] // a; b\n/** Text. */\n", 1),
            ("#[derive(A)]\nstruct B;\n", 0),
            ("#[derive(A)] struct B(u8);\n", 0),
            ("#[derive(A)]\nstruct B {\n}\n\n", 0),
            ("// #[derive(A)]\n", 0),
            ("/*\n#[derive(A)]\n*/\n", 0),
        ] {
            let line = before.split('\n').count();
            let column = before.rsplit('\n').next().unwrap().len() + 1;
            let found = attributes_before(&format!("{before}#[message]"), line, column);
            assert_eq!(found.len(), expected, "{before}");
        }
    }
}
