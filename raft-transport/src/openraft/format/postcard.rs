//! The functions of postcard, with errors that an operator can read. Its own errors print names such as `Pop`.

use std::{convert::Infallible, fmt};

use postcard::{DecodeError, DeserializerError, SerializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize};

/// Reason why a value cannot be written or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Error(pub(crate) &'static str);

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

pub(crate) fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>> {
    Ok(postcard::to_vec(value)?)
}

/// Writes a value to the start of `out`, and returns the written part.
pub(crate) fn to_slice<'a>(value: &impl Serialize, out: &'a mut [u8]) -> Result<&'a mut [u8]> {
    Ok(postcard::to_slice(value, out)?)
}

pub(crate) fn to_extend(value: &impl Serialize, out: &mut Vec<u8>) -> Result<()> {
    Ok(postcard::to_extend(value, out)?)
}

/// Reads a value, and ignores the bytes after it.
pub(crate) fn from_bytes<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    Ok(postcard::from_bytes(bytes)?)
}

/// Reads a value, and returns the bytes after it.
pub(crate) fn take_from_bytes<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8])> {
    Ok(postcard::take_from_bytes(bytes)?)
}

impl<Full> From<SerializerError<Full, Infallible>> for Error {
    fn from(error: SerializerError<Full, Infallible>) -> Self {
        Self(match error {
            SerializerError::PushError(_) => "the value is longer than its place",
            SerializerError::SeqLengthUnknown => "the length of a list or a map is not known",
            _ => "the type refuses to write the value",
        })
    }
}

impl From<DeserializerError<UnexpectedEnd, Infallible>> for Error {
    fn from(error: DeserializerError<UnexpectedEnd, Infallible>) -> Self {
        use DeserializerError::{Custom, Decode};
        Self(match error {
            Decode(DecodeError::Pop(_)) => "the bytes end within a value",
            Decode(DecodeError::BadVarint) => "a number is too large for its type",
            Decode(DecodeError::BadUtf8 | DecodeError::BadChar) => "a text is not valid",
            Decode(_) => "a flag is neither 0 nor 1",
            Custom(_) => "the type refuses the value",
            _ => "the type needs a format that describes itself",
        })
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_their_cause() {
        let cause = |bytes: &[u8]| from_bytes::<(bool, u16, String)>(bytes).unwrap_err().0;
        assert_eq!(cause(&[1, 1, 2, b'a']), "the bytes end within a value");
        assert_eq!(cause(&[2]), "a flag is neither 0 nor 1");
        assert_eq!(
            cause(&[1, 255, 255, 255]),
            "a number is too large for its type"
        );
        assert_eq!(cause(&[1, 1, 1, 255]), "a text is not valid");
    }
}
