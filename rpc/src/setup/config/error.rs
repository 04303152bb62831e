//! [`ConfigError`]: a mistake in a configuration.

use std::{error::Error, fmt, path::Path};

use crate::platform::text::OneLine;
#[cfg(any(feature = "iroh", feature = "grpc"))]
use crate::setup::serve::BindError;

/// The first mistake in a configuration. It is displayed as one line, with the key and the allowed values. A mistake in a single value
/// also names its line in the file, or its environment variable.
#[derive(Clone, PartialEq, Eq)]
pub struct ConfigError(String);

impl ConfigError {
    /// `what` names the setting, and `why` explains the mistake.
    pub(super) fn new(what: impl fmt::Display, why: impl fmt::Display) -> Self {
        Self(format!("{what}: {why}"))
    }

    /// Reports a mistake in the file that the setting `key` names.
    pub(super) fn in_file(key: &str, path: &Path, why: impl fmt::Display) -> Self {
        Self::new(format!("{key} = {path:?}"), why)
    }

    pub(super) fn unreadable(key: &str, path: &Path, error: &std::io::Error) -> Self {
        Self::in_file(key, path, format!("it cannot be read: {error}"))
    }

    #[cfg(any(feature = "iroh", feature = "grpc"))]
    pub(super) fn not_bound(BindError { key, status }: BindError) -> Self {
        match key {
            Some(key) => Self::new(key, status.message()),
            None => Self(status.message().to_owned()),
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", OneLine(&self.0))
    }
}

/// Same text as `Display`, because `main` prints returned errors with `Debug`.
impl fmt::Debug for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Error for ConfigError {}
