//! [`DecodeError`]: the reason why a message could not be decoded.

use std::{borrow::Cow, error::Error as StdError, fmt};

use serde::de;

/// The reason why a message could not be decoded, and the affected field.
///
/// The error has the size of a pointer, so that successful decoding is not slowed down.
pub struct DecodeError(Box<Inner>);

struct Inner {
    cause: Cause,
    /// Type and field names, starting with the innermost field.
    path: Vec<(&'static str, &'static str)>,
}

enum Cause {
    /// The message is well-formed, but exceeds a limit.
    Exceeded(Cow<'static, str>),
    Malformed(Cow<'static, str>),
}

impl DecodeError {
    /// Creates an error for a malformed message.
    #[cold]
    pub fn malformed(what: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Cause::Malformed(what.into()))
    }

    /// Creates an error for an enum with data of which no known variant is set.
    #[cold]
    #[must_use]
    pub fn unset(name: &'static str) -> Self {
        Self::malformed(format!(
            "no variant of {name} is set, or one that is unknown here: a newer peer may have more, which a variant with `#[unknown]` represents"
        ))
    }

    /// Creates an error for a message that exceeds its budget.
    #[cold]
    pub(super) fn exceeded(what: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Cause::Exceeded(what.into()))
    }

    /// Returns whether the message exceeded a limit, as opposed to being malformed.
    #[must_use]
    pub fn is_exceeded(&self) -> bool {
        matches!(self.0.cause, Cause::Exceeded(_))
    }

    fn new(cause: Cause) -> Self {
        Self(Box::new(Inner {
            cause,
            path: Vec::new(),
        }))
    }

    /// Adds the field in which the error occurred. Called from the innermost field outwards. Only the innermost fields are kept.
    #[cold]
    #[must_use]
    pub fn within(mut self, name: &'static str, field: &'static str) -> Self {
        if self.0.path.len() < MAX_PATH {
            self.0.path.push((name, field));
        }
        self
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, field) in self.0.path.iter().rev() {
            write!(f, "{name}.{field}: ")?;
        }
        let (Cause::Exceeded(what) | Cause::Malformed(what)) = &self.0.cause;
        f.write_str(what)
    }
}

impl fmt::Debug for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DecodeError({self})")
    }
}

impl StdError for DecodeError {}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::malformed(message.to_string())
    }
}

impl From<prost::DecodeError> for DecodeError {
    #[cold]
    fn from(error: prost::DecodeError) -> Self {
        Self::malformed(error.to_string())
    }
}

/// Maximum number of fields that an error names.
const MAX_PATH: usize = 4;
