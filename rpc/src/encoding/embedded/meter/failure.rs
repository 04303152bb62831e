//! [`Failure`]: the error type that serde sees. Creating an error is the only call that serde makes while it reads a buffer again.

use std::{error::Error as StdError, fmt};

use serde::de::{Error, Expected, Unexpected};

use super::loan::count_failure;

/// The error of a deserializer. Each error that a type creates counts as a failed attempt.
#[derive(Debug)]
pub(super) struct Failure<E>(pub(super) E);

impl<E> Failure<E> {
    pub(super) fn into_inner(self) -> E {
        self.0
    }

    #[cold]
    fn count(error: E) -> Self {
        count_failure();
        Self(error)
    }
}

impl<E: fmt::Display> fmt::Display for Failure<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<E: StdError> StdError for Failure<E> {}

impl<E: Error> Error for Failure<E> {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::count(E::custom(message))
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::count(E::invalid_type(shortened(found), expected))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::count(E::invalid_value(shortened(found), expected))
    }

    fn invalid_length(len: usize, expected: &dyn Expected) -> Self {
        Self::count(E::invalid_length(len, expected))
    }

    fn unknown_variant(name: &str, known: &'static [&'static str]) -> Self {
        Self::count(E::unknown_variant(beginning(name), known))
    }

    fn unknown_field(name: &str, known: &'static [&'static str]) -> Self {
        Self::count(E::unknown_field(beginning(name), known))
    }

    fn missing_field(name: &'static str) -> Self {
        Self::count(E::missing_field(name))
    }

    fn duplicate_field(name: &'static str) -> Self {
        Self::count(E::duplicate_field(name))
    }
}

/// Keeps an attempt from quoting a long string.
fn shortened(found: Unexpected<'_>) -> Unexpected<'_> {
    match found {
        Unexpected::Str(text) => Unexpected::Str(beginning(text)),
        _ => found,
    }
}

fn beginning(text: &str) -> &str {
    let end = text.char_indices().nth(MAX_QUOTED_CHARS);
    end.map_or(text, |(at, _)| &text[..at])
}

const MAX_QUOTED_CHARS: usize = 100;
