//! [`Message`], and the codecs for `#[message]` types: protobuf, based on the fields, and postcard, based on serde.

use std::convert::Infallible;

use bytes::{Bytes, BytesMut};
use postcard::ser_flavors::Size;
use prost::encoding::{WireType, decode_key, decode_varint};

use super::postcard::Reader;
use crate::{
    encoding::{
        DecodeError, Fields, Input, Output, Schema, Value, field::Present, limit_memory, reason,
        refused, via::Sent,
    },
    message::{
        codec::Codec,
        size_limits::SizeLimits,
        status::{Result, Status},
    },
};

/// A type that can be sent as a message: a `#[message]` type, a type that prost generated, or one of prost's scalars.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent as a message of its own",
    label = "not a message",
    note = "a struct or enum of your own needs `#[message]`, and a type that prost generated needs prost 0.14"
)]
pub trait Message: Sized + Send + 'static {
    /// Appends the encoded message to `out`.
    ///
    /// # Errors
    /// Returns `INTERNAL` if the value cannot be represented.
    fn encode(&self, codec: Codec, out: &mut BytesMut) -> Result<()>;

    /// Returns the encoded message if the value already contains it, so that nothing needs to be encoded.
    #[doc(hidden)]
    fn encoded(&self, codec: Codec) -> Option<&Bytes> {
        let _ = codec;
        None
    }

    /// Converts the value into the encoded message if it already contains it. Otherwise returns the value unchanged.
    #[doc(hidden)]
    fn into_encoded(self, codec: Codec) -> Result<Bytes, Self> {
        let _ = codec;
        Err(self)
    }

    /// Returns the length of the content, in bytes, if the message consists of a single string or of bytes.
    #[doc(hidden)]
    fn content_bytes(&self) -> Option<usize> {
        None
    }

    /// Returns the encoded length in the other codec, if it can be different.
    #[doc(hidden)]
    fn other_bytes(&self, codec: Codec) -> Option<usize> {
        let _ = codec;
        None
    }

    /// Decodes a complete message within the limits for depth and memory.
    ///
    /// # Errors
    /// Returns `INTERNAL` if the message is malformed, and `RESOURCE_EXHAUSTED` if it exceeds the limits.
    fn decode(codec: Codec, bytes: Bytes) -> Result<Self>;

    /// Same as [`decode`](Self::decode), with the [limit for memory](SizeLimits::max_decoded_bytes) of `limits`.
    ///
    /// # Errors
    /// Returns the errors of [`decode`](Self::decode).
    fn decode_within(codec: Codec, bytes: Bytes, limits: SizeLimits) -> Result<Self> {
        let _limit = limits.decoded_bytes().map(limit_memory);
        Self::decode(codec, bytes)
    }

    /// Describes the type, and all types that it contains, to a schema. Returns the full name of the type.
    #[doc(hidden)]
    fn describe(schema: &mut Schema) -> String;
}

/// Appends the encoded message to `out`.
///
/// # Errors
/// Returns `INTERNAL` if the value cannot be represented.
pub(super) fn encode<T: Fields + Value>(value: &T, codec: Codec, out: &mut BytesMut) -> Result<()> {
    forget_refused();
    if size_of::<T>() > 0 && out.capacity() == 0 {
        // A small message would otherwise grow its buffer three times.
        *out = BytesMut::with_capacity(64);
    }
    let written = match codec {
        Codec::Protobuf => {
            value.put_fields(&mut Output::new(out));
            Ok(())
        }
        Codec::Postcard => {
            postcard::serialize_with_flavor(&Sent::<Present, _>::new(value), Append(out))
        }
    };
    check_written(written)
}

/// Result of postcard for an output that cannot fail.
pub(super) type Written = Result<(), postcard::SerializerError<Infallible, Infallible>>;

/// Returns the error of the message that was encoded last, given the result of postcard.
#[inline]
pub(super) fn check_written(written: Written) -> Result<()> {
    check_refused()?;
    written.map_err(|error| {
        Status::internal(format!("cannot encode the message: {error}")).with_source(error)
    })
}

/// Forgets a value that was refused outside of a call, as when the program gave a message to another serializer.
#[inline]
pub(super) fn forget_refused() {
    refused();
}

/// Returns an error if the message that was encoded last contains a value that cannot be represented.
#[inline]
pub(super) fn check_refused() -> Result<()> {
    match refused() {
        None => Ok(()),
        Some(why) => Err(Status::internal(format!(
            "cannot encode the message: {}",
            reason(why)
        ))),
    }
}

/// Returns the encoded length of a message in the codec other than `codec`, or `None` if the message cannot be encoded.
pub(super) fn other_bytes<T: Fields + Value>(value: &T, codec: Codec) -> Option<usize> {
    let bytes = match codec {
        Codec::Protobuf => {
            postcard::serialize_with_flavor(&Sent::<Present, _>::new(value), Size::default()).ok()
        }
        Codec::Postcard => {
            let mut out = BytesMut::new();
            value.put_fields(&mut Output::new(&mut out));
            Some(out.len())
        }
    };
    bytes.filter(|_| refused().is_none())
}

/// Returns the size of the value in a variant of an enum. An item of a stream thus has the same size with and without arguments beside it.
pub(super) fn variant_bytes<T: Fields + Value>(value: &T) -> Option<usize> {
    let mut protobuf = BytesMut::new();
    encode(value, Codec::Protobuf, &mut protobuf).ok()?;
    let mut content = &protobuf[..];
    if decode_key(&mut content).ok()?.1 == WireType::LengthDelimited {
        decode_varint(&mut content).ok()?;
    }
    // In postcard, one byte selects the variant.
    let postcard_bytes = other_bytes(value, Codec::Protobuf)?.saturating_sub(1);
    Some(content.len().min(postcard_bytes))
}

/// Decodes a complete message within the limits for depth and memory.
///
/// # Errors
/// Returns `INTERNAL` if the message is malformed, and `RESOURCE_EXHAUSTED` if it exceeds the limits.
pub(super) fn decode<T: Fields + Value>(codec: Codec, bytes: &Bytes) -> Result<T> {
    match codec {
        Codec::Protobuf => Ok(T::take_fields(&mut Input::new(bytes))?),
        Codec::Postcard => {
            let mut reader = Reader::new::<T>(bytes);
            let value = T::deserialize(&mut reader)?;
            reader.finish()?;
            Ok(value)
        }
    }
}

impl From<DecodeError> for Status {
    fn from(error: DecodeError) -> Self {
        let message = format!("cannot decode the message: {error}");
        if error.is_exceeded() {
            Self::resource_exhausted(message)
        } else {
            Self::internal(message)
        }
    }
}

/// Appends the output of postcard to a buffer.
pub(super) struct Append<'a>(pub(super) &'a mut BytesMut);

impl postcard::ser_flavors::Flavor for Append<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.extend_from_slice(&[byte]);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        // Most numbers and lengths have few bytes. With a constant length, they need no call of `memcpy`.
        match *bytes {
            [a] => self.0.extend_from_slice(&[a]),
            [a, b] => self.0.extend_from_slice(&[a, b]),
            [a, b, c] => self.0.extend_from_slice(&[a, b, c]),
            [a, b, c, d] => self.0.extend_from_slice(&[a, b, c, d]),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}
