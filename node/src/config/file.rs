//! [`ConfigFile`]: the text of a configuration file, and its changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use blixard_rpc::runner::TomlFile;
use serde::de::DeserializeOwned;
use toml::{Table, Value};

/// A file with valid TOML.
#[derive(Clone, Debug)]
pub(crate) struct ConfigFile {
    text: TomlFile,
    /// Values by their full keys, such as `raft.carry`.
    values: BTreeMap<String, Value>,
}

impl ConfigFile {
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let mut file = Self {
            text: TomlFile::read(path).map_err(|error| error.to_string())?,
            values: BTreeMap::new(),
        };
        flatten("", file.parse()?, &mut file.values);
        if file.values.is_empty() {
            return Err(format!(
                "{}: the file has no settings: `node init FOLDER` creates the files of a cluster",
                path.display()
            ));
        }
        Ok(file)
    }

    /// Returns the settings, or one line with the position, the key and the cause of the first mistake.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<T, String> {
        self.text.parse().map_err(|error| error.to_string())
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
}

fn flatten(prefix: &str, table: Table, values: &mut BTreeMap<String, Value>) {
    for (key, value) in table {
        match value {
            Value::Table(table) => flatten(&format!("{prefix}{key}."), table, values),
            value => drop(values.insert(format!("{prefix}{key}"), value)),
        }
    }
}
