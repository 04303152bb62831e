//! Implements [`Message`] for types that prost generated, and for prost's scalars, which are encoded as protobuf's wrapper types.
//!
//! `Bytes` and `Vec<u8>` are opaque payloads. In postcard, the payload is the complete message, so that large payloads are not copied.

use std::{
    any::{Any, TypeId},
    fmt::Debug,
};

use bytes::{Buf, Bytes, BytesMut};

use super::{
    single::{decode_single, encode_single},
    traits::Message,
};
use crate::{
    encoding::{Budget, Schema, cast, field::Plain, prost_bytes},
    message::length_prefix::{length_prefix_bytes, put_length},
    message::{
        codec::Codec,
        status::{Result, Status},
    },
};

/// Both codecs use the protobuf encoding, except for opaque payloads.
#[diagnostic::do_not_recommend]
impl<T: prost::Message + Default + Debug + 'static> Message for T {
    #[inline]
    fn encode(&self, codec: Codec, out: &mut BytesMut) -> Result<()> {
        if let Some(bytes) = opaque(self) {
            match codec {
                Codec::Protobuf => put_value(bytes, out),
                Codec::Postcard => out.extend_from_slice(bytes),
            }
            return Ok(());
        }
        macro_rules! floats {
            ($($type:ty),*) => {$(
                if let Some(number) = (self as &dyn Any).downcast_ref::<$type>() {
                    return encode_single::<Plain, _>(number, out);
                }
            )*};
        }
        // prost omits minus zero.
        floats!(f32, f64, Box<f32>, Box<f64>);
        prost::Message::encode(self, out).map_err(|error| {
            Status::internal(format!("cannot encode the message: {error}")).with_source(error)
        })
    }

    #[inline]
    fn encoded(&self, codec: Codec) -> Option<&Bytes> {
        match codec {
            Codec::Protobuf => None,
            Codec::Postcard => (self as &dyn Any).downcast_ref(),
        }
    }

    #[inline]
    fn into_encoded(self, codec: Codec) -> Result<Bytes, Self> {
        match codec {
            Codec::Protobuf => Err(self),
            Codec::Postcard => cast(self),
        }
    }

    fn content_bytes(&self) -> Option<usize> {
        let text = (self as &dyn Any).downcast_ref::<String>();
        opaque(self).map_or_else(|| text.map(String::len), |bytes| Some(bytes.len()))
    }

    #[inline]
    fn decode(codec: Codec, mut bytes: Bytes) -> Result<Self> {
        if is::<Self, Bytes>() && (codec == Codec::Postcard || strip_value_head(&mut bytes)) {
            return Ok(cast(bytes).expect("the type was checked"));
        }
        if is::<Self, Vec<u8>>() && codec == Codec::Postcard {
            return Ok(cast(Vec::from(bytes)).expect("the type was checked"));
        }
        macro_rules! integers {
            ($($type:ty),*) => {$(
                if is::<Self, $type>() {
                    return Ok(cast(decode_single::<Plain, $type>(&bytes)?).expect("the type was checked"));
                }
            )*};
        }
        // prost truncates a number that is too large.
        integers!(i32, u32, Box<i32>, Box<u32>);
        if !is::<Self, String>() && !is::<Self, Vec<u8>>() && !is::<Self, Bytes>() {
            Budget::for_message(bytes.len()).charge(prost_bytes::<Self>(&bytes))?;
        }
        <T as prost::Message>::decode(bytes).map_err(|error| {
            Status::internal(format!("cannot decode the message: {error}")).with_source(error)
        })
    }

    fn describe(schema: &mut Schema) -> String {
        let described = schema.prost::<T>();
        schema.name_of(described).to_owned()
    }
}

/// Returns the payload of an opaque message. The type is known at compile time, so that this function is optimized away for all other
/// types.
fn opaque<T: 'static>(message: &T) -> Option<&[u8]> {
    let message = message as &dyn Any;
    let bytes = message.downcast_ref::<Bytes>().map(|bytes| &bytes[..]);
    bytes.or_else(|| message.downcast_ref::<Vec<u8>>().map(|bytes| &bytes[..]))
}

fn is<T: 'static, U: 'static>() -> bool {
    TypeId::of::<T>() == TypeId::of::<U>()
}

// `google.protobuf.BytesValue` is encoded and decoded here, because prost copies the payload.

/// Key of field 1, which is length-delimited.
const VALUE_TAG: u8 = 0x0a;

/// Writes the same output as `prost::Message::encode`.
#[inline]
fn put_value(bytes: &[u8], out: &mut BytesMut) {
    if bytes.is_empty() {
        return;
    }
    out.reserve(1 + length_prefix_bytes(bytes.len()) + bytes.len());
    out.extend_from_slice(&[VALUE_TAG]);
    put_length(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Reduces a message to its payload if it has the form that [`put_value`] writes. All other forms are decoded by prost.
#[inline]
fn strip_value_head(message: &mut Bytes) -> bool {
    let Some(mut rest) = message.strip_prefix(&[VALUE_TAG]) else {
        return false;
    };
    let length = prost::encoding::decode_varint(&mut rest);
    let is_plain = length.is_ok_and(|length| length == rest.len() as u64);
    if is_plain {
        message.advance(message.len() - rest.len());
    }
    is_plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opaque_payloads_are_written_as_prost_writes_them() {
        for length in [0, 1, 127, 128, 16_383, 16_384, 3_000_000] {
            let payload = Bytes::from(vec![7; length]);
            let mut out = BytesMut::new();
            Message::encode(&payload, Codec::Protobuf, &mut out).unwrap();
            assert_eq!(out, prost::Message::encode_to_vec(&payload));
            let back = <Bytes as Message>::decode(Codec::Protobuf, out.freeze()).unwrap();
            assert_eq!(back, payload);
        }
    }

    #[test]
    fn opaque_payloads_are_themselves_under_postcard() {
        let payload = Bytes::from_static(b"opaque");
        let vec = payload.to_vec();
        let mut out = BytesMut::new();
        Message::encode(&payload, Codec::Postcard, &mut out).unwrap();
        Message::encode(&vec, Codec::Postcard, &mut out).unwrap();
        assert_eq!(out, "opaqueopaque");
        let message = payload.encoded(Codec::Postcard).unwrap().clone();
        let back = <Bytes as Message>::decode(Codec::Postcard, message.clone()).unwrap();
        assert_eq!(back.as_ptr(), payload.as_ptr(), "nothing was copied");
        assert_eq!(
            <Vec<u8> as Message>::decode(Codec::Postcard, message).unwrap(),
            vec
        );
        assert_eq!(payload.encoded(Codec::Protobuf), None);
        // Other scalars are encoded as their wrappers in both codecs.
        let text = String::from("text");
        out.clear();
        Message::encode(&text, Codec::Postcard, &mut out).unwrap();
        assert_eq!(out, prost::Message::encode_to_vec(&text));
        assert_eq!(text.encoded(Codec::Postcard), None);
    }

    #[test]
    fn other_forms_of_the_wrapper_are_decoded_by_prost() {
        // A repeated field, an unknown field, a length with padding, and malformed messages.
        for (bytes, payload) in [
            (&b"\x0a\x01a\x0a\x01b"[..], Some("b")),
            (b"\x0a\x01a\x10\x05", Some("a")),
            (b"\x0a\x81\x00a", Some("a")),
            (b"\x0a\x05a", None),
            (b"\x0a", None),
        ] {
            let back = <Bytes as Message>::decode(Codec::Protobuf, Bytes::from_static(bytes));
            assert_eq!(back.ok(), payload.map(Bytes::from), "{bytes:?}");
        }
    }
}
