//! [`Error`]: the reason why no code was generated.

use std::fmt;

/// An invalid schema, with its file and line, or a file that cannot be read or written.
pub struct Error(pub(crate) String);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Shows the message alone, because a build script prints this form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Error {}

impl From<protox::Error> for Error {
    fn from(error: protox::Error) -> Self {
        // The `Debug` form contains the line and the column.
        Self(format!("{error:?}"))
    }
}

impl From<prost::DecodeError> for Error {
    fn from(error: prost::DecodeError) -> Self {
        Self(format!("the descriptor set is malformed: {error}"))
    }
}
