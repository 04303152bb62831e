//! Reads the attributes above a macro from the source file. The compiler has applied them already, and does not pass them to the macro.
//!
//! The file is unknown in some editors. Callers therefore use the result only to prevent or to explain errors that would follow otherwise.

use std::fs;

use syn::{Attribute, parse::Parser as _};

/// Returns the attributes directly above the attribute that is being expanded.
pub(crate) fn attributes_above() -> Vec<Attribute> {
    let read = || {
        let here = proc_macro::is_available().then(proc_macro::Span::call_site)?;
        let text = fs::read_to_string(here.local_file()?).ok()?;
        Some(attributes_before(&text, here.line(), here.column()))
    };
    read().unwrap_or_default()
}

/// Returns the attributes that end at a position. Lines and columns are counted from 1.
fn attributes_before(text: &str, line: usize, column: usize) -> Vec<Attribute> {
    let mut lines: Vec<&str> = text.lines().take(line).collect();
    let last = lines.pop().unwrap_or_default();
    let last: String = last.chars().take(column.saturating_sub(1)).collect();
    lines.push(&last);
    let (mut found, mut pending) = (Vec::new(), String::new());
    for line in lines.into_iter().rev().map(str::trim) {
        if line.is_empty() || line.starts_with("//") {
            continue;
        }
        pending.insert_str(0, &format!("{line}\n"));
        if line.contains(['{', '}', ';']) {
            break;
        }
        if line.starts_with("#[") {
            // The compiler prints errors for text that it cannot split into tokens, so only the names in an attribute are parsed.
            found.extend(simplified(&pending));
            pending.clear();
        }
    }
    found
}

/// Parses attributes that consist only of paths and lists of paths.
fn simplified(text: &str) -> Vec<Attribute> {
    let code = text.lines().filter_map(|line| line.split("//").next());
    let code: String = code.collect();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "#[]():,_ ".contains(c);
    let count = |c| code.matches(c).count();
    if !code.chars().all(is_plain) || count('[') != count(']') || count('(') != count(')') {
        return Vec::new();
    }
    Attribute::parse_outer.parse_str(&code).unwrap_or_default()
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
            ("#[derive(A)]\n#[serde(rename = \"b\")]\n", 1),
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
