//! [`ConfigFile`]: the text of a configuration file, its mistakes and its changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use blixard_rpc::{small_file, status::OneLine};
use serde::de::DeserializeOwned;
use toml::{Table, Value};

/// A file with valid TOML.
#[derive(Clone, Debug)]
pub(crate) struct ConfigFile {
    path: PathBuf,
    text: String,
    /// Values by their full keys, such as `raft.carry`.
    values: BTreeMap<String, Value>,
}

impl ConfigFile {
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let name = path.display();
        let bytes = small_file::read_at_most(path, small_file::MAX_SETTINGS_BYTES)
            .map_err(|error| format!("{name}: the file cannot be read: {error}"))?;
        let text = String::from_utf8(bytes)
            .ok()
            .filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| {
            format!(
                "{name}: the file is in UTF-16 or another unsupported encoding: save it as UTF-8"
            )
        })?;
        let mut file = Self {
            path: path.to_owned(),
            text,
            values: BTreeMap::new(),
        };
        flatten("", file.parse()?, &mut file.values);
        if file.values.is_empty() {
            return Err(format!(
                "{name}: the file has no settings: `node init FOLDER` creates the files of a cluster"
            ));
        }
        Ok(file)
    }

    /// Returns the settings, or one line with the position, the key and the cause of the first mistake.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, String> {
        let document =
            toml::Deserializer::parse(&self.text).map_err(|error| self.mistake(None, &error))?;
        serde_path_to_error::deserialize(document)
            .map_err(|error| self.mistake(Some(error.path().to_string()), error.inner()))
    }

    /// Returns the keys whose values differ in the other file.
    pub(crate) fn changes<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a str> {
        let keys = self
            .values
            .keys()
            .chain(other.values.keys())
            .map(String::as_str);
        keys.filter(|key| self.values.get(*key) != other.values.get(*key))
            .collect()
    }

    fn mistake(&self, key: Option<String>, error: &toml::de::Error) -> String {
        let before = self
            .text
            .bytes()
            .take(error.span().map_or(0, |it| it.start));
        let index = before.filter(|byte| *byte == b'\n').count();
        let line = self.text.lines().nth(index).unwrap_or_default();
        let cause = error.message();
        let hint = if key.is_none() && line.contains(['“', '”', '„', '‘', '’']) {
            "; replace the curly quotes with \"".to_owned()
        } else if key.is_none() && line.contains('\u{a0}') {
            "; replace the no-break spaces with normal spaces".to_owned()
        } else if cause.contains("socket address") {
            "; write an IP address and a port, such as 127.0.0.1:9100".to_owned()
        } else {
            nearest(cause)
                .map(|it| format!("; did you mean `{it}`?"))
                .unwrap_or_default()
        };
        let key = key
            .as_deref()
            .or_else(|| line.split('=').next())
            .unwrap_or_default()
            .trim();
        let place = if key == "." {
            String::new()
        } else {
            format!(":{}: {key:.80}", index + 1)
        };
        OneLine(format!(
            "{}{place}: {cause:.1000}{hint}",
            self.path.display()
        ))
        .to_string()
    }
}

/// Returns the most similar name for serde's message about an unknown field or variant, which quotes that name and then the known names.
fn nearest(message: &str) -> Option<&str> {
    let mut names = message
        .strip_prefix("unknown ")?
        .split('`')
        .skip(1)
        .step_by(2);
    let unknown = names.next().filter(|it| it.len() < 100)?.to_lowercase();
    let scores = names.map(|name| (strsim::normalized_damerau_levenshtein(&unknown, name), name));
    let (score, name) = scores.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (score >= MIN_SIMILARITY).then_some(name)
}

fn flatten(prefix: &str, table: Table, values: &mut BTreeMap<String, Value>) {
    for (key, value) in table {
        match value {
            Value::Table(table) => flatten(&format!("{prefix}{key}."), table, values),
            value => drop(values.insert(format!("{prefix}{key}"), value)),
        }
    }
}

const MIN_SIMILARITY: f64 = 0.6;
