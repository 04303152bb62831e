//! `Json` and [`Postcard`]: wrappers that make any serde type a value of a message.

use std::{
    fmt,
    ops::{Deref, DerefMut},
};

use bytes::BytesMut;
use prost::encoding::WireType;
use prost_types::field_descriptor_proto::Type;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
    ser,
};

use super::meter::{Metered, lend};
#[cfg(feature = "json")]
use super::nulled::nulled;
use crate::proto::{
    Budget, DecodeError, Input, Schema, Value, ValueType,
    encode::{refuse, slice},
    outline::Nature,
};

/// Sends any serde type as JSON text, which every language can read. Prefer [`#[message]`](macro@crate::message) for your own types. In
/// the `.proto` file, the value is a `string`.
///
/// The wrapper can be an argument, a result, the item of a stream, or a field. The attributes of serde determine which versions of `T` are
/// compatible. A missing field is read as `null`. A value that JSON would change fails its call: NaN, an infinity, and a `Some`
/// around a value that is written as `null`, such as `Some(None)`.
///
/// The value counts towards the [limits](mod@crate::message#limits) of its message. Memory that a type allocates without reading from
/// the deserializer is not counted. This includes the second pass of `#[serde(flatten)]`, `#[serde(tag)]` and `#[serde(untagged)]`.
#[cfg(feature = "json")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Json<T>(pub T);

/// Sends a serde type in postcard, a compact format for Rust peers. Prefer [`#[message]`](macro@crate::message), or `#[convert(serde)]`
/// for a type of another crate. In the `.proto` file, the value has the type `bytes`.
///
/// The wrapper can be an argument, a result, the item of a stream, or a field. The value counts towards the
/// [limits](mod@crate::message#limits) of its message.
///
/// Postcard sends no names, so **both peers must have the same definition of `T`**. Use `Json` for types that change between versions, and
/// for types with `#[serde(flatten)]`, `#[serde(tag)]`, `#[serde(untagged)]` or `#[serde(skip_serializing_if)]`.
///
/// Do not use it for an enum with `#[serde(skip)]` on a variant that is not the last one. serde counts that variant when it writes, but not
/// when it reads, so **each later variant arrives as the one after it**.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Postcard<T>(pub T);

/// Name with which a wrapper asks the deserializer of this crate to lend its budget. Other deserializers see a newtype around bytes.
pub(crate) const EMBEDDED: &str = "blixard::Embedded";

trait Format: Sized {
    fn write(&self) -> Result<Vec<u8>, &'static str>;
    fn read(bytes: &[u8]) -> Result<Self, DecodeError>;
}

#[cfg(feature = "json")]
impl<T: Serialize + DeserializeOwned> Format for Json<T> {
    fn write(&self) -> Result<Vec<u8>, &'static str> {
        let text = serde_json::to_vec(&self.0)
            .map_err(|_| "a value has no form in JSON, for example a map whose keys are neither strings nor numbers")?;
        let has_null = str::from_utf8(&text).is_ok_and(|it| it.contains("null"));
        let written = if has_null { nulled(&self.0) } else { 0 };
        // A type can restore such values with functions of its own, so only reading the text proves a loss.
        if written > 0 && !serde_json::from_slice(&text).is_ok_and(|it: T| nulled(&it) == written) {
            return Err(
                "JSON has only `null` for NaN, an infinity, or a `Some` around a value such as `None`, so the value would \
                        arrive changed: use `Postcard<T>` or a `#[message]` type",
            );
        }
        Ok(text)
    }

    fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let text = if bytes.is_empty() { b"null" } else { bytes };
        let mut input = serde_json::Deserializer::from_slice(text);
        let value = T::deserialize(Metered(&mut input));
        let value = value.and_then(|value| input.end().map(|()| Self(value)));
        // The error can quote a string of any length.
        value.map_err(|error| {
            DecodeError::malformed(format!("invalid JSON: {:.300}", error.to_string()))
        })
    }
}

impl<T: Serialize + DeserializeOwned> Format for Postcard<T> {
    fn write(&self) -> Result<Vec<u8>, &'static str> {
        postcard::to_stdvec(&self.0)
            .map_err(|_| "a value has no form in postcard, for example a struct with `#[serde(flatten)]`: use `Json`")
    }

    fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut input = postcard::Deserializer::from_bytes(bytes);
        match (T::deserialize(Metered(&mut input)), input.finalize()) {
            (Ok(value), Ok([])) => Ok(Self(value)),
            (Err(postcard::Error::WontImplement), _) => Err(DecodeError::malformed(
                "the type needs the names of its fields, which postcard does not send: use `Json`",
            )),
            _ => Err(DecodeError::malformed(
                "a value in postcard does not match its type: both peers need the same definition, and no field may be skipped",
            )),
        }
    }
}

macro_rules! wrapper {
    ($wrapper:ident as $protobuf:ident) => {
        impl<T> From<T> for $wrapper<T> {
            fn from(value: T) -> Self {
                Self(value)
            }
        }

        impl<T> Deref for $wrapper<T> {
            type Target = T;

            fn deref(&self) -> &T {
                &self.0
            }
        }

        impl<T> DerefMut for $wrapper<T> {
            fn deref_mut(&mut self) -> &mut T {
                &mut self.0
            }
        }

        impl<T: Serialize> Serialize for $wrapper<T> {
            fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                self.0.serialize(out)
            }
        }

        impl<'de, T: Deserialize<'de>> Deserialize<'de> for $wrapper<T> {
            fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                T::deserialize(input).map(Self)
            }
        }

        #[diagnostic::do_not_recommend]
        impl<T: Serialize + DeserializeOwned + Send + 'static> Value for $wrapper<T> {
            const WIRE: WireType = WireType::LengthDelimited;

            fn is_default(&self) -> bool {
                false
            }

            fn put(&self, out: &mut BytesMut) {
                self.write().map_or_else(refuse, |bytes| slice(&bytes, out));
            }

            fn take(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                let bytes = input.slice()?;
                lend(input.budget(), || Self::read(bytes))
            }

            fn absent(input: &mut Input<'_>) -> Result<Self, DecodeError> {
                lend(input.budget(), || Self::read(&[]))
            }

            fn value_type(_: &mut Schema) -> ValueType {
                ValueType::scalar(Type::$protobuf, stringify!($wrapper)).with(Nature::$wrapper)
            }

            fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
                if out.is_human_readable() {
                    return self.0.serialize(out);
                }
                let bytes = self.write().inspect_err(|why| refuse(why));
                out.serialize_bytes(&bytes.map_err(ser::Error::custom)?)
            }

            fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
                if input.is_human_readable() {
                    return T::deserialize(input).map(Self);
                }
                input.deserialize_newtype_struct(EMBEDDED, FormatVisitor(Self::read))
            }
        }
    };
}

#[cfg(feature = "json")]
wrapper!(Json as String);
wrapper!(Postcard as Bytes);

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
