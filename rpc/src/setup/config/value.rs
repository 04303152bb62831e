//! The types of single settings. Each is read from its text, because an environment variable has no other type.

use std::{net::SocketAddr, time::Duration};

use serde::{Deserialize, Deserializer, de::Error as _};
use toml::Value;

/// A type that a setting can have.
pub(super) trait Setting: Sized {
    /// Describes the values, for the message about another value.
    const ALLOWED: &str;

    fn parse(text: &str) -> Option<Self>;
}

/// Reads a [`Setting`] with serde.
#[derive(Clone, Copy, Debug)]
pub(super) struct Parsed<T>(pub(super) T);

impl<T> Parsed<T> {
    pub(super) fn get(self) -> T {
        self.0
    }
}

impl<'de, T: Setting> Deserialize<'de> for Parsed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        read(deserializer, T::ALLOWED, T::parse).map(Self)
    }
}

/// A number within bounds. The default upper bound is far above any useful count.
#[derive(Clone, Copy, Debug)]
pub(super) struct Number<const MIN: usize = 1, const MAX: usize = 1_000_000>(usize);

impl<const MIN: usize, const MAX: usize> Number<MIN, MAX> {
    pub(super) const fn get(self) -> usize {
        self.0
    }

    /// Replaces the default if the file has the setting.
    pub(super) fn replace(default: &mut usize, setting: Option<Self>) {
        *default = setting.map_or(*default, Self::get);
    }
}

impl<'de, const MIN: usize, const MAX: usize> Deserialize<'de> for Number<MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parse = |text: &str| {
            text.parse()
                .ok()
                .filter(|number| (MIN..=MAX).contains(number))
        };
        read(
            deserializer,
            &format!("a number from {MIN} to {MAX}"),
            parse,
        )
        .map(Self)
    }
}

impl Setting for bool {
    const ALLOWED: &str = "true or false";

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

impl Setting for SocketAddr {
    const ALLOWED: &str = r#"an IP address and a port, such as "127.0.0.1:50051" or "[::]:0""#;

    fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

impl Setting for Duration {
    const ALLOWED: &str = r#"a time of at least 1ms, such as "150ms", "2s", "1m" or "1h""#;

    /// Requires a unit. In a file, `150` could mean milliseconds as well as seconds.
    fn parse(text: &str) -> Option<Self> {
        let has_unit = text.trim().parse::<f64>().is_err();
        crate::platform::parse_duration(text).filter(|time| has_unit && time.as_millis() > 0)
    }
}

/// Replaces a default if the file has the setting.
pub(super) fn replace<T>(default: &mut T, setting: Option<Parsed<T>>) {
    if let Some(Parsed(value)) = setting {
        *default = value;
    }
}

fn read<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    allowed: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<T, D::Error> {
    let text = Value::deserialize(deserializer).ok().and_then(text_of);
    text.as_deref()
        .and_then(parse)
        .ok_or_else(|| D::Error::custom(format!("allowed is {allowed}")))
}

/// Returns the text that an environment variable with this value would have.
fn text_of(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        Value::Integer(number) => Some(number.to_string()),
        Value::Boolean(flag) => Some(flag.to_string()),
        Value::Array(items) if items.is_empty() => Some("[]".to_owned()),
        // Only lists of URLs are settings.
        Value::Array(items) => {
            let urls = items
                .iter()
                .map(|item| item.as_str().filter(|url| url.contains("://")));
            Some(urls.collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => None,
    }
}
