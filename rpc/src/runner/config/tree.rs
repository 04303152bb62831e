//! [`Tree`]: uninterpreted settings from a TOML file, overridden by environment variables.

use std::collections::{BTreeMap, btree_map::Entry};

use toml::de::{DeTable, DeValue};

use super::{error::ConfigError, key::joined};
use crate::text::without_secrets;

/// Settings and subsections by name.
pub(super) type Tree = BTreeMap<String, Node>;

#[derive(Debug)]
pub(super) enum Node {
    Setting(Setting),
    Section(Tree, String),
}

/// A value, not interpreted yet.
#[derive(Debug)]
pub(super) struct Setting {
    /// The content of a string without its quotes, or the text of any other value.
    pub(super) text: String,
    /// The value as it was written, for messages. URLs have lost their secrets.
    pub(super) shown: String,
    /// Location of the setting: a file and a line, or the name of an environment variable.
    pub(super) origin: String,
}

/// Parses a TOML document. `file` names the document in messages.
///
/// # Errors
/// Fails if the document is not valid TOML.
pub(super) fn read(source: &str, file: &str) -> Result<Tree, ConfigError> {
    let table = DeTable::parse(source).map_err(|error| {
        let at = error.span().map_or(0, |span| span.start);
        ConfigError::one(
            origin(source, file, at),
            "this is not TOML",
            error.message(),
        )
    })?;
    Ok(section(table.get_ref(), source, file))
}

/// Applies environment variables with the prefix to `tree`, and replaces existing settings. For example, `PREFIX_GRPC__LISTEN` sets
/// `grpc.listen`. Variables without the prefix are ignored.
///
/// # Errors
/// Fails if a variable names a section, or a key inside of a setting.
pub(super) fn overlay(
    tree: &mut Tree,
    prefix: &str,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<(), ConfigError> {
    for (name, value) in variables {
        let Some(key) = name
            .strip_prefix(prefix)
            .and_then(|rest| rest.strip_prefix('_'))
        else {
            continue;
        };
        let path = path(key);
        let setting = Setting {
            shown: shown(format!("{value:?}")),
            text: value,
            origin: name.clone(),
        };
        set(tree, &path, setting).map_err(|why| ConfigError::one(name, joined(&path), why))?;
    }
    Ok(())
}

fn section(table: &DeTable<'_>, source: &str, file: &str) -> Tree {
    let node = |value: &toml::Spanned<DeValue<'_>>, at| {
        let origin = origin(source, file, at);
        let text = match value.get_ref() {
            DeValue::Table(table) => {
                return Node::Section(section(table, source, file), origin);
            }
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) if number.radix() == 10 => number.as_str().to_owned(),
            DeValue::Boolean(value) => value.to_string(),
            DeValue::Array(items) if !items.is_empty() => {
                let texts: Option<Vec<_>> = items.iter().map(|it| it.get_ref().as_str()).collect();
                // Only lists of URLs are settings. Any other list remains a mistake.
                let urls = texts.filter(|all| all.iter().all(|it| it.contains("://")));
                urls.map_or_else(|| written(value, source), |urls| urls.join(","))
            }
            _ => written(value, source),
        };
        Node::Setting(Setting {
            text,
            shown: shown(written(value, source)),
            origin,
        })
    };
    table
        .iter()
        .map(|(key, value)| (key.get_ref().to_string(), node(value, key.span().start)))
        .collect()
}

fn shown(value: String) -> String {
    if value.contains([':', '=']) {
        without_secrets(&value)
    } else {
        value
    }
}

fn written(value: &toml::Spanned<DeValue<'_>>, source: &str) -> String {
    source.get(value.span()).unwrap_or_default().to_owned()
}

fn origin(source: &str, file: &str, at: usize) -> String {
    let before = source.as_bytes().get(..at).unwrap_or_default();
    let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
    format!("{file}:{line}")
}

/// Converts the name of a variable to a key. Names are converted to lower case, except for the names of services.
fn path(key: &str) -> Vec<String> {
    let mut path: Vec<String> = Vec::new();
    for part in key.split("__") {
        let is_service = path == ["migration", "services"];
        path.push(if is_service {
            part.to_owned()
        } else {
            part.to_lowercase()
        });
    }
    path
}

fn set(tree: &mut Tree, path: &[String], setting: Setting) -> Result<(), &'static str> {
    let Some((first, rest)) = path.split_first() else {
        return Ok(());
    };
    if rest.is_empty() {
        return match tree.entry(first.clone()) {
            Entry::Occupied(entry) if matches!(entry.get(), Node::Section(..)) => {
                Err("this is a section; a variable sets a single key within it")
            }
            Entry::Occupied(mut entry) => {
                entry.insert(Node::Setting(setting));
                Ok(())
            }
            Entry::Vacant(entry) => {
                entry.insert(Node::Setting(setting));
                Ok(())
            }
        };
    }
    let node = tree
        .entry(first.clone())
        .or_insert_with(|| Node::Section(Tree::new(), setting.origin.clone()));
    match node {
        Node::Section(inner, _) => set(inner, rest, setting),
        Node::Setting(_) => Err("a setting cannot contain other keys"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_get_no_secret_of_a_url() {
        let source = "a = ['https://r', 'https://u:secret@r']\nb = 'r/x?token=secret'";
        let mut tree = read(source, "file").unwrap();
        overlay(&mut tree, "P", [("P_C".into(), "u:secret@r".into())]).unwrap();
        for node in tree.values() {
            assert!(
                matches!(node, Node::Setting(it) if !it.shown.contains("secret")),
                "{node:?}"
            );
        }
    }
}
