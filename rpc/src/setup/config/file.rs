//! [`TomlFile`]: reads a TOML file with serde, applies environment variables, and explains the first mistake.

use std::{fmt, ops::Range, path::Path};

use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;
use toml::{
    Spanned,
    de::{DeTable, DeValue, Deserializer},
};

use super::error::ConfigError;
use crate::platform::{small_file, text::without_secrets};

/// The text of a configuration file. Shared with the node, and not part of the stable API.
#[doc(hidden)]
#[derive(Clone)]
pub struct TomlFile {
    name: String,
    text: String,
}

impl TomlFile {
    /// Reads the text of a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or is no text.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let name = path.display().to_string();
        let bytes = small_file::read_at_most(path, small_file::MAX_SETTINGS_BYTES);
        match bytes.and_then(|bytes| small_file::text(&bytes)) {
            Ok(text) => Ok(Self { name, text }),
            Err(error) => Err(ConfigError::new(
                name,
                format!("the file cannot be read: {error}"),
            )),
        }
    }

    pub(super) fn from_text(text: &str) -> Self {
        Self {
            name: "TOML".to_owned(),
            text: text.to_owned(),
        }
    }

    /// Returns the settings.
    ///
    /// # Errors
    /// Returns the position, the key and the cause of the first mistake.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, ConfigError> {
        self.parse_with(&[], &[])
    }

    /// Returns the settings without the top-level keys in `ignored`. `variables` replace the values of the file.
    pub(super) fn parse_with<T: DeserializeOwned>(
        &self,
        ignored: &[&str],
        variables: &[Variable],
    ) -> Result<T, ConfigError> {
        let mut root = DeTable::parse(&self.text).map_err(|error| self.not_toml(&error))?;
        for key in ignored {
            root.get_mut().remove(*key);
        }
        // Each variable gets a position beyond the text, by which an error is traced back to it.
        let first_variable = self.text.len() + 1;
        for (position, variable) in (first_variable..).zip(variables) {
            set(
                root.get_mut(),
                &variable.path,
                &variable.value,
                position..position + 1,
            )
            .map_err(|why| ConfigError::new(&variable.name, why))?;
        }
        serde_path_to_error::deserialize(Deserializer::from(root)).map_err(|error| {
            let (key, cause) = (full_key(error.path()), error.inner().message());
            let span = error.inner().span().unwrap_or_default();
            let variable = span
                .start
                .checked_sub(first_variable)
                .and_then(|index| variables.get(index));
            let (origin, value) = match variable {
                Some(variable) => (variable.name.clone(), format!("{:?}", variable.value)),
                None => (
                    format!("{}:{}", self.name, self.line_at(span.start).0),
                    self.text.get(span).unwrap_or_default().to_owned(),
                ),
            };
            let what = if key.is_empty() {
                self.name.clone()
            } else if cause.starts_with("allowed is") {
                // Only such causes are sure to concern a value. The value of an unknown key may be a secret.
                format!("{origin}: {key:.80} = {:.200}", without_secrets(&value))
            } else {
                format!("{origin}: {key:.80}")
            };
            ConfigError::new(what, format!("{cause:.1000}{}", hint(cause)))
        })
    }

    fn not_toml(&self, error: &toml::de::Error) -> ConfigError {
        let (number, line) = self.line_at(error.span().unwrap_or_default().start);
        let hint =
            small_file::pasted_characters(&self.text, error.span().unwrap_or_default().start);
        // The rest of the line may be a secret.
        let key = line.split(['=', ':']).next().unwrap_or_default().trim();
        ConfigError::new(
            format!("{}:{number}: {key:.80}", self.name),
            format!("this is not TOML: {:.1000}{hint}", error.message()),
        )
    }

    /// Returns the number and the text of the line that contains a position.
    fn line_at(&self, position: usize) -> (usize, &str) {
        let index = self
            .text
            .bytes()
            .take(position)
            .filter(|byte| *byte == b'\n')
            .count();
        (index + 1, self.text.lines().nth(index).unwrap_or_default())
    }
}

impl fmt::Debug for TomlFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TomlFile").field(&self.name).finish()
    }
}

/// An environment variable that sets a key. For example, `PREFIX_GRPC__LISTEN` sets `grpc.listen`.
pub(super) struct Variable {
    name: String,
    path: Vec<String>,
    value: String,
}

impl Variable {
    /// Returns `None` if the name lacks the prefix. The key is in lower case, except for the name of a service.
    pub(super) fn new(prefix: &str, name: String, value: String) -> Option<Self> {
        let mut path: Vec<String> = Vec::new();
        for part in name.strip_prefix(prefix)?.strip_prefix('_')?.split("__") {
            let is_service = path == ["migration", "services"];
            path.push(if is_service {
                part.to_owned()
            } else {
                part.to_lowercase()
            });
        }
        Some(Self { name, path, value })
    }
}

fn set<'a>(
    table: &mut DeTable<'a>,
    path: &'a [String],
    value: &'a str,
    span: Range<usize>,
) -> Result<(), &'static str> {
    let Some((first, rest)) = path.split_first() else {
        return Ok(());
    };
    let key = Spanned::new(span.clone(), first.as_str().into());
    if rest.is_empty() {
        let replaced = table.insert(key, Spanned::new(span, DeValue::String(value.into())));
        return match replaced.map(Spanned::into_inner) {
            Some(DeValue::Table(_)) => {
                Err("this is a section; a variable sets a single key within it")
            }
            _ => Ok(()),
        };
    }
    let section = table
        .entry(key)
        .or_insert_with(|| Spanned::new(span.clone(), DeValue::Table(DeTable::new())));
    match section.get_mut() {
        DeValue::Table(section) => set(section, rest, value, span),
        _ => Err("a setting cannot contain other keys"),
    }
}

/// Joins the parts of a key as in TOML: `migration.services."demo.v1.Greeter".carry`.
fn full_key(path: &serde_path_to_error::Path) -> String {
    let is_plain = |part: &str| {
        !part.is_empty()
            && part
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
    };
    let parts = path.iter().map(|segment| match segment {
        Segment::Seq { index } => format!("[{index}]"),
        Segment::Map { key } if !is_plain(key) => format!(".{key:?}"),
        segment => format!(".{segment}"),
    });
    parts.collect::<String>().trim_start_matches('.').to_owned()
}

/// Returns advice for a message of serde.
fn hint(cause: &str) -> String {
    if cause.contains("socket address") {
        return "; write an IP address and a port, such as 127.0.0.1:9100".to_owned();
    }
    nearest(cause)
        .map(|name| format!("; did you mean `{name}`?"))
        .unwrap_or_default()
}

/// Returns the most similar name for serde's message about an unknown field or variant, which quotes that name and then the known names.
fn nearest(message: &str) -> Option<&str> {
    let mut names = message
        .strip_prefix("unknown ")?
        .split('`')
        .skip(1)
        .step_by(2);
    let unknown = names.next().filter(|name| name.len() < 100)?.to_lowercase();
    let scores = names.map(|name| (strsim::normalized_damerau_levenshtein(&unknown, name), name));
    let (score, name) = scores.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (score >= MIN_SIMILARITY).then_some(name)
}

const MIN_SIMILARITY: f64 = 0.6;
