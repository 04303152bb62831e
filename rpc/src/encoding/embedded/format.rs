//! Reads bytes in another format from a message in postcard.

use std::fmt;

use serde::{Deserializer, de};

use super::meter::lend;
use crate::encoding::{Budget, DecodeError};

/// Name with which a value asks the deserializer of this crate to lend its budget. Other deserializers see a newtype around bytes.
pub(crate) const EMBEDDED: &str = "blixard::Embedded";

/// Returns the error of a type with the remedy, if two versions of the type usually cause that error.
#[cold]
pub(super) fn explained(what: &str, error: &dyn fmt::Display) -> DecodeError {
    let text = error.to_string();
    let remedy = if text.contains("missing field `") {
        "; send the field, or let the receiver make it an `Option` or give it `#[serde(default)]`"
    } else if text.contains("unknown variant `") {
        "; correct the name, or upgrade the receiver"
    } else {
        ""
    };
    // The error can quote a string of any length.
    DecodeError::malformed(format!("{what}: {text:.500}{remedy}"))
}

/// Decodes embedded bytes with this function.
pub(super) struct FormatVisitor<F>(pub(super) fn(&[u8]) -> Result<F, DecodeError>);

impl<'de, F> de::Visitor<'de> for FormatVisitor<F> {
    type Value = F;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<F, E> {
        lend(&mut Budget::for_message(bytes.len()), || self.0(bytes)).map_err(E::custom)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, input: D) -> Result<F, D::Error> {
        input.deserialize_bytes(self)
    }
}
